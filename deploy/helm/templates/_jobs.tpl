{{/*
The spec of a job that runs the program. The argument is a dict with these keys:
  root      the chart's context
  name      the name of the container
  args      the program's arguments
  env       additional environment variables (optional)
  data      the source of the volume for the data directory (optional)
  backup    whether to mount the backup volume
  affinity  the job's own affinity rules (optional)
  files     the sources of /etc/elliptics-registry (default: those of the registries)
  retries   how often a failed pod is replaced (default: never)
  keep      whether the finished job stays (default: it is deleted after a day)
*/}}
{{- define "registry.job" -}}
{{- $root := .root -}}
backoffLimit: {{ .retries | default 0 }}
{{- if not .keep }}
ttlSecondsAfterFinished: 86400 # a claim cannot be deleted while a finished pod names it
{{- end }}
template:
  metadata:
    labels: {{ include "registry.podLabels" (list $root "maintenance") }}
  spec:
    {{- include "registry.pod" (list $root (or .data .backup)) | nindent 4 }}
    restartPolicy: Never
    affinity: {{ merge (.affinity | default dict) (pick ($root.Values.affinity | default dict) "nodeAffinity") | toJson }}
    containers:
      - name: {{ .name }}
        {{- include "registry.container" $root | nindent 8 }}
        args: {{ toJson .args }}
        {{- $environment := include "registry.env" $root | fromYaml }}
        env: {{ concat $environment.env (.env | default list) | toJson }}
        envFrom: {{ toJson $environment.envFrom }}
        volumeMounts:
          {{- include "registry.mounts" $root | nindent 10 }}
          {{- if .data }}
          - {name: data, mountPath: /var/lib/elliptics-registry}
          {{- end }}
          {{- if .backup }}
          - {name: backup, mountPath: /var/backups/elliptics-registry}
          {{- end }}
    volumes:
      {{- include "registry.volumes" (list $root (.files | default (include "registry.files" $root))) | nindent 6 }}
      {{- with .data }}
      - name: data
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if .backup }}
      - {name: backup, persistentVolumeClaim: {claimName: {{ include "registry.backupClaim" $root }}}}
      {{- end }}
{{- end -}}

{{/*
A job that is part of the release, with the keys of registry.job. A job cannot be changed, so its
name has a hash of its spec and of the optional key "input". It needs "keep", because Argo CD would
create it again after its deletion.
*/}}
{{- define "registry.releaseJob" -}}
{{- $spec := include "registry.job" . -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "registry.name" .root }}-{{ .name }}-{{ print $spec .input | sha256sum | trunc 8 }}
  labels: {{ include "registry.podLabels" (list .root "maintenance") }}
spec:
  {{- $spec | nindent 2 }}
{{- end -}}

{{/* The affinity rules for a job that runs on the first registry's machine. */}}
{{- define "registry.besideFirstPod" -}}
{{- $machine := include "registry.machine" (list . "registry") | fromYaml -}}
{{- $_ := set $machine.labelSelector.matchLabels "statefulset.kubernetes.io/pod-name" (printf "%s-0" (include "registry.name" .)) -}}
podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $machine }}]}
{{- end -}}

{{/*
A CronJob, with the keys of registry.job and "schedule". Without a schedule, it runs only on
request. Without "data", it runs on the first registry's machine, and uses that registry's volume.
*/}}
{{- define "registry.cronJob" -}}
{{- $root := .root -}}
{{- $name := include "registry.name" $root -}}
{{- $job := merge (dict "retries" 1 "args" (concat .args (list "--config" "/etc/elliptics-registry/config.yml"))) (omit . "root") -}}
{{- $_ := set $job "root" $root -}}
{{- if not (or .data $root.Values.nodes) -}}
{{- $_ := set $job "affinity" (include "registry.besideFirstPod" $root | fromYaml) -}}
{{- $_ := set $job "data" (dict "persistentVolumeClaim" (dict "claimName" (include "registry.dataClaim" (list $root 0)))) -}}
{{- end -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-{{ .name }}
  labels: {{ include "registry.labels" $root }}
spec:
  schedule: {{ .schedule | default "@yearly" | quote }}
  {{- if or (not .schedule) ($root.Values.maintenance).command }}
  suspend: true
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      {{- include "registry.job" $job | nindent 6 }}
{{- end -}}
