{{- if (.Values.scanner).enabled }}
{{- $scanner := .Values.scanner }}
{{- $jobs := $scanner.jobs | default 1 | int }}
{{- $args := "" }}
{{- $resources := $scanner.resources }}
{{- /* An image of an earlier release does not know --jobs. */}}
{{- if gt $jobs 1 }}
{{- $args = printf ", --jobs, %q" (toString $jobs) }}
{{- $resources = deepCopy ($resources | default dict) }}
{{- /* Requests that differ from those in values.yaml are the user's, and so is a lower limit. */}}
{{- $requests := $resources.requests | default dict }}
{{- $limits := $resources.limits | default dict }}
{{- if and (eq (toString $requests.cpu) "100m") (not $limits.cpu) }}
{{- $_ := set $requests "cpu" (toString $jobs) }}
{{- end }}
{{- if and (eq (toString $requests.memory) "512Mi") (eq (toString $limits.memory) "4Gi") }}
{{- $_ := set $requests "memory" (printf "%dMi" (min 4096 (mul $jobs 512))) }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "registry.name" . }}-scanner
  labels: {{ include "registry.labels" . }}
spec:
  replicas: 1 # jobs share a database and never repeat a scan, unlike pods
  strategy: {type: Recreate}
  selector:
    matchLabels: {{ include "registry.selector" (list . "scanner") }}
  template:
    metadata:
      labels: {{ include "registry.podLabels" (list . "scanner") }}
    spec:
      {{- /* The scanner parses untrusted images, so it does not get the cloud role for the bucket. */}}
      {{- omit (include "registry.pod" (list . false) | fromYaml) "serviceAccountName" | toYaml | nindent 6 }}
      affinity: {{ pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
      containers:
        - name: scanner
          image: {{ $scanner.image | default (printf "%s-%s" (include "registry.image" . | splitList "@" | first) $scanner.with) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [elliptics-registry]
          args: [scan, {{ required "scanner needs url, such as https://registry.example.com" .Values.url | quote }}, --with, {{ $scanner.with }}, --every, 10s, --token-file, /etc/scanner/token{{ $args }}]
          env: {{ concat (list (dict "name" "HOME" "value" "/tmp")) ($scanner.env | default list) | toJson }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: {{ toJson $resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: token, mountPath: /etc/scanner, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            - {name: tmp, mountPath: /var/cache/elliptics-registry-scan} # TMPDIR of the image
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: token
          secret: {secretName: {{ required "scanner.existingSecret: name a Secret whose key token holds a token of robot:scanner" $scanner.existingSecret }}}
        - {name: tmp, emptyDir: {}} # the scanner's database, and one image for each job
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
