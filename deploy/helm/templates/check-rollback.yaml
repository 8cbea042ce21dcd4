{{- /*
A rollback replays stored objects, so no guard runs. It could remove the majority of a cluster,
stop the registry with an old maintenance.command, or fail halfway at an immutable field.

Each revision therefore stores a file that is named after its topology, and has a hook that reads
the file with that name. Before a rollback, Helm runs the hook of the old revision while the files
of the new one are installed. The file is a minimal configuration, because the image has no shell.
*/ -}}
{{- if include "registry.connected" . }}
{{- $name := include "registry.name" . }}
{{- $states := list (include "registry.topology" .) }}
{{- if (.Values.maintenance).command }}
{{- $states = prepend $states "stopped-for-maintenance" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-topology
  labels: {{ include "registry.labels" . }}
data:
  {{- range $states }}
  {{ . }}: "{version: 0.1, storage: {elliptics: {embedded: /nonexistent}}}"
  {{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-keep-topology
  labels: {{ include "registry.labels" . }}
  annotations: {helm.sh/hook: pre-rollback, helm.sh/hook-output-log-policy: hook-failed}
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 60
  template:
    metadata:
      labels: {{ include "registry.podLabels" (list . "maintenance") }}
    spec:
      {{- /* The newer revision may have deleted the service account. */}}
      {{- omit (include "registry.pod" (list . false) | fromYaml) "serviceAccountName" | toYaml | nindent 6 }}
      restartPolicy: Never
      affinity: {{ pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
      containers:
        - name: keep-topology
          {{- include "registry.container" . | nindent 10 }}
          args: [check-config, /installed-topology/{{ first $states }}]
          volumeMounts: [{name: topology, mountPath: /installed-topology}]
      volumes: [{name: topology, configMap: {name: {{ $name }}-topology, optional: true}}]
{{- end }}
