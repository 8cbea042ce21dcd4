{{- $v := .Values -}}
{{- $persistence := include "registry.persistence" . | fromJson -}}
{{- if $v.maintenance -}}
{{- $scratch := dict "emptyDir" dict -}}
{{- if $persistence.enabled -}}
{{- $scratch = dict "ephemeral" (dict "volumeClaimTemplate" (dict "spec" (include "registry.claim" $persistence | fromYaml))) -}}
{{- $rate := list "--rate" $v.maintenance.rate -}}
{{ include "registry.cronJob" (dict "root" . "name" "fsck" "schedule" $v.maintenance.fsck "args" (concat (list "fsck" "--repair") $rate)) }}
---
{{ include "registry.cronJob" (dict "root" . "name" "scrub" "schedule" $v.maintenance.scrub "args" (prepend $rate "scrub")) }}
{{- end }}
{{- with and (not $v.nodes) ($v.bucket).url }}
---
{{ include "registry.cronJob" (dict "root" $ "name" "drill" "schedule" $v.maintenance.drill "args" (list "restore" . "--drill") "data" $scratch) }}
{{- end }}
{{- end }}
