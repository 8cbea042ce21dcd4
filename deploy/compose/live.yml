# Opens the registry of compose.yaml to the network. After "init", copy this file to
# compose.override.yaml in the root of the clone, where every Compose command reads it
# (docs/guide/02-go-live.md).
services:
  registry:
    # The tag replaces the list, so that port 5000 is no longer published.
    ports: !override ["80:80", "443:443"]
    environment:
      REGISTRY_LOG_ACCESSLOG_FORMATTER: full
