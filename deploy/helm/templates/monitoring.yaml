{{- $name := include "registry.name" . }}
{{- $selected := merge (include "registry.labels" . | fromYaml) .Values.metrics.labels | toJson }}
{{- if include "registry.metrics" . }}
# Metrics have their own Service, because the registry's Service may be exposed
# to other machines.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-metrics
  labels: {{ merge (dict "app.kubernetes.io/component" "metrics") (include "registry.labels" . | fromYaml) | toJson }}
spec:
  selector: {{ include "registry.selector" (list . "registry") }}
  ports:
    - {name: metrics, port: 5001, targetPort: metrics}
{{- end }}
{{- if .Values.metrics.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ $selected }}
spec:
  jobLabel: app.kubernetes.io/name # the alerts expect the job elliptics-registry
  selector:
    matchLabels: {{ include "registry.selector" (list . "metrics") }}
  endpoints:
    - {port: metrics}
{{- end }}
{{- if or .Values.metrics.alerts .Values.metrics.recommendedAlerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ $selected }}
spec:
  groups:
    {{- if .Values.metrics.alerts }}
    {{- (.Files.Get "files/alerts.yml" | fromYaml).groups | toYaml | nindent 4 }}
    {{- end }}
    {{- if .Values.metrics.recommendedAlerts }}
    {{- $probe := printf `namespace="%s", cronjob="%s-probe"` .Release.Namespace $name }}
    {{- $rules := .Files.Get "files/recommended.yml" | replace `cronjob=~".*elliptics-registry-probe"` $probe }}
    {{- if .Values.metrics.serviceMonitor }}{{/* Only then are the target's labels known. */}}
    {{- $absent := printf `absent(up{job="elliptics-registry", namespace="%s", service="%s-metrics"})` .Release.Namespace $name }}
    {{- $rules = replace `absent(up{job="elliptics-registry"})` $absent $rules }}
    {{- end }}
    {{- ($rules | fromYaml).groups | toYaml | nindent 4 }}
    {{- end }}
    - name: elliptics-registry-jobs
      rules:
        - alert: RegistryJobFailed # needs kube-state-metrics
          expr: kube_job_failed{condition="true", namespace="{{ .Release.Namespace }}", job_name=~"{{ $name }}-(backup|drill|fsck|scrub)-.*"} == 1
          labels: {severity: warning}
          annotations:
            summary: {{ `"The job {{ $labels.job_name }} has failed."` }}
            description: Read its log with "kubectl logs", fix the cause, and delete the job.
{{- end }}
{{- if .Values.metrics.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels: {{ merge (dict "grafana_dashboard" "1") (include "registry.labels" . | fromYaml) | toJson }}
data:
  elliptics-registry.json: |
    {{- .Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
