{{- if (.Values.scanner).enabled }}
{{- $scanner := .Values.scanner }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "registry.name" . }}-scanner
  labels: {{ include "registry.labels" . }}
spec:
  replicas: 1 # a second scanner would scan the same images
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
          image: {{ required "scanner.image: name an image that has elliptics-registry and the scanner in its PATH" $scanner.image | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [elliptics-registry]
          args: [scan, {{ required "scanner needs url, such as https://registry.example.com" .Values.url | quote }}, --with, {{ $scanner.with }}, --every, 10s, --token-file, /etc/scanner/token]
          env: {{ concat (list (dict "name" "HOME" "value" "/tmp")) ($scanner.env | default list) | toJson }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: {{ toJson $scanner.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: token, mountPath: /etc/scanner, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: token
          secret: {secretName: {{ required "scanner.existingSecret: name a Secret whose key token holds a token of robot:scanner" $scanner.existingSecret }}}
        - {name: tmp, emptyDir: {}} # the scanner's database, and one image at a time
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
