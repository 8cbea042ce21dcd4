{{/* The values of persistence, with the defaults of those that are missing. */}}
{{- define "registry.persistence" -}}
{{- $given := .Values.persistence | default dict -}}
{{- $enabled := kindIs "invalid" $given.enabled | ternary true $given.enabled -}}
{{- merge (dict "enabled" (not (empty $enabled))) (omit $given "enabled") (dict "size" "100Gi") | toJson -}}
{{- end -}}

{{/* The spec of a claim for the values persistence or backup. */}}
{{- define "registry.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClassName }}
storageClassName: {{ . }}
{{- end }}
resources:
  requests: {storage: {{ kindIs "string" .size | ternary .size (toJson .size) }}}
{{- end -}}

{{/* The name of the claim with the images of one registry: (list . 0). */}}
{{- define "registry.dataClaim" -}}
{{- $root := index . 0 -}}
{{- ($root.Values.persistence).existingClaim | default (printf "data-%s-%d" (include "registry.name" $root) (index . 1)) -}}
{{- end -}}

{{- define "registry.backupClaim" -}}
{{- .Values.backup.existingClaim | default (printf "%s-backup" (include "registry.name" .)) -}}
{{- end -}}

{{/* A quantity in bytes. Kubernetes stores 0.5Ti as 512Gi, so texts cannot be compared. */}}
{{- define "registry.bytes" -}}
{{- $units := dict "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "m" 1e-3 -}}
{{- $unit := regexFind "[A-Za-z]+$" (toString .) -}}
{{- mulf (toString . | trimSuffix $unit | float64) (get $units $unit | default 1) | ceil | int64 -}}
{{- end -}}
