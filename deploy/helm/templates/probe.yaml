{{- if (.Values.probe).enabled }}
{{- $probe := .Values.probe }}
{{- $url := required "probe needs url, such as https://registry.example.com" .Values.url }}
{{- $args := list "probe" $url ($probe.repository | default "monitoring/probe") "--token-file" "/etc/probe/token" }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "registry.name" . }}-probe
  labels: {{ include "registry.labels" . }}
spec:
  schedule: {{ $probe.schedule | default "*/5 * * * *" | quote }}
  {{- if (.Values.maintenance).command }}
  suspend: true
  {{- end }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: 240 # a pod that cannot start must not block the next probe
      template:
        metadata:
          labels: {{ include "registry.podLabels" (list . "probe") }}
        spec:
          {{- /* The probe is an ordinary client, so it does not get the cloud role for the bucket. */}}
          {{- omit (include "registry.pod" (list . false) | fromYaml) "serviceAccountName" | toYaml | nindent 10 }}
          restartPolicy: Never
          affinity: {{ pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
          containers:
            - name: probe
              {{- omit (include "registry.container" . | fromYaml) "resources" | toYaml | nindent 14 }}
              resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 128Mi}}
              args: {{ concat $args ($probe.flags | default list) | toJson }}
              volumeMounts:
                - {name: token, mountPath: /etc/probe, readOnly: true}
          volumes:
            - name: token
              secret: {secretName: {{ required "probe.existingSecret: name a Secret whose key token holds a token of robot:probe" $probe.existingSecret }}}
{{- end }}
