# "docker compose up" builds the image, and runs a registry at localhost:5000.
# For another port, write ELLIPTICS_REGISTRY_PORT=5001 to the file .env.
# To add HTTPS and logins, see docs/guide/02-go-live.md.
services:
  registry:
    build: {context: ., target: server}
    restart: unless-stopped
    ports:
      - 127.0.0.1:${ELLIPTICS_REGISTRY_PORT:-5000}:5000 # only for this machine, because there is no login yet
    environment:
      REGISTRY_LOG_ACCESSLOG_FORMATTER: summary # one line for each push and pull
      # Start without logins, because the port is local. Unlike REGISTRY_AUTH=none, this
      # never opens a store that has had logins.
      ELLIPTICS_REGISTRY_GUARD_BROWSERS: "true"
      ELLIPTICS_REGISTRY_COMPOSE_PORT: ${ELLIPTICS_REGISTRY_PORT:-5000} # for the commands that the registry prints
    volumes:
      - images:/var/lib/elliptics-registry
      - config:/etc/elliptics-registry
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 60s # time to finish the requests and the backup

  # Scans a live registry. It needs a token, and SCAN_URL in .env: docs/guide/08-scan-and-sign.md.
  scanner:
    profiles: [scanner]
    build:
      context: .
      target: scanner
      args: [SCANNER_IMAGE] # from .env; the default is Grype's image
    command: scan ${SCAN_URL:-} --with auto --every 10s --token-file /etc/scanner/token ${SCAN_FLAGS:-}
    restart: unless-stopped
    volumes:
      - ./scanner:/etc/scanner:ro
      - scanner:/var/cache/elliptics-registry-scan
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  images: {}
  config: {}
  scanner: {}
