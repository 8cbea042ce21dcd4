{{- if and (include "registry.users" .) (not .Values.auth.existingSecret) }}
{{- $name := include "registry.users" . }}
{{- $password := randAlphaNum 24 }}
{{- $new := dict "password" (b64enc $password) "htpasswd" (htpasswd "admin" $password | b64enc) }}
# Upgrades keep the password, and any users who were added.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{ include "registry.labels" . }}
data: {{ (lookup "v1" "Secret" .Release.Namespace $name).data | default $new | toJson }}
{{- end }}
