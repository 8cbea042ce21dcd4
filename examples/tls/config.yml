# A registry for a team, with TLS and passwords.
#
#   certificate   from your own CA or a public one; a renewed file is reloaded automatically
#   passwords     elliptics-registry user add alice --file /etc/elliptics-registry/htpasswd
#   users         docker login registry.example.com
version: 0.1
log:
  level: info
http:
  addr: :443
  tls:
    certificate: /etc/elliptics-registry/cert.pem   # including intermediate certificates
    key: /etc/elliptics-registry/key.pem
auth:
  htpasswd:
    realm: registry.example.com
    path: /etc/elliptics-registry/htpasswd
status:
  # Routine events, such as a removed user's client that keeps retrying, are not problems.
  notices: [requests-refused, token-expiring, pull-rule-will-refuse]
storage:
  delete:
    enabled: true
  elliptics:
    embedded: /var/lib/elliptics-registry
