# /etc/elliptics-registry/config.yml: the configuration of elliptics-registry.
#
# To go live:       elliptics-registry init registry.example.com
#                   (replaces this file, unless you have edited it)
# After a change:   elliptics-registry check-config /etc/elliptics-registry/config.yml
#                   systemctl restart elliptics-registry
# Every key:        /usr/share/doc/elliptics-registry/examples/complete/config.yml
# Manual:           /usr/share/doc/elliptics-registry/docs/reference/configuration.md

version: 0.1

log:
  level: info             # error, warn, info or debug
  formatter: text         # or json
  accesslog:
    disabled: false       # true: no access log

http:
  # The listen address. There is no authentication by default, so configure TLS
  # and auth below before you use other addresses such as :5000. If
  # elliptics-registry.socket is enabled, its ListenStream= is used instead.
  addr: 127.0.0.1:5000

  # The URL that clients use, if there is a proxy in front of the registry.
  #host: https://registry.example.com

  # Proxies whose X-Forwarded-For is trusted: addresses, networks, unix.
  #trustedproxies: [127.0.0.1]

  #tls:
  #  certificate: /etc/elliptics-registry/cert.pem
  #  key: /etc/elliptics-registry/key.pem

  # Metrics for Prometheus at /metrics, and profiles: see monitoring.md in the
  # manual. Health checks are at /readyz of the listen address.
  #debug:
  #  addr: 127.0.0.1:5001
  #  prometheus:
  #    enabled: true

# Add users with: elliptics-registry user add alice --file /etc/elliptics-registry/htpasswd
#auth:
#  htpasswd:
#    realm: registry
#    path: /etc/elliptics-registry/htpasswd

storage:
  delete:
    enabled: true         # allow deletion through the API

  elliptics:
    # One machine: an embedded node stores all data here.
    embedded: /var/lib/elliptics-registry

    # For a cluster, use the same two lines and the same secret file on each
    # machine. "elliptics-registry cluster secret" generates the secret. The
    # file's group must be elliptics-registry.
    #cluster: [reg1, reg2, reg3]
    #secret: /etc/elliptics-registry/cluster.secret
