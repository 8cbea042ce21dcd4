# The built-in configuration of the compat image, with the defaults of registry:2. A file that
# is mounted at /etc/docker/registry/config.yml or /etc/distribution/config.yml replaces it.
version: 0.1
log:
  fields:
    service: registry
http:
  addr: :5000
storage:
  filesystem:
    rootdirectory: /var/lib/registry
