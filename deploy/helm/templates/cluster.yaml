{{- if .Values.cluster.replicas }}
{{- $name := include "registry.name" . }}
{{- if not .Values.cluster.existingSecret }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (include "registry.secret" .) }}
{{- if not $installed.data }}{{ include "registry.checkGeneration" (list . "cluster") }}{{ end }}
# Upgrades and rollbacks keep this secret. To rotate it, see docs/guide/09-cluster.md.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "registry.secret" . }}
  labels: {{ include "registry.labels" . }}
  annotations: {{ include "registry.secretAnnotations" (list . $installed) }}
data: {{ $installed.data | default (dict "cluster.secret" (randAlphaNum 64 | b64enc)) | toJson }}
---
{{- end }}
{{- range $i := until (int .Values.cluster.replicas) }}
# Gives one registry an address that survives restarts. DNS caches would keep
# the old address of the pod for 30 seconds. The pod resolves its own name
# through /etc/hosts.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $i }}
  labels: {{ include "registry.labels" $ }}
spec:
  publishNotReadyAddresses: true
  selector: {{ set (include "registry.selector" (list $ "registry") | fromYaml) "statefulset.kubernetes.io/pod-name" (printf "%s-%d" $name $i) | toJson }}
  ports:
    - {name: cluster, port: 5010, targetPort: cluster}
---
{{- end }}
# Provides the names NAME-0.NAME-cluster, which earlier charts have used, and
# which a configSecret may list.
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
