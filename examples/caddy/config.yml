# Behind Caddy on the same machine, which obtains certificates and terminates
# TLS: see Caddyfile.
version: 0.1
http:
  trustedproxies: [127.0.0.1]   # proxies whose X-Forwarded-For is trusted
  addr: 127.0.0.1:5000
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
