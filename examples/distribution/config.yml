# An unmodified Distribution registry on an Elliptics cluster.
# docs/elliptics/distribution.md has a configuration for production.
version: 0.1
log:
  level: warn
http:
  addr: 127.0.0.1:5000
storage:
  elliptics:
    nodes: [127.0.0.1:1025:2]
    groups: [1]
  delete:
    enabled: true
