{{/* The top-level keys of values.schema.json, which templates cannot read. */}}
{{- define "registry.keys" -}}
["image", "imagePullSecrets", "fullnameOverride", "generateSecrets", "secretHooks", "parallelPods", "cluster", "nodes", "replicas", "persistence", "bucket", "url", "auth", "tls", "config",
"configSecret", "env", "envFrom", "service", "ingress", "httpRoute", "metrics", "maintenance", "backup", "probe", "scanner", "resources",
"serviceAccount", "userID", "seLinuxLevel", "nodeSelector", "tolerations", "affinity", "topologySpreadConstraints", "podLabels", "priorityClassName",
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

{{/*
One line for each way in which the rules grant too much or too little: (list . $config $previous).
The last two are the new and the installed configuration.
*/}}
{{- define "registry.accessWarnings" -}}
{{- $root := index . 0 -}}
{{- $config := index . 1 -}}
{{- $previous := index . 2 -}}
{{- $auth := $config.auth | default dict -}}
{{- $rules := ($config.policy).access | default list -}}
{{- $admins := list -}}
{{- range $rules -}}
{{- $added := .admin | default list -}}
{{- range kindIs "slice" $added | ternary $added (list $added) -}}
{{- $group := toString . | trimPrefix "group:" -}}
{{- $members := and (ne $group (toString .)) (get (($config.policy).groups | default dict) $group) | default . -}}
{{- $admins = concat $admins (toStrings $members) -}}
{{- end -}}
{{- end -}}

{{- if and (hasKey $auth "accounts") (not (kindIs "map" $auth.accounts)) }}
WARNING: config.auth.accounts has no value, so accounts are off. Write accounts: {}.
{{- end -}}
{{- if and $auth.htpasswd (not $rules) }}
WARNING: Every user can delete images, because there are no access rules. Set url and auth.admins.
{{- else if and (kindIs "map" $auth.accounts) (not $rules) }}
WARNING: Every user can delete images, because there are no access rules. Add them in config.policy.access.
{{- end -}}

{{- /* Without passwords, only the names with a prefix, such as company:ann, can log in. */ -}}
{{- $hasAdmin := false -}}
{{- range $admins -}}
{{- $hasAdmin = or $hasAdmin $auth.htpasswd $auth.token (contains ":" .) (eq . "users") -}}
{{- end -}}
{{- $generated := and (include "registry.users" $root) (not $root.Values.auth.existingSecret) -}}
{{- $ownRules := (($root.Values.config).policy).access -}}
{{- if and $rules (not $hasAdmin) }}
WARNING: Nobody can {{ if not $ownRules }}delete images or {{ end }}manage the registry. List your administrators in auth.admins, such as [admin, "group:company:ops"]. The default, [admin], does not apply to your own rules or logins.
{{- else if and $generated $ownRules (not (include "registry.choseAdmins" $root)) (not (has "admin" $admins)) (not (has "users" $admins)) }}
WARNING: The user admin is not an administrator under config.policy.access. If it should be, add a rule with admin: [admin].
{{- end -}}
{{- if and ($previous.auth).htpasswd $auth.oidc (not $auth.htpasswd) }}
WARNING: Passwords no longer work, because config.auth.oidc replaces them. To keep them, list admin and a second administrator in auth.admins.
{{- end -}}
{{- end -}}

{{/*
One line for each installed replica that is not ready. A rollout ignores the disruption budget, and
pods with lower numbers. It is not refused, because an upgrade may be what repairs the pod.
*/}}
{{- define "registry.rolloutWarnings" -}}
{{- $v := .Values -}}
{{- $name := print (include "registry.name" .) (empty $v.nodes | ternary "" "-node") -}}
{{- $set := (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec | default dict -}}
{{- $pods := min (int $set.replicas) (int ($v.nodes | default $v.cluster.replicas)) | int -}}
{{- if and (gt $pods 1) (not ($v.maintenance).command) -}}
{{- range until $pods -}}
{{- $pod := printf "%s-%d" $name (add . (int ($set.ordinals).start)) -}}
{{- if not (include "registry.isReady" (list $ $pod)) }}
WARNING: {{ $pod }} was not ready before this upgrade. If the upgrade restarts the other pods, the registry can lose its quorum until they are back.
{{- end -}}
{{- end -}}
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
{{- $rules := dict "auth.admins" (include "registry.choseAdmins" .) "auth.anonymousPull" $v.auth.anonymousPull "auth.teams" $v.auth.teams -}}
{{- $bucket := dict -}}
{{- range $key, $value := omit ($v.bucket | default dict) "url" "existingSecret" -}}
{{- $_ := set $bucket (print "bucket." $key) (eq $key "askowner" | ternary (and $v.bucket.url (not $value)) $value) -}}
{{- end -}}
{{- if $v.configSecret -}}
{{- $others := dict "config" $v.config "bucket.url" ($v.bucket).url -}}
{{- $_ := set $ignored "on the configuration, which comes from configSecret" (merge $others $rules $bucket (dict "url" $v.url "metrics.enabled" (include "registry.metrics" .))) -}}
{{- else if not (include "registry.hasRules" .) -}}
{{- $_ := set $ignored "without url and auth.enabled, or with config.auth.token or a password file from the environment" (set $rules "auth.existingSecret" $v.auth.existingSecret) -}}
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
{{- if not $v.configSecret -}}
{{- $config := include "registry.config" . | fromYaml -}}
{{- $previous := (lookup "v1" "ConfigMap" .Release.Namespace (include "registry.name" .)).data | default dict -}}
{{- $previous = get $previous "config.yml" | fromYaml -}}
{{- include "registry.accessWarnings" (list . $config $previous) -}}
{{- if and $v.nodes (kindIs "map" $config.auth) (not ($config.bucket).url) (ne (toString ($config.log).keep) "0") }}
WARNING: With nodes, each registry has its own audit trail, and loses it when its pod is replaced. Set bucket.url, or use cluster.replicas.
{{- end -}}
{{- $oldURL := ($previous.bucket).url | default "" | trimSuffix "/" -}}
{{- $newURL := ($config.bucket).url | default "" | trimSuffix "/" -}}
{{- if and (not $persistence.enabled) $oldURL (ne $oldURL $newURL) }}
WARNING: bucket.url has changed, and the pod has no volume, so it no longer serves the images in {{ $oldURL }}. To get them back, set that URL again.
{{- end -}}
{{- end -}}
{{- include "registry.secretWarnings" . -}}
{{- include "registry.rolloutWarnings" . -}}
{{- if not (or $persistence.enabled ($v.bucket).url $v.configSecret) }}
WARNING: All images are lost when the pod is replaced. Set bucket.url and bucket.restore, or persistence.enabled.
{{- end -}}
{{- if and $v.nodes (include "registry.requiresClientCertificates" .) }}
WARNING: With nodes, the registries cannot pass their probes, because the kubelet has no client certificate. Use cluster.replicas, or let a proxy check the certificates.
{{- end -}}
{{- if and $v.httpRoute.enabled $v.tls.existingSecret }}
WARNING: With tls.existingSecret, the gateway needs a BackendTLSPolicy, which this chart does not create.
{{- end -}}
{{- end -}}
