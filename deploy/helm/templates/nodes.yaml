{{- if .Values.nodes }}
{{- $name := include "registry.name" . }}
# Gives each node a DNS name. It does not balance load.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-node
  labels: {{ include "registry.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "registry.selector" (list . "node") }}
  ports:
    - {name: elliptics, port: 1025, targetPort: elliptics}
---
# Any client that can reach a node can read and modify all data.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-node
  labels: {{ include "registry.labels" . }}
spec:
  podSelector:
    matchLabels: {{ include "registry.selector" (list . "node") }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{ include "registry.selector" (list . "registry") }}
        - podSelector:
            matchLabels: {{ include "registry.selector" (list . "maintenance") }}
      ports:
        - {port: elliptics}
{{- range $component := list "node" "registry" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-{{ $component }}
  labels: {{ include "registry.labels" $ }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "registry.selector" (list $ $component) }}
{{- end }}
---
# The first node holds group 1, and so on.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-node
  labels: {{ include "registry.labels" . }}
spec:
  serviceName: {{ $name }}-node
  replicas: {{ .Values.nodes }}
  ordinals: {start: 1}
  podManagementPolicy: Parallel # start all nodes even if one of them fails
  minReadySeconds: 30 # time for the registries to reconnect before the next node restarts
  selector:
    matchLabels: {{ include "registry.selector" (list . "node") }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        {{- include "registry.claim" (include "registry.persistence" . | fromJson) | nindent 8 }}
  template:
    metadata:
      labels: {{ include "registry.podLabels" (list . "node") }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "registry.pod" (list . true) | nindent 6 }}
      {{- include "registry.spread" (list . "node") | nindent 6 }}
      {{- $apart := include "registry.machine" (list . "node") | fromYaml }}
      {{- include "registry.affinity" (list . (dict "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $apart)))) | nindent 6 }}
      containers:
        - name: node
          {{- include "registry.container" . | nindent 10 }}
          args: [node, --group, $(GROUP), --data, /var/lib/elliptics-registry, --listen, "0.0.0.0:1025", --allow-remote, --remember, /var/lib/elliptics-registry-known/node]
          env:
            - name: GROUP
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
          ports:
            - {name: elliptics, containerPort: 1025}
          readinessProbe:
            tcpSocket: {port: elliptics}
          volumeMounts:
            - {name: data, mountPath: /var/lib/elliptics-registry}
            - {name: known, mountPath: /var/lib/elliptics-registry-known}
      volumes:
        - {name: known, emptyDir: {}} # survives a reboot, so that a missing local volume is detected
{{- end }}
