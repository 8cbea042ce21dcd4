{{- /*
A running registry ignores a bad configuration, but could not restart with it. This hook therefore
checks the configuration before the upgrade replaces anything. It also runs for a new image, which
may refuse a configuration that the installed one accepts.

If the objects are only rendered, a hook could wait forever for a Secret that the same change
creates. An ordinary job then reports a mistake in the settings that restart no pod.
*/ -}}
{{- $v := .Values }}
{{- $name := include "registry.name" . }}
{{- $installed := (lookup "v1" "ConfigMap" .Release.Namespace $name).data }}
{{- $workload := lookup "apps/v1" (empty $v.nodes | ternary "StatefulSet" "Deployment") .Release.Namespace $name }}
{{- $isChanged := false }}
{{- range (($workload.spec).template).spec | default dict | dig "containers" list }}
{{- $isChanged = or $isChanged (and (eq .name "registry") (ne .image (include "registry.image" $))) }}
{{- end }}
{{- if $v.configSecret }}
{{- $installed = (lookup "v1" "Secret" .Release.Namespace $v.configSecret).data }}
{{- else if $installed }}
{{- $old := index $installed "config.yml" | fromYaml }}
{{- $new := include "registry.config" . | fromYaml }}
{{- range list $old $new }}
{{- $_ := unset (dig "storage" "elliptics" dict .) "cluster" }}
{{- end }}
{{- $isChanged = or $isChanged (ne (toJson $old) (toJson $new)) }}
{{- end }}
{{- if and $installed .Release.IsUpgrade }}
{{- if $isChanged }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-check-config
  labels: {{ include "registry.labels" . }}
  annotations: {{ merge (dict "helm.sh/hook-weight" "-1") $hook | toJson }}
stringData:
  {{- if not $v.configSecret }}
  config.yml: {{ include "registry.config" . | quote }}
  {{- end }}
  # These are placeholders, because the upgrade may be about to create the real Secrets.
  htpasswd: {{ htpasswd "admin" (randAlphaNum 24) | quote }}
  cluster.secret: {{ randAlphaNum 64 | quote }}
---
{{- /* The job gets exactly the files of the pods, so that it notices a missing one. */}}
{{- $items := list }}
{{- $files := list }}
{{- range include "registry.files" . | fromYamlArray }}
{{- if .configMap }}
{{- $items = append $items (dict "key" "config.yml" "path" "config.yml") }}
{{- else if and .secret.items (has (first .secret.items).key (list "htpasswd" "cluster.secret")) }}
{{- $items = concat $items .secret.items }}
{{- else }}
{{- $files = append $files . }}
{{- end }}
{{- end }}
{{- with $items }}
{{- $files = prepend $files (dict "secret" (dict "name" (printf "%s-check-config" $name) "items" .)) }}
{{- end }}
{{- $job := dict "root" . "name" "check-config" "args" (list "check-config") "files" (toYaml $files) "data" (dict "emptyDir" dict) }}
{{- if $v.envFrom }}
{{- /* The ConfigMap with this variable may not exist yet. */}}
{{- $_ := set $job "env" (include "registry.openVariable" . | fromJsonArray) }}
{{- end }}
{{- $spec := include "registry.job" $job | fromYaml }}
{{- /* The service account may not exist yet either. */}}
{{- $_ := unset $spec.template.spec "serviceAccountName" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check-config
  labels: {{ include "registry.labels" . }}
  annotations: {{ merge (dict "helm.sh/hook-output-log-policy" "hook-failed") $hook | toJson }}
spec:
  {{- toYaml $spec | nindent 2 }}
{{- end }}
{{- else if $v.configSecret }}
{{- else if or $installed (not (include "registry.connected" .)) }}
{{- if or ($v.config).policy ($v.config).signatures ($v.config).notifications (($v.config).log).level (include "registry.choseAdmins" .) }}
{{- $job := dict "root" . "name" "check-config" "args" (list "check-config") "data" (dict "emptyDir" dict) "keep" true }}
{{ include "registry.releaseJob" (set $job "input" (include "registry.config" .)) }}
{{- end }}
{{- end }}
