# A registry that uses a token server for authentication and authorization, such
# as those of GitLab and Harbor, or docker_auth. To let clients mount blobs without
# naming the repository that has them, it must grant registry:blobs:pull.
version: 0.1
http:
  addr: :443
  tls:
    certificate: /etc/elliptics-registry/cert.pem
    key: /etc/elliptics-registry/key.pem
auth:
  token:
    realm: https://auth.example.com/token            # where clients ask for a token
    service: registry.example.com                    # audience of the tokens
    issuer: auth.example.com                         # issuer of the tokens
    rootcertbundle: /etc/elliptics-registry/auth.pem # certificates of the server's signing keys; or jwks: a JSON Web Key Set
status:
  # Routine events, such as a removed user's client that keeps retrying, are not problems.
  notices: [requests-refused, token-expiring, pull-rule-will-refuse]
storage:
  delete:
    enabled: true
  elliptics:
    embedded: /var/lib/elliptics-registry
