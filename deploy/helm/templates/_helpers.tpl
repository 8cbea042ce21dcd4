{{/*
After an upgrade with --reuse-values, the values that a newer chart has added are missing. The
templates therefore read such sections as in ($v.bucket).url, which tolerates a missing section.
*/}}

{{- define "registry.name" -}}
{{- $default := contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) -}}
{{- .Values.fullnameOverride | default $default | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "registry.labels" -}}
{app.kubernetes.io/name: {{ .Chart.Name }}, app.kubernetes.io/instance: {{ .Release.Name }}, app.kubernetes.io/managed-by: {{ .Release.Service }}}
{{- end -}}

{{/* The labels that select a component's pods: (list . "node"). */}}
{{- define "registry.selector" -}}
{{- $root := index . 0 -}}
{app.kubernetes.io/name: {{ $root.Chart.Name }}, app.kubernetes.io/instance: {{ $root.Release.Name }}, app.kubernetes.io/component: {{ index . 1 }}}
{{- end -}}

{{/* The labels of a component's pods: (list . "node"). */}}
{{- define "registry.podLabels" -}}
{{- merge (include "registry.selector" . | fromYaml) ((index . 0).Values.podLabels | default dict) | toJson -}}
{{- end -}}

{{/* toJson prints an unquoted 20261226 as it was written, whereas the default format has an exponent. */}}
{{- define "registry.image" -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
{{ .Values.image.repository }}:{{ kindIs "string" $tag | ternary $tag (toJson $tag) }}
{{- end -}}

{{/* The Secret with the cluster secret. */}}
{{- define "registry.secret" -}}
{{ .Values.cluster.existingSecret | default (printf "%s-cluster" (include "registry.name" .)) }}
{{- end -}}

{{- define "registry.config" -}}
{{- $v := .Values -}}
{{- $elliptics := dict "embedded" "/var/lib/elliptics-registry" -}}
{{- if $v.nodes -}}
{{- $nodes := list -}}{{- $groups := list -}}
{{- range $i := untilStep 1 (int $v.nodes | add1 | int) 1 -}}
{{- $nodes = append $nodes (printf "%s-node-%d.%s-node:1025:2" (include "registry.name" $) $i (include "registry.name" $)) -}}
{{- $groups = append $groups $i -}}
{{- end -}}
{{- $elliptics = dict "nodes" $nodes "groups" $groups -}}
{{- end -}}
{{- if $v.cluster.replicas -}}
{{- $machines := list -}}
{{- range $i := until (int $v.cluster.replicas) -}}
{{- $machines = append $machines (printf "%s-%d" (include "registry.name" $) $i) -}}
{{- end -}}
{{- $elliptics = merge $elliptics (dict "cluster" $machines "secret" "/etc/elliptics-registry/cluster.secret") -}}
{{- /* The Service reaches a pod without a quorum only through service.onlyPod. */ -}}
{{- $_ := set $elliptics "stalereads" "digests" -}}
{{- end -}}
{{- $http := dict "addr" ":5000" "draintimeout" "25s" -}}
{{- with $v.url -}}
{{- $_ := set $http "host" . -}}
{{- end -}}
{{- if $v.tls.existingSecret -}}
{{- $_ := set $http "tls" (dict "certificate" "/etc/elliptics-registry/tls.crt" "key" "/etc/elliptics-registry/tls.key") -}}
{{- end -}}
{{- if include "registry.metrics" . -}}
{{- $_ := set $http "debug" (dict "addr" ":5001" "prometheus" (dict "enabled" true)) -}}
{{- end -}}
{{- $config := dict "version" "0.1" "log" (dict "level" "info" "formatter" "json") "http" $http
  "storage" (dict "delete" (dict "enabled" true) "elliptics" $elliptics) -}}
{{- if ($v.bucket).url -}}
{{- $bucket := dict -}}
{{- range $key, $value := pick $v.bucket "url" "endpoint" "region" "credentials" "history" "local" -}}
{{- if $value -}}{{- $_ := set $bucket $key $value -}}{{- end -}}
{{- end -}}
{{- if $v.bucket.restore -}}{{- $_ := set $bucket "restore" true -}}{{- end -}}
{{- if hasKey $v.bucket "askowner" -}}{{- $_ := set $bucket "askowner" (not (empty $v.bucket.askowner)) -}}{{- end -}}
{{- /* Without a volume, a push that the last round has not uploaded is lost. */ -}}
{{- if not (include "registry.persistence" . | fromJson).enabled -}}{{- $_ := set $bucket "stoptimeout" "4m" -}}{{- end -}}
{{- $_ := set $config "bucket" $bucket -}}
{{- end -}}
{{- if include "registry.users" . -}}
{{- if not (include "registry.hasAddress" .) -}}
{{- fail (printf "auth.existingSecret: set url to the address where clients log in, such as http://%s.%s:%v" (include "registry.name" .) .Release.Namespace $v.service.port) -}}
{{- end -}}
{{- $_ := set $config "auth" (dict "htpasswd" (dict "realm" "elliptics-registry" "path" "/etc/elliptics-registry/htpasswd")) -}}
{{- end -}}
{{- $config = mustMergeOverwrite $config (deepCopy ($v.config | default dict)) -}}
{{- if include "registry.hasRules" . -}}
{{- $_ := set $config "policy" (set ($config.policy | default dict) "access" (include "registry.rules" . | fromYamlArray)) -}}
{{- if $v.auth.teams -}}
{{- $_ := set $config.policy "teams" (mustMerge ($config.policy.teams | default dict) (dict "prefix" "teams")) -}}
{{- if $config.auth.htpasswd -}}
{{- $_ := set $config.auth "accounts" ($config.auth.accounts | default dict) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $config -}}
{{- end -}}

{{/*
A hash that changes when pods must restart. A running registry discovers new pods of its cluster,
and reloads the keys that are left out here.
*/}}
{{- define "registry.checksum" -}}
{{- $config := include "registry.config" . | fromYaml -}}
{{- $_ := unset $config.storage.elliptics "cluster" -}}
{{- $_ := unset ($config.log | default dict) "level" -}}
{{- /* A new webhook may need a new variable from envFrom, such as its secret. */ -}}
{{- if not .Values.envFrom -}}{{- $_ := unset $config "notifications" -}}{{- end -}}
{{- list (omit $config "policy" "signatures") (empty ($config.policy).access) | toYaml | sha256sum -}}
{{- end -}}

{{/* The files of /etc/elliptics-registry, as the sources of a projected volume. */}}
{{- define "registry.files" -}}
{{- if .Values.configSecret }}
- secret: {name: {{ .Values.configSecret }}}
{{- else }}
- configMap: {name: {{ include "registry.name" . }}}
{{- end }}
{{- with include "registry.users" . }}
- secret: {name: {{ . }}, items: [{key: htpasswd, path: htpasswd}]}
{{- end }}
{{- if .Values.cluster.replicas }}
- secret: {name: {{ include "registry.secret" . }}, items: [{key: cluster.secret, path: cluster.secret, mode: 0440}]}
{{- end }}
{{- with .Values.tls.existingSecret }}
- secret: {name: {{ . }}, items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]}
{{- end }}
{{- end -}}

{{/* The volumes of registries and jobs: (list . $files). */}}
{{- define "registry.volumes" -}}
- name: config
  projected:
    sources:
      {{- index . 1 | trim | nindent 6 }}
- {name: temporary-files, emptyDir: {}}
{{- with ((index . 0).Values.bucket).existingSecret }}
- {name: bucket-keys, secret: {secretName: {{ . }}}}
{{- end }}
{{- with (index . 0).Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "registry.mounts" -}}
- {name: config, mountPath: /etc/elliptics-registry, readOnly: true}
{{- if (.Values.bucket).existingSecret }}
- {name: bucket-keys, mountPath: /etc/bucket-keys, readOnly: true}
{{- end }}
{{- if not (toJson .Values.extraVolumeMounts | contains `"mountPath":"/tmp"`) }}
- {name: temporary-files, mountPath: /tmp}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/*
The environment of registries and jobs. The registry prefers the bucket's keys in the mounted
files, which it rereads. An older image, and the Secret's other settings, need the variables.
*/}}
{{- define "registry.env" -}}
{{- $sources := .Values.envFrom | default list -}}
{{- $env := .Values.env | default list -}}
{{- $open := include "registry.openVariable" . | fromJsonArray -}}
{{- if and $open $sources -}}
{{- /* In env, the variable would replace logins that envFrom supplies under the same name. */ -}}
{{- $sources = prepend $sources (dict "configMapRef" (dict "name" (print (include "registry.name" .) "-open") "optional" true)) -}}
{{- else -}}
{{- $env = concat $env $open | default list -}}
{{- end -}}
{{- with (.Values.bucket).existingSecret -}}
{{- $sources = append $sources (dict "secretRef" (dict "name" .)) -}}
{{- if not (toJson $env | regexMatch `"AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|SHARED_CREDENTIALS_FILE)"`) -}}
{{- $env = append $env (dict "name" "AWS_SHARED_CREDENTIALS_FILE" "value" "/etc/bucket-keys") -}}
{{- end -}}
{{- end -}}
env: {{ toJson $env }}
envFrom: {{ toJson $sources }}
{{- end -}}

{{/* The service account of the pods; empty for the default one. */}}
{{- define "registry.account" -}}
{{- with .Values.serviceAccount -}}
{{- .name | default (or .create .annotations | empty | ternary "" (include "registry.name" $)) -}}
{{- end -}}
{{- end -}}

{{- define "registry.metrics" -}}
{{- if or .Values.metrics.enabled .Values.metrics.serviceMonitor -}}true{{- end -}}
{{- end -}}

{{- define "registry.host" -}}
{{- $host := (urlParse .Values.url).hostname -}}
{{- required "ingress and httpRoute need url, such as https://registry.example.com" $host -}}
{{- end -}}

{{/* The chart's affinity rules, merged with those from the values: (list . $rules). */}}
{{- define "registry.affinity" -}}
{{- with mustMergeOverwrite (index . 1) (deepCopy (index . 0).Values.affinity) -}}
affinity: {{ toJson . }}
{{- end -}}
{{- end -}}

{{/* An affinity term for the machines that run a component's pods: (list . "node"). */}}
{{- define "registry.machine" -}}
{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ include "registry.selector" . }}}}
{{- end -}}

{{/* The constraints that spread a component's pods over zones: (list . "node"). */}}
{{- define "registry.spread" -}}
{{- $defaults := dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway" -}}
{{- $selector := dict "matchLabels" (include "registry.selector" . | fromYaml) -}}
topologySpreadConstraints:
{{- range (index . 0).Values.topologySpreadConstraints | default (list dict) }}
  - {{ set (merge (deepCopy .) $defaults) "labelSelector" (.labelSelector | default $selector) | toJson }}
{{- end }}
{{- end -}}

{{/* Whether the registry refuses a TLS handshake without a client certificate. */}}
{{- define "registry.requiresClientCertificates" -}}
{{- $tls := ((.Values.config).http).tls | default dict -}}
{{- $optional := has $tls.clientauth (list "request-client-cert" "verify-client-cert-if-given") -}}
{{- if and $tls.clientcas (not $optional) -}}true{{- end -}}
{{- end -}}

{{/*
The SELinux level of the pods that mount a data or backup volume, or "". Without one, each pod gets
a random level, and relabels its volumes, so that a job would lock the registry out. OpenShift
assigns one level to the whole namespace, and refuses any other.
*/}}
{{- define "registry.seLinuxLevel" -}}
{{- $platformChooses := or (not (include "registry.userID" .)) (.Capabilities.APIVersions.Has "security.openshift.io/v1") -}}
{{- if not $platformChooses -}}
{{- hasKey .Values "seLinuxLevel" | ternary .Values.seLinuxLevel "s0:c655,c932" | default "" -}}
{{- end -}}
{{- end -}}

{{- define "registry.userID" -}}
{{- with hasKey .Values "userID" | ternary .Values.userID 65532 }}{{ int64 . }}{{ end -}}
{{- end -}}

{{/* The settings that all pods have: (list . $mountsDataOrBackup). */}}
{{- define "registry.pod" -}}
{{- $mountsDataOrBackup := index . 1 -}}
{{- with index . 0 -}}
terminationGracePeriodSeconds: {{ (include "registry.persistence" . | fromJson).enabled | ternary 60 300 }}
automountServiceAccountToken: false
enableServiceLinks: false # a Service named "registry" would set REGISTRY_ variables
{{- with include "registry.account" . }}
serviceAccountName: {{ . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  {{- with include "registry.userID" . }}
  runAsUser: {{ . }}
  runAsGroup: {{ . }}
  fsGroup: {{ . }}
  {{- end }}
  {{- with and $mountsDataOrBackup (include "registry.seLinuxLevel" .) }}
  seLinuxOptions: {level: {{ quote . }}}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "registry.container" -}}
image: {{ include "registry.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources: {{ toJson .Values.resources }}
terminationMessagePolicy: FallbackToLogsOnError # "kubectl describe" shows why the program refused to start
{{- end -}}
