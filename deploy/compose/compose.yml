# One machine of a three-machine cluster, which survives the loss of any one
# (docs/guide/09-cluster.md). Run this on each of reg1, reg2, and reg3:
#
#   docker load -i elliptics-registry_V_image_amd64.tar
#   docker run --rm elliptics-registry:V cluster secret > cluster.secret    # once; copy the file to the other machines
#   chown 65532 cluster.secret && chmod 600 cluster.secret
#   IMAGE=elliptics-registry:V MACHINES=reg1,reg2,reg3 docker compose up -d
#   docker push localhost:5000/hello:1
services:
  registry:
    image: ${IMAGE:-elliptics-registry:latest}
    command: [serve, --config, /etc/elliptics-registry/config.yml, --cluster, "${MACHINES:?name all machines, as in reg1,reg2,reg3}", --secret, /run/secrets/cluster]
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # Host networking lets the machines reach each other's containers by host
    # name, on port 5010.
    network_mode: host
    environment:
      # Configure TLS and authentication before other machines can reach it.
      REGISTRY_HTTP_ADDR: 127.0.0.1:5000
    secrets: [cluster]
    volumes: ["images:/var/lib/elliptics-registry"]
    stop_grace_period: 60s

secrets:
  cluster: {file: ./cluster.secret}

volumes:
  images: {}
