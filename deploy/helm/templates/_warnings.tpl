{{/* The top-level keys of values.schema.json, which templates cannot read. */}}
{{- define "registry.keys" -}}
["image", "imagePullSecrets", "fullnameOverride", "cluster", "nodes", "replicas", "persistence", "bucket", "url", "auth", "tls", "config",
"configSecret", "env", "envFrom", "service", "ingress", "httpRoute", "metrics", "maintenance", "backup", "scanner", "resources",
"serviceAccount", "userID", "nodeSelector", "tolerations", "affinity", "topologySpreadConstraints", "podLabels", "priorityClassName",
"podAnnotations", "extraVolumes", "extraVolumeMounts", "global", "enabled"]
{{- end -}}

{{/* One line for each number or Boolean that YAML may have made of a text: (list $path $value $inList). */}}
{{- define "registry.ambiguous" -}}
{{- $path := index . 0 -}}{{- $value := index . 1 -}}
{{- if kindIs "map" $value -}}
{{- range $key, $child := $value -}}{{ include "registry.ambiguous" (list (printf "%s.%s" $path $key) $child false) }}{{- end -}}
{{- else if kindIs "slice" $value -}}
{{- range $i, $child := $value -}}{{ include "registry.ambiguous" (list (printf "%s[%d]" $path $i) $child true) }}{{- end -}}
{{- else if or (kindIs "string" $value) (kindIs "int64" $value) (kindIs "invalid" $value) -}}
{{- else if regexMatch `^config\.(version$|storage\.elliptics\.groups)` $path -}}
{{- else if or (index . 2) (toJson $value | contains ".") }}
WARNING: YAML has read {{ $path }} as {{ toJson $value }}. If you wrote something else, such as 1.10 for 1.1, put it in quotes.
{{- end -}}
{{- end -}}

{{/* One line for each value that is ignored, or that may have been misread. */}}
{{- define "registry.warnings" -}}
{{- $v := .Values -}}
{{- $known := include "registry.keys" . | fromJsonArray -}}
{{- range keys $v | sortAlpha -}}
{{- if not (or (has . $known) (hasPrefix "x-" .)) }}
WARNING: {{ . }} has no effect, because it is not a value of this chart. If it holds a YAML anchor, name it x-{{ . }}.
{{- end -}}
{{- end -}}
{{- include "registry.ambiguous" (list "image.tag" $v.image.tag true) -}}
{{- include "registry.ambiguous" (list "auth.admins" $v.auth.admins true) -}}
{{- include "registry.ambiguous" (list "config" $v.config false) -}}

{{- /* $ignored maps a reason to the values that it affects, each with whether it was changed. */ -}}
{{- $ignored := dict -}}
{{- $rules := dict "auth.admins" (include "registry.choseAdmins" .) "auth.anonymousPull" $v.auth.anonymousPull -}}
{{- $bucket := dict -}}
{{- range $key, $value := omit ($v.bucket | default dict) "url" "existingSecret" -}}
{{- $_ := set $bucket (print "bucket." $key) $value -}}
{{- end -}}
{{- if $v.configSecret -}}
{{- $others := dict "config" $v.config "auth.enabled" (not $v.auth.enabled) "bucket.url" ($v.bucket).url -}}
{{- $_ := set $ignored "on the configuration, which comes from configSecret" (merge $others $rules $bucket (dict "url" $v.url "metrics.enabled" (include "registry.metrics" .))) -}}
{{- else if not (include "registry.hasRules" .) -}}
{{- $_ := set $ignored "without url and auth.enabled, or with config.auth.token" (set $rules "auth.existingSecret" $v.auth.existingSecret) -}}
{{- else if (($v.config).policy).access -}}
{{- $_ := set $ignored "with config.policy.access; add a rule with pull: [anonymous]" (pick $rules "auth.anonymousPull") -}}
{{- end -}}
{{- if not ($v.bucket).url -}}
{{- $_ := set $ignored "without bucket.url" (set $bucket "maintenance.drill" ($v.maintenance).drill) -}}
{{- end -}}
{{- if $v.nodes -}}
{{- $_ := set $ignored "with nodes" (dict "maintenance.drill" ($v.maintenance).drill) -}}
{{- else -}}
{{- $_ := set $ignored "without nodes" (dict "replicas" (and $v.replicas (ne (int $v.replicas) 2))) -}}
{{- end -}}
{{- if not $v.cluster.replicas -}}
{{- $_ := set $ignored "without cluster.replicas" (dict "cluster.existingSecret" $v.cluster.existingSecret) -}}
{{- end -}}
{{- if not ($v.maintenance).command -}}
{{- $_ := set $ignored "without maintenance.command" (dict "maintenance.pod" ($v.maintenance).pod) -}}
{{- end -}}
{{- if not (hasPrefix "https:" ($v.url | default "")) -}}
{{- $_ := set $ignored "unless url begins with https" (dict "ingress.tlsSecret" $v.ingress.tlsSecret) -}}
{{- end -}}
{{- range $section, $size := dict "persistence" "100Gi" "backup" "200Gi" -}}
{{- $claim := index $v $section | default dict -}}
{{- if $claim.existingClaim -}}
{{- $changed := dict (print $section ".size") (ne (toString $claim.size) $size) (print $section ".storageClassName") $claim.storageClassName -}}
{{- $_ := set $ignored (printf "on %s.existingClaim" $section) $changed -}}
{{- end -}}
{{- end -}}
{{- $persistence := include "registry.persistence" . | fromJson -}}
{{- if not $persistence.enabled -}}
{{- $volume := dict "persistence.size" (ne (toString $persistence.size) "100Gi") "persistence.storageClassName" $persistence.storageClassName -}}
{{- range $key, $default := dict "fsck" "0 4 * * 0" "scrub" "0 5 15 * *" "rate" "50MiB" -}}
{{- $_ := set $volume (print "maintenance." $key) (ne (get ($v.maintenance | default dict) $key | default $default) $default) -}}
{{- end -}}
{{- $_ := set $ignored "without persistence.enabled" $volume -}}
{{- end -}}
{{- range $reason, $values := $ignored -}}
{{- range $path, $changed := $values -}}
{{- if $changed }}
WARNING: {{ $path }} has no effect {{ $reason }}.
{{- end -}}
{{- end -}}
{{- end -}}
{{- $own := ($v.config).auth | default dict -}}
{{- if and (or $own.oidc $own.htpasswd) (not (or $v.configSecret (include "registry.hasRules" .) (($v.config).policy).access)) }}
WARNING: Every user can delete images, because there are no access rules. Set url and auth.admins.
{{- end -}}
{{- $defaultRules := and (include "registry.hasRules" .) (not (($v.config).policy).access) (not (include "registry.choseAdmins" .)) -}}
{{- if and $defaultRules $own.oidc (not (or $own.htpasswd (include "registry.users" .))) }}
WARNING: Nobody can delete images or manage the registry. List your administrators in auth.admins, such as "group:company:ops".
{{- end -}}
{{- if not (or $persistence.enabled ($v.bucket).url $v.configSecret) }}
WARNING: All images are lost when the pod is replaced. Set bucket.url and bucket.restore, or persistence.enabled.
{{- end -}}
{{- if and $v.httpRoute.enabled $v.tls.existingSecret }}
WARNING: With tls.existingSecret, the gateway needs a BackendTLSPolicy, which this chart does not create.
{{- end -}}
{{- end -}}
