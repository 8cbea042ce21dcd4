image:
  repository: ghcr.io/elliptics-registry/elliptics-registry
  tag: "" # default: appVersion of the chart
  pullPolicy: IfNotPresent
imagePullSecrets: []
fullnameOverride: "" # the name of the Service and the pods; changing it starts with empty volumes
# true: "helm template" and Argo CD, which cannot read the installed Secrets, generate a new
# password and cluster secret each time. Use it only for previews; false: they need existingSecret.
generateSecrets: false
secretHooks: false # true: hooks create the generated Secrets, so that no rollback restores their old content
# true: a single server always has the podManagementPolicy Parallel, so that Helm
# and Argo CD render the same StatefulSet. false: only if Helm has installed it.
parallelPods: false

# By default, one registry stores all images on one volume.
cluster:
  # The number of registries in a cluster, each with all images on its own
  # volume. With 3, the cluster survives the loss of any one. To change the
  # number later, follow docs/guide/10-kubernetes.md.
  replicas: 0
  existingSecret: "" # a Secret whose key cluster.secret holds the output of "elliptics-registry cluster secret"; default: generated

# Alternatively, the number of standalone nodes, each with a full replica:
# docs/elliptics/groups.md.
nodes: 0
replicas: 2 # stateless registries for these nodes

# The volume of each registry, or of each node.
persistence:
  enabled: true # false: a single registry uses an emptyDir, and relies on bucket.restore
  size: 100Gi
  storageClassName: "" # default: the default class of the Kubernetes cluster
  existingClaim: "" # a claim for the single registry, instead of a new one

# A continuous backup in an S3 bucket: docs/reference/bucket.md.
bucket:
  url: "" # such as s3://images/production
  endpoint: "" # default: AWS
  region: ""
  existingSecret: "" # a Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
  credentials: "" # "aws" for the cloud role of serviceAccount, instead of a Secret
  restore: false # true: a registry whose volumes are all empty loads its images from the bucket
  askowner: true # false: that recovery takes the bucket over even if the previous registry still runs
  history: "" # how far back a restore can go; default: 7d
  local: "" # such as 200GiB, to keep the other layers only in the bucket; default: keep all

# The URL that clients use, such as https://registry.example.com. Logins,
# ingress, and httpRoute need it.
url: ""

# Authentication, which needs a url or a certificate.
# config.auth.accounts adds invited users to the passwords.
# config.auth.oidc replaces the passwords with single sign-on, and
# config.policy.access replaces the rules. If you change admins, the chart adds
# their permissions to your rules, and a password if the list includes admin.
auth:
  enabled: true # false: without logins in config, everybody can push and delete, as behind an authenticating proxy
  existingSecret: "" # a Secret whose key htpasswd holds the users, with bcrypt hashes; default: "admin" with a random password
  admins: [admin] # who may also delete images and manage the registry, such as "group:company:ops"; other users can pull and push, but those of an issuer only with its key users
  anonymousPull: false # true: pulls need no login
  teams: false # true: turns on accounts and teams, and users other than admins have only what their teams give them

tls:
  existingSecret: "" # a certificate for the registry itself (tls.crt, tls.key), unless a proxy in front has one

# Keys of the registry's configuration that override those of the chart:
# docs/reference/configuration.md. Do not put passwords here. Changes to policy,
# signatures, and log.level take effect without a restart, and so do changes to
# notifications unless envFrom is set.
config: {}
configSecret: "" # an existing Secret with a complete config.yml to use instead, and other files for /etc/elliptics-registry
# Environment variables for the registries and jobs, such as REGISTRY_HTTP_SECRET.
env: [] # such as [{name: HTTPS_PROXY, value: "http://proxy:3128"}]
envFrom: [] # such as [{secretRef: {name: registry}}]

service:
  type: ClusterIP
  port: 5000
  nodePort: null # for the type NodePort; default: a free one
  externalTrafficPolicy: "" # for the types NodePort and LoadBalancer; Local preserves the addresses of clients
  loadBalancerSourceRanges: [] # the networks that may reach a LoadBalancer, such as [192.0.2.0/24]; default: all
  onlyPod: "" # send all requests to this pod of a cluster, even if it has lost the quorum
  annotations: {}

ingress:
  enabled: false
  className: "" # default: the default class of the Kubernetes cluster
  tlsSecret: "" # the certificate for url, which cert-manager can create; default: that of the controller
  annotations: # allow layers of any size; the registry itself aborts transfers that stall for a minute
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "300"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "300"
    nginx.org/client-max-body-size: "0"
    nginx.org/proxy-buffering: "false"
    nginx.org/proxy-read-timeout: 300s
    nginx.org/proxy-send-timeout: 300s

httpRoute:
  enabled: false
  parentRefs: [] # gateways, such as [{name: public, namespace: gateways}]
  timeout: 0s # for an entire request; 0s: no limit, "": the gateway's default
  annotations: {}

# For Prometheus Operator and Grafana: docs/reference/monitoring.md.
metrics:
  enabled: false # serve metrics on port 5001, reachable from all pods of the Kubernetes cluster
  serviceMonitor: false # a ServiceMonitor that scrapes the metrics
  recommendedAlerts: false # a PrometheusRule that pages only if clients fail or data is at risk
  alerts: false # a PrometheusRule with an alert for each cause, as an alternative
  dashboard: false # a ConfigMap for Grafana's sidecar
  labels: {} # labels by which Prometheus selects the ServiceMonitor and the PrometheusRule, such as {release: prometheus}

maintenance:
  # Schedules of the integrity checks. With "", a job runs only on request.
  fsck: "0 4 * * 0"
  scrub: "0 5 15 * *" # in a cluster, for the first pod; every pod also checks its disk by itself
  drill: "" # restores the bucket into a temporary volume of persistence.size
  rate: 50MiB # the bytes per second that fsck and scrub may read
  # While a command is set, such as "cluster recover", all registries are stopped.
  # Each install or upgrade then runs it in the job NAME-command.
  command: ""
  pod: 0 # the number of the registry whose volume the command uses

# Dated exports on a separate volume, which is kept when the chart is uninstalled:
# docs/guide/06-back-up-and-watch.md.
backup:
  enabled: false
  schedule: "0 3 * * *"
  keep: 14 # the number of exports to keep
  size: 200Gi
  storageClassName: "" # default: the default class of the Kubernetes cluster
  existingClaim: "" # a claim to use instead of creating one

# A job that pushes and pulls through url: docs/reference/monitoring.md.
probe:
  enabled: false
  schedule: "*/5 * * * *"
  repository: monitoring/probe # optionally with a tag
  existingSecret: "" # a Secret whose key token holds the output of "token create --for robot:probe --repositories monitoring/probe --actions pull,push"
  flags: [] # such as [--read-only], or [--ca, /etc/probe/ca.crt] if the Secret has the key ca.crt

# A pod that scans images for vulnerabilities: docs/guide/08-scan-and-sign.md. It needs url.
scanner:
  enabled: false
  image: "" # default: the registry's image with the suffix -grype or -trivy
  with: grype # or trivy
  jobs: 1 # the images that are scanned at a time; more than one raises the default requests to 1 core and 512Mi for each
  existingSecret: "" # a Secret whose key token holds the output of "token create --for robot:scanner --actions scan"
  env: [] # for the scanner, such as [{name: GRYPE_DB_AUTO_UPDATE, value: "false"}]
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 4Gi}

resources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {memory: 1Gi}
serviceAccount: # for the registries, nodes, and jobs
  create: false # implied by annotations
  name: "" # default: the name of the Service if the account is created, and otherwise "default"
  annotations: {} # such as {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/registry"}
userID: 65532 # the user and group of all pods; "" lets the platform choose, as OpenShift requires
# The SELinux level of the pods that mount a data or backup volume, so that a job cannot take a volume
# from the registry. "" omits it. It is also omitted on OpenShift, and if userID is "".
seLinuxLevel: "s0:c655,c932"
nodeSelector: {}
tolerations: []
affinity: {} # added to the rules that spread nodes and registries over machines
topologySpreadConstraints: [] # default: prefer different zones; labelSelector defaults to the pods of the same kind
priorityClassName: ""
podLabels: {}
podAnnotations: {} # for the pods of registries and nodes
extraVolumes: [] # for the registries, jobs, and scanner, such as [{name: ca, secret: {secretName: ca}}]
extraVolumeMounts: [] # mounts for extraVolumes, such as [{name: ca, mountPath: /etc/ca}]
