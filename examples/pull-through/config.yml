# A pull-through cache of Docker Hub for one network, which keeps pulled images
# for a week. In /etc/docker/daemon.json of each machine:
#   {"registry-mirrors": ["http://mirror.example.com:5000"]}
version: 0.1
http:
  # Warning: anyone who can reach this port can pull through the cache without
  # a login, so limit access with a firewall.
  addr: :5000
proxy:
  remoteurl: https://registry-1.docker.io
  ttl: 168h
storage:
  elliptics:
    embedded: /var/lib/elliptics-mirror
