# A registry for teams: public images, team images, and a place for each user.
# README.md has the commands for the whole server.
#
#   try a rule    elliptics-registry check-access --config config.yml alice team/app
#   apply rules   elliptics-registry check-config && systemctl reload elliptics-registry
version: 0.1
log:
  audit: /var/log/elliptics-registry/audit.log   # who changed what, and what was denied
http:
  addr: :443
  tls:
    certificate: /etc/elliptics-registry/cert.pem   # including intermediate certificates
    key: /etc/elliptics-registry/key.pem
auth:
  htpasswd:
    realm: registry.example.com
    path: /etc/elliptics-registry/htpasswd
policy:
  groups:
    developers: [alice, bob]
    leads: [alice]
  access:
    - name: public images
      repositories: ["public/**"]
      pull: [anonymous]
      push: ["group:leads"]
    - name: team images
      repositories: ["team/**"]
      pull: [users]
      push: ["group:developers", "robot:team-*"]
      delete: ["group:leads"]
    - name: home
      repositories: ["home/{user}/**"]
      push: [users]
      delete: [users]
    - name: administrators
      admin: [alice]
storage:
  delete:
    enabled: true
  elliptics:
    embedded: /var/lib/elliptics-registry
