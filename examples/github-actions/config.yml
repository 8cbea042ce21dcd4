# GitHub Actions jobs push without a stored secret, using GitHub's OIDC tokens.
version: 0.1
http:
  addr: :443
  host: https://registry.example.com
  tls:
    certificate: /etc/elliptics-registry/cert.pem
    key: /etc/elliptics-registry/key.pem
auth:
  htpasswd:                            # people log in with a password
    realm: registry.example.com
    path: /etc/elliptics-registry/htpasswd
  oidc:
    - name: github
      issuer: https://token.actions.githubusercontent.com
      audience: registry.example.com   # the audience that the workflow requests
      claims:
        repository_owner_id: 1234567   # the "id" in https://api.github.com/users/acme
      user: repository                 # jobs of acme/shop are github:acme/shop
policy:
  access:
    - name: shop
      repositories: ["shop/**"]
      pull: [users]
      push: ["github:acme/shop"]
status:
  # Routine events, such as a removed user's client that keeps retrying, are not problems.
  notices: [requests-refused, token-expiring, pull-rule-will-refuse]
storage:
  elliptics:
    embedded: /var/lib/elliptics-registry
