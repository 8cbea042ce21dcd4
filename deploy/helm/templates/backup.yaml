{{- if .Values.backup.enabled }}
{{- $name := include "registry.name" . }}
{{- $claim := .Values.backup.existingClaim | default (printf "%s-backup" $name) }}
{{- if not .Values.backup.existingClaim }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels: {{ include "registry.labels" . }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.storageClassName }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests: {storage: {{ .Values.backup.size }}}
---
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{ include "registry.labels" . }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      template:
        metadata:
          labels: {{ include "registry.selector" (list . "maintenance") }}
        spec:
          {{- include "registry.pod" . | nindent 10 }}
          restartPolicy: Never
          {{- if not .Values.nodes }}
          {{- $machine := include "registry.machine" (list . "registry") | fromYaml }}
          {{- if .Values.cluster.replicas }}
          {{- $_ := set $machine.labelSelector.matchLabels "statefulset.kubernetes.io/pod-name" (printf "%s-0" $name) }}
          {{- end }}
          affinity: # run on the registry's machine, to read its volume
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - {{ toJson $machine }}
          {{- end }}
          containers:
            - name: backup
              {{- include "registry.container" . | nindent 14 }}
              args: [export, /var/backups/elliptics-registry, --snapshot, --keep, {{ .Values.backup.keep | quote }}, --verify, --config, /etc/elliptics-registry/config.yml]
              {{- with .Values.envFrom }}
              envFrom: {{ toJson . }}
              {{- end }}
              volumeMounts:
                {{- include "registry.mounts" . | nindent 16 }}
                - {name: backup, mountPath: /var/backups/elliptics-registry}
                {{- if not .Values.nodes }}
                - {name: data, mountPath: /var/lib/elliptics-registry}
                {{- end }}
          volumes:
            {{- include "registry.volumes" . | nindent 12 }}
            - name: backup
              persistentVolumeClaim: {claimName: {{ $claim }}}
            {{- if not .Values.nodes }}
            - name: data
              persistentVolumeClaim: {claimName: {{ .Values.persistence.existingClaim | default (printf "data-%s-0" $name) }}}
            {{- end }}
{{- end }}
