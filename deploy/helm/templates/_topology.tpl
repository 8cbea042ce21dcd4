{{/*
Not empty if Helm can read the installed objects, which "helm template" and Argo CD cannot.
Kubernetes puts this ConfigMap in every namespace. If Helm is about to create the namespace, it may
also read another one.
*/}}
{{- define "registry.connected" -}}
{{- if or (lookup "v1" "ConfigMap" .Release.Namespace "kube-root-ca.crt") (lookup "v1" "ConfigMap" "default" "kube-root-ca.crt") -}}true{{- end -}}
{{- end -}}

{{/*
Not empty if the registries' StatefulSet has the policy Parallel and the serviceName of a cluster.
Kubernetes then replaces a pod that cannot start, and a single server can become a cluster. Both
fields are immutable, and earlier charts gave a single server other values. It keeps those unless
it is known to be new, or parallelPods is set.
*/}}
{{- define "registry.parallel" -}}
{{- $installed := (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "registry.name" .)).spec -}}
{{- if or .Values.parallelPods .Values.cluster.replicas (not (include "registry.persistence" . | fromJson).enabled) -}}true
{{- else if $installed -}}{{ if eq ($installed.podManagementPolicy | default "") "Parallel" }}true{{ end }}
{{- else -}}{{ include "registry.connected" . }}
{{- end -}}
{{- end -}}

{{/* A name for the settings that a rollback cannot change: the number of replicas, and their volumes. */}}
{{- define "registry.topology" -}}
{{- $v := .Values -}}
{{- $p := include "registry.persistence" . | fromJson -}}
{{- $volumes := and $p.enabled (not $p.existingClaim) | ternary (list (include "registry.bytes" $p.size) ($p.storageClassName | default "")) (list $p.enabled) -}}
{{- if $v.nodes -}}nodes-{{ $v.nodes }}
{{- else if $v.cluster.replicas -}}cluster-of-{{ $v.cluster.replicas }}
{{- else -}}single-server
{{- end -}}
-{{ list $volumes (and (not $v.nodes) (include "registry.parallel" .)) | toJson | sha256sum | trunc 8 }}
{{- end -}}

{{/* Not empty if an installed pod is ready: (list . $name). */}}
{{- define "registry.isReady" -}}
{{- range ((lookup "v1" "Pod" (index . 0).Release.Namespace (index . 1)).status).conditions -}}
{{- if and (eq .type "Ready") (eq .status "True") -}}true{{- end -}}
{{- end -}}
{{- end -}}
