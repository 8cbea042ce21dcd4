# All configuration keys. Values that are not commented out are defaults, or
# recommended settings; docs/reference/keys.md has the default of each key.
# Environment variables can set all keys: REGISTRY_HTTP_ADDR=:5000.
version: 0.1
#setup: 7GQ2M4XK5ZB3      # a random value from "init"; a store or a backup with rules refuses a file with another value

log:
  level: info             # error, warn, info, debug
  formatter: text         # text, json, logstash
  fields: {}              # added to each line, for example {environment: production}
  reportcaller: false     # add the source line to each message
  accesslog:
    disabled: false       # true: no access log
    formatter: full       # or summary: one line for each push and pull, the default in a terminal
    #proxyheaders: false  # ignored; see http.trustedproxies
  #audit: /var/log/elliptics-registry/audit.log   # who changed what, and what was denied; or stdout
  keep: 365d              # how long the audit trail keeps changes, refusals, and pulls; 0 stops recording
  hooks: []               # mail is not supported: see deploy/monitoring for alerts
  #- type: mail
  #  disabled: false
  #  levels: [error]
  #  options:
  #    smtp: {addr: "mail.example.com:25", username: alice, password: secret, insecure: false}
  #    from: registry@example.com
  #    to: [alice@example.com]

http:
  net: tcp                # or unix, and then addr is a path
  addr: 127.0.0.1:5000
  #host: https://registry.example.com   # the URL that clients use, if a proxy does not pass it on
  #prefix: /registry/     # path prefix of all routes
  #relativeurls: false    # true: use relative URLs in Location headers
  #secret: a-long-random-text   # signs upload URLs; by default, the registries of a cluster share a generated one
  #maxchunk: 100MiB             # maximum request size of a proxy in front; sent as OCI-Chunk-Max-Length, which most clients ignore
  #deltas: true                 # let followers download rebuilt layers as deltas; default: false
  #trustedproxies: [127.0.0.1]  # proxies whose X-Forwarded-For and X-Request-Id are trusted: addresses, networks, or unix for a Unix socket's clients
  draintimeout: 8s        # time for requests to complete after a stop signal
  headers:
    X-Content-Type-Options: [nosniff]
  http2:
    disabled: false
  h2c:
    enabled: false        # HTTP/2 without TLS
  #tls:
  #  certificate: /etc/elliptics-registry/cert.pem   # reloaded automatically when the file changes
  #  key: /etc/elliptics-registry/key.pem
  #  clientcas: [/etc/elliptics-registry/ca.pem]     # CAs for client certificates
  #  clientauth: require-and-verify-client-cert
  #  minimumtls: tls1.2
  #  ciphersuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]
  #  redirect: :80          # plain HTTP on this address is redirected to HTTPS
  #  letsencrypt:           # instead of certificate and key
  #    cachefile: /var/lib/elliptics-registry/letsencrypt   # a directory
  #    email: alice@example.com
  #    hosts: [registry.example.com]
  #    directoryurl: https://acme-v02.api.letsencrypt.org/directory
  #debug:                   # metrics, health and profiles, on a separate address
  #  addr: 127.0.0.1:5001
  #  prometheus:
  #    enabled: true
  #    path: /metrics

# Without logins, every client has full access, so the registry listens only on
# loopback, unless this section is "auth: none". htpasswd and token are mutually
# exclusive; oidc can be combined with either.
#auth:
#  htpasswd:
#    realm: registry.example.com
#    path: /etc/elliptics-registry/htpasswd
#  accounts:      # users who are invited, and stored in the registry; needs policy.access
#    groups: []   # the groups of policy.groups that administrators may assign
#auth:
#  token:
#    realm: https://auth.example.com/token
#    service: registry.example.com
#    issuer: auth.example.com
#    rootcertbundle: /etc/elliptics-registry/auth.pem
#    jwks: /etc/elliptics-registry/auth.json   # a file or a URL
#    jwksrefreshinterval: 1h                   # default: 1h for a URL, and never for a file
#    signingalgorithms: [RS256, ES256]
#    autoredirect: false
#    autoredirectpath: /auth/token/
#auth:
#  oidc:                   # OpenID Connect; needs policy.access; see docs/recipes/single-sign-on.md
#    - name: github        # prefix of its user names: github:acme/shop
#      issuer: https://token.actions.githubusercontent.com
#      audience: registry.example.com
#      claims: {repository_owner_id: 1234567}   # required in each token
#      ca: /etc/elliptics-registry/ca.pem       # if the issuer uses a private CA
#      jwks: /etc/elliptics-registry/github.json  # file or URL of its signing keys; default: discovery
#      user: repository    # the claim with the user's name; default: sub
#      groups: teams       # the claim with the user's groups; default: none
#      signin: false       # true: people sign in at /login, which needs http.host
#      users: true         # whether "users" in rules includes its logins; default: false with signin, or with no claim but azp
#      clientsecret: secret
#      scopes: [groups]    # in addition to openid, profile, email

storage:
  delete:
    enabled: true         # allow deletion through the API
  maintenance:
    readonly:
      enabled: false      # true: reject all writes
    uploadpurging:
      enabled: true
      age: 168h           # how long to keep an inactive upload
      #interval: 24h      # Distribution's keys, ignored
      #dryrun: false
  elliptics:
    # One machine: the data directory of the embedded node.
    embedded: /var/lib/elliptics-registry
    sync: always          # or interval (each second), none
    #listen: 127.0.0.1:1025   # also serve the node over TCP, without authentication
    #cluster: [reg1, reg2, reg3]            # replicate the embedded node on these machines
    #secret: /etc/elliptics-registry/cluster.secret
    #clusterlisten: 10.0.0.1:5010          # the address for other cluster machines; default: all interfaces
    #stalereads: digests                   # serve pulls by digest without a quorum, or with "all" also tags and tokens; default: none

    # Elliptics servers, instead of embedded, sync, and listen.
    #nodes: [db1:1025, db2:1025, db3:1025]   # or host:port:family, 2 for IPv4 and 10 for IPv6
    groups: [1]           # for example [1, 2, 3]: each holds a full replica

    namespace: DOCKER     # the namespace of all keys
    chunksize: 4MiB
    waittimeout: 5s       # how long a request to a node may make no progress
    checktimeout: 20s     # interval between checks of connections and routes
    stalltimeout: 1m      # timeout for a push or pull that makes no progress
    writememory: 128MiB   # buffer limit of all pushes
    readmemory: 128MiB    # read-ahead limit of all pulls
    keepdeleted: 24h      # how long deleted images can be restored
    #hosts: [registry.internal]  # further names of this registry
    #reviewwindow: 22:00-06:00   # hours for garbage collection; default: any
    #catchuprate: 32MiB   # bytes per second for copying, verifying, and healing among groups, or off
    #removedgroups: 0     # groups that were removed from the store on purpose
    #reviewrate: 100      # objects that garbage collection checks per second
    verify: monthly       # whether unused data is read to find damage; or never
    trashgrace: 1h        # how long deleted content is kept in the trash
    netthreadnum: 2       # connections to each node
    iothreadnum: 64       # parallel requests for content
    nonblockingiothreadnum: 256   # parallel small requests
    maxthreads: 100       # parallel operations; used by the storage driver in other registries only
    #nodeflags: [mix_states]      # no_csum, no_route_list, randomize_states
    #loglevel: warning    # the Elliptics client's log level
    #verbosity: 1         # the same as loglevel; takes precedence
    #logfile: /var/log/elliptics-client.log
  # Distribution's keys, ignored:
  #redirect: {disable: true}
  #cache: {blobdescriptor: inmemory, blobdescriptorsize: 10000, layerinfo: inmemory}
  #tag: {concurrencylimit: 8}

validation:
  disabled: false         # true: manifests may refer to missing blobs
  #enabled: true          # an older name
  manifests:
    urls:                 # rules for the URLs of foreign layers
      allow: []
      deny: []
    indexes:
      platforms: all      # platforms whose manifests must exist when an index is pushed: all, none, list
      #platformlist: [{os: linux, architecture: amd64}]
      #validateemptyplatform: true   # ignored; entries without a platform are always checked

metrics:
  repositories: 20        # number of most used repositories with separate metrics, 0 to 1000

status:
  notices: [requests-refused] # warnings that count as notices; default: none

catalog:
  maxentries: 10000       # per page
tags:
  maxtags: 10000          # per page

policy:
  #access:                # who may do what; without the section, everybody who logs in may do everything
  #  - name: shop
  #    repositories: ["shop/**", "home/{user}/**"]
  #    userfrom: ""                    # the issuer for whose users {user} stands; default: local users
  #    pull: [anonymous]
  #    push: [alice, "robot:shop-*"]   # includes pull
  #    delete: [alice]
  #    scan: ["robot:scanner"]         # may store scan results; includes pull
  #    report: ["robot:production"]    # may report running images; includes pull
  #  - name: operators
  #    admin: [root]
  #    audit: [eve]       # reads the audit log, and the lists of people and tokens
  groups: {}              # for access, for example {leads: [alice, bob]}
  #teams:                 # teams that manage their own members; requires access
  #  prefix: teams        # the team NAME owns teams/NAME
  #  retention: true      # leads can add retention rules for their team; default: false
  #  immutable: true      # leads can make their team's tags immutable; default: false
  #  webhooks: ["https://ci.example.com"]  # origins to which leads can add webhooks; default: none
  #  namespaces: [legacy/etl]  # the team etl owns this namespace instead
  #robots:                # who manages the tokens of certain robots; requires access
  #  - name: shop
  #    robots: ["shop-*"]
  #    managers: [alice]
  #    expires: 90d       # the maximum lifetime of a new token
  #pull:                  # the images that clients may pull; needs access
  #  - name: production
  #    repositories: ["prod/**"]
  #    signers: [release] # names in signatures; one of them must have signed
  #    severity: critical # refuse fixable vulnerabilities at or above this level,
  #    grace: 14d         # once their fix has been known for this long
  #    maxscanage: 7d     # refuse images whose last scan is older; default: no limit
  #    requirescan: true  # false: accept unscanned images from before the first scan
  #    mode: report       # or enforce
  #    exempt: ["robot:prod-signer"]
  #    approvers: [alice] # may add exceptions without a reload; default: nobody
  #    exceptions: [{id: CVE-2026-1234, repositories: [prod/shop], until: 2027-02-01, reason: unreachable}]
  immutable: []           # tags that cannot change once they are set:
  #- name: releases
  #  repositories: ["**"]
  #  tags: ["v*"]
  #  except: ["*-dev"]
  quotas: []              # limits for the bytes of distinct blobs, and for tags:
  #- name: team
  #  prefix: team         # total of team and all repositories below it; "home/{user}" for each home; or repositories: ["team/*"] for each
  #  bytes: 100GiB
  #  tags: 1000
  #  except: []           # namespaces, such as home/ann, that a prefix with {user} or {team} skips
  # Retention also deletes the images of running containers, unless they are reported: see docs/recipes/running-images.md.
  retention: []           # what to keep; the rest is deleted, and can be restored for storage.elliptics.keepdeleted:
  #- name: nightly
  #  repositories: ["ci/**"]
  #  tags: ["nightly-*"]
  #  except: [nightly-base]
  #  newest: 10
  #  newestimages: 5
  #  pushed: 30d
  #  pulled: 30d
  #  bytes: 200GiB
  #  untagged: 7d
  #  digesttagged: false  # untagged includes the images that have lost all tags but sha256-HEX
  #repository:            # Distribution's key, ignored
  #  classes: [image]

notifications:
  #events: {includereferences: false}   # for the pull-through cache
  endpoints: []
  #- name: listener
  #  disabled: false
  #  url: https://listener.example.com/event
  #  format: distribution     # or cloudevents, or chat
  #  problems: false          # true: the problems of "status" instead of events
  #  repositories: ["shop/**"] # default: all
  #  tags: ["v*", latest]     # default: all events, with or without a tag
  #  headers: {Authorization: [Bearer secret]}
  #  secret: whsec_ZXhhbXBsZSBvbmx5OiB1c2UgcmFuZG9tIGJ5dGVz # signs the events; default: none
  #  privateheaders: true     # false: the headers follow a redirect to another host
  #  timeout: 10s
  #  threshold: 5
  #  backoff: 1s
  #  ignore: {mediatypes: [application/octet-stream], actions: [pull], untagged: false}
  #  ignoredmediatypes: []    # an older name
  #  propagatebaggage: false  # ignored

health:
  storagedriver: {enabled: true, interval: 10s, threshold: 3}
  file: []                # - {file: /run/maintenance, interval: 10s, threshold: 1}
  http: []                # - {uri: "http://127.0.0.1:8080", statuscode: 200, timeout: 1s, interval: 10s, threshold: 3, headers: {}}
  tcp: []                 # - {addr: "127.0.0.1:6379", timeout: 1s, interval: 10s, threshold: 3}

# A pull-through cache of another registry. It is read-only.
#proxy:
#  remoteurl: https://registry-1.docker.io
#  ca: /etc/elliptics-registry/ca.pem   # if the upstream uses a private CA
#  username: alice
#  password: secret         # or passwordfile: /run/secrets/docker-hub
#  private: ["alice/**"]    # private repositories that the cache may serve; default: none
#  trustedrealms: ["https://auth.example.com"]   # the only token servers beside upstream's and Docker Hub's; default: any
#  challenge: false         # true: ask containerd for a login, which makes it send its password for upstream
#  ttl: 168h
#  aliases: [docker.io]     # other names that containerd may request for the upstream, as when that is itself a cache
#  checkinterval: 1m        # between two checks of a tag with upstream
#  followdeletions: false
#  connections: 16          # the most for one layer; 1 turns parallel ranges off
#  exec: {command: docker-credential-helper, lifetime: 24h}
#  cachewritetimeout: 5m  # ignored
#  rangepassthrough: false  # ignored
#  trustedredirects: []     # ignored
#  evictionpolicy: {}       # ignored
#  tls:
#    rootcas: [/etc/elliptics-registry/ca.pem]   # instead of the system's CAs
#    certificate: ""            # ignored
#    key: ""                    # ignored
#    insecureskipverify: false  # ignored
#mirror:                  # mirror other registries, alongside this registry's own images
#  only: true               # refuse all pushes and deletions; default: false
#  challenge: false         # true: ask containerd for a login, which makes it send its password for upstream
#  images: [docker.io/library/alpine:3]    # fetched in advance
#  platforms: [linux/amd64, linux/arm64]   # platforms to fetch in advance; default: all
#  space: 500GiB            # for all mirrored images; default: no limit
#  registries:              # or plain names, as in [docker.io, ghcr.io]
#    - name: docker.io      # images are called docker.io/library/alpine
#      username: alice
#      password: secret             # or passwordfile: /run/secrets/docker-hub
#      exec: {command: docker-credential-helper, lifetime: 24h}
#      ca: /etc/elliptics-registry/ca.pem   # if the upstream uses a private CA
#      private: ["alice/**"]        # private repositories that the cache may serve
#    - name: registry.example.org
#      url: https://registry.example.org:5000
#      repositories: ["team/**"]    # default: all
#      check: 1m                    # between two checks of a tag with upstream
#      keep: 90d                    # after the last pull; default: as long as there is space
#      delay: 3d                    # a moved tag keeps its previous image this long; default: 0
#      minlifetime: 12h             # a delayed tag skips an image that upstream replaces sooner; default: 0
#      followdeletions: false
#      connections: 16              # the most for one layer; 1 turns parallel ranges off
#bucket:                  # continuous backup to S3: see docs/reference/bucket.md
#  url: s3://images/production
#  endpoint: https://s3.example.com   # default: AWS_ENDPOINT_URL, or AWS
#  region: eu-central-1               # default: AWS_REGION, or ask the server
#  credentials: aws                   # the role of the pod or instance, an AWS credentials file, or a directory with a file for each variable; default: AWS_* variables
#  addressing: virtual                # or path: whether the bucket's name is in the host name; default: virtual only for AWS, Google, and Alibaba
#  encryption: aws:kms                # or AES256, or the ARN of a KMS key; default: that of the bucket
#  history: 7d                        # how far back a restore can go
#  stoptimeout: 10s                   # how long a stopping server waits for the backup of its last changes
#  local: 200GiB                      # keep about this much on each disk, and the other layers only in the bucket; default: everything
#  restore: true                      # an empty registry recovers from the bucket when it starts; default: it refuses a used bucket
#  setup: 7GQ2M4XK5ZB3                # the older form of the key setup, which only a recovery checks
#  askowner: true                     # that recovery is refused if the previous registry still runs; false: it takes over
#follow:                  # keep copies of other registries' repositories: see docs/recipes/second-site.md
#  - name: hq
#    url: https://hq.example.com
#    ca: /etc/elliptics-registry/ca.pem   # if the source uses a private CA
#    username: robot:dr
#    password: secret               # or passwordfile: /run/secrets/hq
#    exec: {command: docker-credential-helper, lifetime: 24h}
#    repositories: ["shop/**"]      # default: all
#    tags: ["v*"]                   # default: all
#    into: hq                       # prefix of the local names; default: none
#    check: 1m                      # polling interval
#    rate: 10MiB                    # per second; default: no limit
#    connections: 1                 # the most for one layer; default: 16, or 1 with a rate
#    deltas: true                   # for a slow link; needs http.deltas at the source; default: false
#    followdeletions: true          # default: false
#    followretention: true          # accept what the source's retention deletes, and keep the untagged images that it has; default: false
#    maxchanged: 25                 # percentage of tags that may move or be deleted in a day without confirmation
#    tokens: false                  # also copy the tokens of robots
#signatures:              # trusted signers, for the web page and for policy.pull
#  - file: /etc/elliptics-registry/cosign.pub        # a public key, or certificates of an authority
#    name: release                                   # for policy.pull
#  - file: /etc/elliptics-registry/trusted_root.json # a Sigstore trusted root, with issuer and identities
#    issuer: https://token.actions.githubusercontent.com   # where signers log in
#    identities: ["https://github.com/acme/**"]
#    timestamps: /etc/elliptics-registry/tsa.pem     # certificates of timestamp authorities
#middleware: {}           # refused unless it is empty
#compatibility: {}        # registry:2's key, ignored
#reporting: {}            # registry:2's key, ignored
