{{- if and (include "registry.users" .) (not .Values.auth.existingSecret) }}
{{- $name := include "registry.users" . }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $data := $installed.data }}
{{- if not $data }}
{{- include "registry.checkGeneration" (list . "auth") }}
{{- $password := randAlphaNum 24 }}
{{- $data = dict "password" (b64enc $password) "htpasswd" (htpasswd "admin" $password | b64enc) }}
{{- end }}
# Upgrades and rollbacks keep the password, and any users who were added. Like the volumes, the
# Secret also survives "helm uninstall".
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{ include "registry.labels" . }}
  annotations: {{ include "registry.secretAnnotations" (list . $installed) }}
data: {{ toJson $data }}
{{- end }}
