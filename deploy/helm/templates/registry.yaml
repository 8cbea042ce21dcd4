{{- $name := include "registry.name" . -}}
{{- $scheme := ternary "HTTPS" "HTTP" (not (empty .Values.tls.existingSecret)) -}}
{{- $runs := empty (.Values.maintenance).command -}}
{{- $persistence := include "registry.persistence" . | fromJson -}}
{{- $hasVolume := and $persistence.enabled (not .Values.nodes) -}}
{{- if not .Values.configSecret -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{ include "registry.labels" . }}
data:
  config.yml: |
    {{- include "registry.config" . | nindent 4 }}
---
{{- end }}
{{- if and .Values.envFrom (include "registry.openVariable" . | fromJsonArray) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-open
  labels: {{ include "registry.labels" . }}
data: {REGISTRY_AUTH: none}
---
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "registry.labels" . }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- $selector := include "registry.selector" (list . "registry") | fromYaml }}
  {{- with .Values.service.onlyPod }}
  {{- $_ := set $selector "statefulset.kubernetes.io/pod-name" . }}
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{ toJson $selector }}
  ports:
    - name: registry
      port: {{ .Values.service.port }}
      targetPort: registry
      {{- if .Values.tls.existingSecret }}
      appProtocol: https
      {{- end }}
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
---
apiVersion: apps/v1
kind: {{ ternary "Deployment" "StatefulSet" (gt (int .Values.nodes) 0) }}
metadata:
  name: {{ $name }}
  labels: {{ include "registry.labels" . }}
spec:
  {{- if .Values.nodes }}
  replicas: {{ ternary .Values.replicas 0 $runs }}
  {{- else if .Values.cluster.replicas }}
  serviceName: {{ $name }}-cluster
  replicas: {{ ternary .Values.cluster.replicas 0 $runs }}
  podManagementPolicy: Parallel # no pod becomes ready until its peers have started
  minReadySeconds: 10 # time to become a voter before the next pod restarts
  {{- else }}
  replicas: {{ ternary 1 0 $runs }} # do not increase: each replica would have separate images
  {{- if include "registry.parallel" . }}
  serviceName: {{ $name }}-cluster
  podManagementPolicy: Parallel
  {{- else }}
  serviceName: {{ $name }}
  {{- end }}
  {{- end }}
  {{- if and $hasVolume (not $persistence.existingClaim) }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        {{- include "registry.claim" $persistence | nindent 8 }}
  {{- end }}
  selector:
    matchLabels: {{ include "registry.selector" (list . "registry") }}
  template:
    metadata:
      labels: {{ include "registry.podLabels" (list . "registry") }}
      {{- $annotations := dict }}
      {{- if not .Values.configSecret }}
      {{- $_ := set $annotations "checksum/config" (include "registry.checksum" .) }}
      {{- end }}
      annotations: {{ merge $annotations .Values.podAnnotations | toJson }}
    spec:
      {{- include "registry.pod" (list . $hasVolume) | nindent 6 }}
      {{- include "registry.spread" (list . "registry") | nindent 6 }}
      {{- $apart := dict }}
      {{- if .Values.nodes }}
      {{- $term := dict "weight" 100 "podAffinityTerm" (include "registry.machine" (list . "registry") | fromYaml) }}
      {{- $apart = dict "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $term)) }}
      {{- else if .Values.cluster.replicas }}
      {{- $apart = dict "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list (include "registry.machine" (list . "registry") | fromYaml))) }}
      {{- end }}
      {{- with include "registry.affinity" (list . $apart) }}
      {{- . | nindent 6 }}
      {{- end }}
      containers:
        - name: registry
          {{- include "registry.container" . | nindent 10 }}
          args: [serve, --config, /etc/elliptics-registry/config.yml{{ if $hasVolume }}, --remember, /var/lib/elliptics-registry-known/registry{{ end }}]
          {{- include "registry.env" . | nindent 10 }}
          ports:
            - {name: registry, containerPort: 5000}
            {{- if .Values.cluster.replicas }}
            - {name: cluster, containerPort: 5010}
            {{- end }}
            {{- if include "registry.metrics" . }}
            - {name: metrics, containerPort: 5001}
            {{- end }}
          {{- if or .Values.nodes .Values.cluster.replicas }}
          lifecycle:
            preStop: {sleep: {seconds: 5}} # wait until the Service stops sending requests to this pod
          {{- end }}
          {{- if and (include "registry.requiresClientCertificates" .) (not .Values.nodes) }}
          # The kubelet has no client certificate. "health" finds a local port in the data directory.
          startupProbe:
            tcpSocket: {port: registry}
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            tcpSocket: {port: registry}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            exec:
              command: [elliptics-registry, health, --quorum, --config, /etc/elliptics-registry/config.yml]
            periodSeconds: 5
            timeoutSeconds: 15
          {{- else }}
          startupProbe:
            httpGet: {path: /startupz, port: registry, scheme: {{ $scheme }}}
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: registry, scheme: {{ $scheme }}}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: "/readyz?quorum", port: registry, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 10
          {{- end }}
          volumeMounts:
            {{- include "registry.mounts" . | nindent 12 }}
            {{- if not .Values.nodes }}
            - {name: data, mountPath: /var/lib/elliptics-registry}
            {{- end }}
            {{- if $hasVolume }}
            - {name: known, mountPath: /var/lib/elliptics-registry-known}
            {{- end }}
      volumes:
        {{- include "registry.volumes" (list . (include "registry.files" .)) | nindent 8 }}
        {{- if $hasVolume }}
        - {name: known, emptyDir: {}} # survives a reboot, so that a missing local volume is detected
        {{- else if not .Values.nodes }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- with $persistence.existingClaim }}
        - name: data
          persistentVolumeClaim: {claimName: {{ . }}}
        {{- end }}
