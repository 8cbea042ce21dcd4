{{- /*
Many storage classes bind a claim only when a pod uses it, and "helm --wait" waits until every claim
is bound. A CronJob or a hook starts too late for that, so this job uses the chart's new claims.
*/ -}}
{{- $v := .Values }}
{{- $job := dict "root" . "name" "bind-volumes" "args" (list "version") "backup" $v.backup.enabled "keep" true }}
{{- $claims := list }}
{{- if and $v.backup.enabled (not $v.backup.existingClaim) }}
{{- $claims = append $claims (include "registry.backupClaim" .) }}
{{- end }}
{{- if $v.nodes }}
{{- else if ($v.maintenance).command }}
{{- $data := include "registry.dataClaim" (list . (int $v.maintenance.pod)) }}
{{- $_ := set $job "data" (dict "persistentVolumeClaim" (dict "claimName" $data)) }}
{{- $claims = append $claims $data }}
{{- else }}
{{- $_ := set $job "affinity" (include "registry.besideFirstPod" . | fromYaml) }}
{{- end }}
{{- $unbound := false }}
{{- range $claims }}
{{- $unbound = or $unbound (not ((lookup "v1" "PersistentVolumeClaim" $.Release.Namespace .).spec).volumeName) }}
{{- end }}
{{- if $unbound }}
{{ include "registry.releaseJob" $job }}
{{- end }}
