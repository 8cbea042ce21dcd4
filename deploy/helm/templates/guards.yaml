{{- /*
This file renders nothing. It refuses values and upgrades that cannot work, because Kubernetes
would refuse them only after Helm has replaced other objects.
*/ -}}
{{- $v := .Values -}}
{{- $name := include "registry.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $kubectl := printf "kubectl -n %s" $namespace -}}
{{- $persistence := include "registry.persistence" . | fromJson -}}
{{- $pods := max 1 (int $v.cluster.replicas) | int -}}

{{- /* Other unknown keys can hold YAML anchors, so they only get a warning. */ -}}
{{- range $known := include "registry.keys" . | fromJsonArray -}}
{{- range keys $v -}}
{{- if and (ne . $known) (eq (lower .) (lower $known)) -}}
{{- fail (printf "%s is not a value of this chart: write %s" . $known) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- if and $v.cluster.replicas $v.nodes -}}
{{- fail "cluster.replicas and nodes are two ways to store images: set one to 0" -}}
{{- end -}}
{{- if and $v.cluster.replicas $persistence.existingClaim -}}
{{- fail (printf "persistence.existingClaim: each machine of a cluster has its own claim: remove this value, and name yours data-%s-0 and so on" $name) -}}
{{- end -}}
{{- if and $v.nodes $persistence.existingClaim -}}
{{- fail (printf "persistence.existingClaim: each node has its own claim: remove this value, and name yours data-%s-node-1 and so on" $name) -}}
{{- end -}}
{{- if not $persistence.enabled -}}
{{- if $v.cluster.replicas -}}
{{- fail "cluster.replicas needs a persistent volume for each pod, or one rollout could end the quorum permanently: set persistence.enabled, and keep the volumes small with bucket.local" -}}
{{- end -}}
{{- $needVolumes := dict "nodes" $v.nodes "persistence.existingClaim" $persistence.existingClaim
  "backup.enabled" $v.backup.enabled "maintenance.command" ($v.maintenance).command -}}
{{- range $path, $value := $needVolumes -}}
{{- if $value -}}{{- fail (printf "%s needs a persistent volume: remove it, or persistence.enabled" $path) -}}{{- end -}}
{{- end -}}
{{- if and ($v.bucket).url (not $v.bucket.restore) (not $v.configSecret) -}}
{{- fail "with persistence.enabled=false, every new pod starts empty: set bucket.restore=true to load the images from the bucket" -}}
{{- end -}}
{{- end -}}
{{- if and (include "registry.accountsNeedPasswords" .) (not (or (include "registry.users" .) $v.configSecret $v.envFrom)) -}}
{{- fail "config.auth.accounts needs the chart's passwords: set url and auth.enabled, and remove config.auth.token" -}}
{{- end -}}
{{- /* The chart's passwords come with its rules, which would also apply to a hidden file's users. */ -}}
{{- $mayHideFile := or $v.envFrom (toJson $v.env | contains `"REGISTRY_AUTH"`) -}}
{{- $wantsRules := or $v.auth.existingSecret $v.auth.teams (($v.config).auth).oidc -}}
{{- if and (include "registry.accountsNeedPasswords" .) (include "registry.users" .) $mayHideFile (not $wantsRules) -}}
{{- fail "the chart cannot see whether envFrom or REGISTRY_AUTH names the password file for config.auth.accounts: name your file in config.auth.htpasswd, or set auth.existingSecret to a Secret with the passwords" -}}
{{- end -}}
{{- /* 2 is the default, and 1 describes a single registry correctly. */ -}}
{{- if and (not $v.nodes) (gt (int $v.replicas) 2) (ne (int $v.replicas) $pods) -}}
{{- fail "replicas has no effect without nodes: set cluster.replicas to run several registries" -}}
{{- end -}}
{{- range $key, $value := and $v.nodes ($v.bucket).url | empty | ternary dict (pick ($v.bucket | default dict) "local" "restore") -}}
{{- if $value -}}{{- fail (printf "bucket.%s needs a single server or a cluster: remove it, or nodes" $key) -}}{{- end -}}
{{- end -}}
{{- if ge (int ($v.maintenance).pod) $pods -}}
{{- fail (printf "maintenance.pod: no registry with a volume has the number %v; the first is 0" ($v.maintenance).pod) -}}
{{- end -}}
{{- with $v.service.onlyPod -}}
{{- $index := trimPrefix (printf "%s-" $name) . -}}
{{- if or (eq $index .) (ne $index (int $index | toString)) (ge (int $index) (int $v.cluster.replicas)) -}}
{{- fail (printf "service.onlyPod: name a pod of a cluster, such as %s-0" $name) -}}
{{- end -}}
{{- end -}}
{{- $serviceType := $v.service.type | default "ClusterIP" -}}
{{- range $key, $value := pick $v.service "nodePort" "externalTrafficPolicy" -}}
{{- if and $value (eq $serviceType "ClusterIP") -}}
{{- fail (printf "service.%s needs service.type NodePort or LoadBalancer" $key) -}}
{{- end -}}
{{- end -}}
{{- if and $v.service.loadBalancerSourceRanges (ne $serviceType "LoadBalancer") -}}
{{- fail "service.loadBalancerSourceRanges needs service.type LoadBalancer" -}}
{{- end -}}

{{- if and (not $v.cluster.replicas) (not $v.nodes) (lookup "v1" "Service" $namespace (printf "%s-cluster" $name)) -}}
{{- fail "cluster.replicas is missing, but this registry is a cluster, and stays one even with a single pod: set cluster.replicas to its number of pods" -}}
{{- end -}}

{{- $setName := empty $v.nodes | ternary $name (printf "%s-node" $name) -}}
{{- $orphan := printf "%s delete statefulset %s --cascade=orphan" $kubectl $setName -}}
{{- with (lookup "apps/v1" "StatefulSet" $namespace $setName).spec -}}
{{- if and $v.cluster.replicas (ne (.podManagementPolicy | default "") "Parallel") -}}
{{- fail (printf "to make a cluster of this registry, run this command, which keeps the pod running, and then upgrade with cluster.replicas=1 first: %s" $orphan) -}}
{{- end -}}
{{- if and $v.parallelPods (ne (.podManagementPolicy | default "") "Parallel") -}}
{{- fail (printf "parallelPods changes immutable fields of this StatefulSet. Run this command, which keeps the pod running, and upgrade again: %s" $orphan) -}}
{{- end -}}
{{- $claim := (.volumeClaimTemplates | default (list dict) | first).spec -}}
{{- $changed := ne (empty $claim) (or (not $persistence.enabled) (not (empty $persistence.existingClaim))) -}}
{{- $changed = or $changed (and (not $persistence.enabled) (ne (.podManagementPolicy | default "") "Parallel")) -}}
{{- if and $claim (not $changed) -}}
{{- $changed = or (ne (include "registry.bytes" $claim.resources.requests.storage) (include "registry.bytes" $persistence.size))
  (ne ($claim.storageClassName | default "") ($persistence.storageClassName | default "")) -}}
{{- end -}}
{{- if $changed -}}
{{- fail (printf "persistence has changed, and Kubernetes cannot update the volumes of a StatefulSet. If the change is intended, run this command, which keeps the pods and volumes, and upgrade again: %s" $orphan) -}}
{{- end -}}
{{- /* A pod that the cluster has removed is no longer ready. */ -}}
{{- range $i := empty $v.cluster.replicas | ternary list (untilStep $pods (int .replicas) 1) -}}
{{- if include "registry.isReady" (list $ (printf "%s-%d" $name $i)) -}}
{{- fail (printf "%s-%d still belongs to the cluster. Before you lower cluster.replicas, run this command, and wait until cluster status no longer lists the pod: %s exec %[1]s-0 -- elliptics-registry cluster remove %[1]s-%[2]d" $name $i $kubectl) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* New pods would wait for the single server, which Kubernetes restarts only after they are ready. */ -}}
{{- if and (gt $pods 1) (not ($v.maintenance).command) -}}
{{- with (lookup "v1" "Pod" $namespace (printf "%s-0" $name)).spec -}}
{{- if not (toJson .containers | contains `"containerPort":5010`) -}}
{{- fail (printf "%s-0 is still a single server: upgrade with cluster.replicas=1 first" $name) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- if and $v.backup.enabled (not $v.backup.existingClaim) -}}
{{- with (lookup "v1" "PersistentVolumeClaim" $namespace (include "registry.backupClaim" .)).spec -}}
{{- if lt (include "registry.bytes" $v.backup.size | int64) (include "registry.bytes" .resources.requests.storage | int64) -}}
{{- fail (printf "backup.size: a volume cannot shrink, so set at least %s" .resources.requests.storage) -}}
{{- end -}}
{{- if and $v.backup.storageClassName (ne $v.backup.storageClassName (.storageClassName | default "")) -}}
{{- fail "backup.storageClassName: a volume cannot change its class, so create a new claim, and set backup.existingClaim" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- if not (include "registry.mayHideLogins" .) -}}
{{- $config := include "registry.config" . | fromYaml -}}
{{- $auth := $config.auth | default dict -}}
{{- $hasRules := hasKey ($config.policy | default dict) "access" -}}
{{- $acceptsAnyCertificate := eq (toString (($config.http).tls).clientauth) "require-any-client-cert" -}}
{{- $verifiesClients := and (include "registry.requiresClientCertificates" .) (not $acceptsAnyCertificate) -}}
{{- $hasLogins := or $auth.htpasswd $auth.token $auth.oidc $hasRules $verifiesClients -}}
{{- if and $v.auth.enabled (not $hasLogins) -}}
{{- $cause := empty $auth | ternary "" " Keys of config.auth that have no value hide the chart's password: remove them, or write accounts: {}." -}}
{{- fail (print "auth.enabled is true, but the registry would have no logins. Set the address at which clients log in, such as url=http://localhost:5000 for kubectl port-forward, or set auth.enabled=false to let everybody push and delete." $cause) -}}
{{- end -}}
{{- if and $auth.oidc (not $hasRules) -}}
{{- fail "config.auth.oidc needs access rules: set url and auth.enabled for the chart's rules, or write config.policy.access" -}}
{{- end -}}
{{- end -}}
