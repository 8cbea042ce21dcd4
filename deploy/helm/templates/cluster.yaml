{{- if .Values.cluster.replicas }}
{{- $name := include "registry.name" . }}
{{- if .Values.nodes }}
{{- fail "cluster.replicas and nodes are two ways to store images: set one to 0" }}
{{- end }}
{{- if .Values.persistence.existingClaim }}
{{- fail (printf "persistence.existingClaim: each machine of a cluster has its own claim: remove this value, and name yours data-%s-0 and so on" $name) }}
{{- end }}
{{- with (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec }}
{{- if ne .podManagementPolicy "Parallel" }}
{{- fail (printf "to make a cluster of this registry, run this, which keeps its images, and upgrade again: kubectl -n %s delete statefulset %s" $.Release.Namespace $name) }}
{{- end }}
{{- end }}
{{- if not .Values.cluster.existingSecret }}
# Upgrades keep this secret. To rotate it, see docs/clusters.md.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "registry.secret" . }}
  labels: {{ include "registry.labels" . }}
data: {{ (lookup "v1" "Secret" .Release.Namespace (include "registry.secret" .)).data | default (dict "cluster.secret" (randAlphaNum 64 | b64enc)) | toJson }}
---
{{- end }}
# Gives each registry a DNS name, which its peers can resolve before it is
# ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-cluster
  labels: {{ include "registry.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "registry.selector" (list . "registry") }}
  ports:
    - {name: cluster, port: 5010, targetPort: cluster}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ include "registry.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "registry.selector" (list . "registry") }}
{{- end }}
