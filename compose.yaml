# "docker compose up" builds the image, and runs a registry at localhost:5000.
# For another port, write ELLIPTICS_REGISTRY_PORT=5001 to the file .env.
# To add HTTPS and logins, see docs/guide/02-go-live.md.
services:
  registry:
    build: .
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

volumes:
  images: {}
  config: {}
