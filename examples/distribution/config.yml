# An unmodified Distribution registry on an Elliptics cluster.
# docs/elliptics/driver.md describes the keys of storage.elliptics; only
# elliptics-registry supports embedded and sync.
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
