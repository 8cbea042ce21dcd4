{{/* auth.admins as a list. */}}
{{- define "registry.admins" -}}
{{- $admins := .Values.auth.admins | default list -}}
{{- kindIs "string" $admins | ternary (list $admins) $admins | toJson -}}
{{- end -}}

{{/*
Not empty if auth.admins differs from its default. Only such a choice extends the rules or the
logins in config.
*/}}
{{- define "registry.choseAdmins" -}}
{{- if ne (include "registry.admins" .) `["admin"]` -}}true{{- end -}}
{{- end -}}

{{/* Not empty if the registry knows the address at which clients log in, which access rules need. */}}
{{- define "registry.hasAddress" -}}
{{- $v := .Values -}}
{{- if or $v.url $v.tls.existingSecret (($v.config).http).host (($v.config).http).tls -}}true{{- end -}}
{{- end -}}

{{/* Not empty if config turns on accounts, but neither config nor the environment names the password file that they need. */}}
{{- define "registry.accountsNeedPasswords" -}}
{{- $own := (.Values.config).auth | default dict -}}
{{- $hasFile := or $own.htpasswd (toJson .Values.env | contains "REGISTRY_AUTH_HTPASSWD") -}}
{{- if and (kindIs "map" $own.accounts) (not $hasFile) -}}true{{- end -}}
{{- end -}}

{{/*
The Secret with the passwords; empty if there is none. With single sign-on, the generated user
"admin" exists only while a changed auth.admins lists it, or while there are accounts.
*/}}
{{- define "registry.users" -}}
{{- $v := .Values -}}
{{- $own := ($v.config).auth | default dict -}}
{{- if not (kindIs "map" $own) -}}
{{- fail "config.auth needs a login method; for a registry without logins, remove it, and set auth.enabled=false" -}}
{{- end -}}
{{- $wantsAdmin := and (include "registry.choseAdmins" .) (include "registry.admins" . | fromJsonArray | has "admin") -}}
{{- $besideIssuers := and $own.oidc (not (omit $own "oidc")) (include "registry.hasAddress" .) $wantsAdmin -}}
{{- $besideAccounts := and (include "registry.accountsNeedPasswords" .) (not (omit $own "accounts" "oidc")) (include "registry.hasAddress" .) -}}
{{- if not $v.auth.enabled -}}
{{- else if $v.auth.existingSecret -}}{{ $v.auth.existingSecret }}
{{- else if and (or (and (not $own) (or $v.url $v.tls.existingSecret)) $besideIssuers $besideAccounts) (not $v.configSecret) -}}{{ include "registry.name" . }}-users
{{- end -}}
{{- end -}}

{{/*
Not empty if the chart writes access rules. A token server has its own rules. A password file in
config gets rules only if the values ask for them, because it may have no user named "admin".
*/}}
{{- define "registry.hasRules" -}}
{{- $v := .Values -}}
{{- $own := ($v.config).auth | default dict -}}
{{- $requested := or $v.auth.anonymousPull $v.auth.teams (include "registry.choseAdmins" .) -}}
{{- if include "registry.users" . -}}true
{{- else if or (not $v.auth.enabled) $v.configSecret $own.token (not (or $own.oidc (and $own.htpasswd $requested))) -}}
{{- else if include "registry.hasAddress" . -}}true
{{- else if and $requested (not (($v.config).policy).access) -}}
{{- fail "auth.teams, auth.admins, and auth.anonymousPull need url, such as https://registry.example.com; without it, every user could delete images" -}}
{{- end -}}
{{- end -}}

{{/* Not empty if settings that the chart cannot evaluate may add logins or access rules. */}}
{{- define "registry.mayHideLogins" -}}
{{- if or .Values.configSecret .Values.envFrom -}}true{{- end -}}
{{- range .Values.env -}}
{{- $isRelevant := regexMatch `^REGISTRY_(AUTH(_(HTPASSWD|TOKEN|OIDC).*)?|POLICY(_ACCESS.*)?|HTTP(_TLS(_CLIENT.*)?)?)$` .name -}}
{{- if and $isRelevant (ne (toString .value) "none") -}}true{{- end -}}
{{- end -}}
{{- end -}}

{{/*
The variable that lets a registry start without logins, as a JSON list that is empty if the pods do
not need it. It is not a key of config.yml, because the two differ for a store that has had logins.
*/}}
{{- define "registry.openVariable" -}}
{{- $isSet := toJson .Values.env | contains `"name":"REGISTRY_AUTH"` -}}
{{- if or .Values.auth.enabled $isSet -}}[]
{{- else -}}[{"name": "REGISTRY_AUTH", "value": "none"}]
{{- end -}}
{{- end -}}

{{/* policy.access. Rules in config replace the chart's rules, except those for a changed auth.admins, the scanner, and the probe. */}}
{{- define "registry.rules" -}}
{{- $v := .Values -}}
{{- $admins := include "registry.admins" . | fromJsonArray -}}
{{- $rules := (($v.config).policy).access | default list -}}
{{- if and $rules (not (include "registry.choseAdmins" .)) -}}
{{- $admins = list -}}
{{- end -}}
{{- $prefix := empty $rules | ternary "" "chart-" -}}
{{- $images := dict -}}
{{- with $admins -}}
{{- $images = dict "push" . "delete" . -}}
{{- end -}}
{{- if not $rules -}}
{{- if not $v.auth.teams -}}
{{- $pushers := list "users" -}}
{{- /* "users" may exclude an issuer's logins, but its administrators must reach the images. */ -}}
{{- range $admins -}}
{{- if and (contains ":" (toString .)) (not (hasPrefix "robot:" (toString .))) -}}{{- $pushers = append $pushers . -}}{{- end -}}
{{- end -}}
{{- $_ := set $images "push" $pushers -}}
{{- end -}}
{{- if $v.auth.anonymousPull -}}
{{- $_ := set $images "pull" (list "anonymous") -}}
{{- end -}}
{{- end -}}
{{- if ($v.scanner).enabled -}}
{{- $_ := set $images "scan" (list "robot:scanner") -}}
{{- end -}}
{{- with $images -}}
{{- $rules = append $rules (merge . (dict "name" (print $prefix "images") "repositories" (list "**"))) -}}
{{- end -}}
{{- with $admins -}}
{{- $rules = append $rules (dict "name" (print $prefix "administrators") "admin" .) -}}
{{- end -}}
{{- if ($v.probe).enabled -}}
{{- $repository := $v.probe.repository | default "monitoring/probe" | splitList ":" | first -}}
{{- $permission := $v.probe.flags | default list | has "--read-only" | ternary "pull" "push" -}}
{{- $rules = append $rules (dict "name" (print $prefix "probe") "repositories" (list $repository) $permission (list "robot:probe")) -}}
{{- end -}}
{{- toYaml $rules -}}
{{- end -}}
