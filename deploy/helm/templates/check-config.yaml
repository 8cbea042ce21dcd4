{{- /*
A running registry ignores a bad configuration, but could not restart with it. This hook therefore
checks a changed configuration before the upgrade replaces anything.

If the objects are only rendered, a hook could wait forever for a Secret that the same change
creates. An ordinary job then reports a mistake in the settings that restart no pod.
*/ -}}
{{- $v := .Values }}
{{- $name := include "registry.name" . }}
{{- $installed := (lookup "v1" "ConfigMap" .Release.Namespace $name).data }}
{{- if $v.configSecret }}
{{- else if and $installed .Release.IsUpgrade }}
{{- $old := index $installed "config.yml" | fromYaml }}
{{- $new := include "registry.config" . | fromYaml }}
{{- range list $old $new }}
{{- $_ := unset (dig "storage" "elliptics" dict .) "cluster" }}
{{- end }}
{{- if ne (toJson $old) (toJson $new) }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-check-config
  labels: {{ include "registry.labels" . }}
  annotations: {{ merge (dict "helm.sh/hook-weight" "-1") $hook | toJson }}
stringData:
  config.yml: {{ include "registry.config" . | quote }}
  # These are placeholders, because the upgrade may be about to create the real Secrets.
  htpasswd: {{ htpasswd "admin" (randAlphaNum 24) | quote }}
  cluster.secret: {{ randAlphaNum 64 | quote }}
---
{{- /* The job gets exactly the files of the pods, so that it notices a missing one. */}}
{{- $items := list (dict "key" "config.yml" "path" "config.yml") }}
{{- $files := list }}
{{- range include "registry.files" . | fromYamlArray | rest }}
{{- if has (first .secret.items).key (list "htpasswd" "cluster.secret") }}
{{- $items = concat $items .secret.items }}
{{- else }}
{{- $files = append $files . }}
{{- end }}
{{- end }}
{{- $files = prepend $files (dict "secret" (dict "name" (printf "%s-check-config" $name) "items" $items)) }}
{{- $job := dict "root" . "name" "check-config" "args" (list "check-config") "files" (toYaml $files) "data" (dict "emptyDir" dict) }}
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
{{- else if or $installed (not (include "registry.connected" .)) }}
{{- if or ($v.config).policy ($v.config).signatures (($v.config).log).level (include "registry.choseAdmins" .) }}
{{- $job := dict "root" . "name" "check-config" "args" (list "check-config") "data" (dict "emptyDir" dict) "keep" true }}
{{ include "registry.releaseJob" (set $job "input" (include "registry.config" .)) }}
{{- end }}
{{- end }}
