image: {repository: docker.io/acme/elliptics-registry, tag: "1.0"} # where you have pushed the image
secretHooks: true # rollbacks leave the users unchanged
url: https://mirror.example.com
# Warning: anyone who can reach the URL can pull, so limit access with a firewall.
auth: {anonymousPull: true} # the nodes pull without a login
persistence: {size: 200Gi}
ingress:
  enabled: true
  tlsSecret: mirror-tls
  annotations: {cert-manager.io/cluster-issuer: letsencrypt}
config:
  http: {trustedproxies: [192.0.2.0/28]} # replace with addresses that only the ingress controller has
  status: {notices: [requests-refused, token-expiring, pull-rule-will-refuse]} # routine events
  mirror:
    space: 180GiB
    registries:
      - name: docker.io
      - name: ghcr.io
      - name: quay.io
      - name: registry.k8s.io
