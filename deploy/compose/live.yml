# Opens the registry of compose.yaml to the network. After "init", copy this file to
# compose.override.yaml in the root of the clone, where every Compose command reads it
# (docs/guide/02-go-live.md).
services:
  registry:
    # The tag replaces the list, so that port 5000 is no longer published. It needs
    # Docker Compose 2.24.4 or podman-compose 1.4.
    ports: !override ["80:80", "443:443"]
    # Unlike Docker, Podman keeps a container's ports below 1024 for root.
    sysctls: [net.ipv4.ip_unprivileged_port_start=0]
    environment:
      REGISTRY_LOG_ACCESSLOG_FORMATTER: full
