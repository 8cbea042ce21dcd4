{{- $v := .Values }}
{{- with ($v.maintenance).command }}
{{- $name := include "registry.name" $ }}
{{- $args := . }}
{{- if kindIs "string" . }}
{{- $args = splitList " " . | compact }}
{{- end }}
{{- $job := dict "root" $ "name" "command" "args" (toStrings $args) "backup" $v.backup.enabled }}
{{- if and $v.cluster.replicas (eq (first $job.args) "import") }}
{{- /* A stopped cluster has no quorum, so import fills an empty volume as a single server. */}}
{{- $_ := set $job "env" (list (dict "name" "REGISTRY_STORAGE_ELLIPTICS_CLUSTER" "value" "null") (dict "name" "REGISTRY_STORAGE_ELLIPTICS_SECRET" "value" "null")) }}
{{- end }}
{{- if not $v.nodes }}
{{- $index := int ($v.maintenance).pod }}
{{- $claim := include "registry.dataClaim" (list $ $index) }}
{{- $_ := set $job "data" (dict "persistentVolumeClaim" (dict "claimName" $claim)) }}
{{- /* All machines have the same operating system, so the job waits until the registry's pod is gone, and vice versa. */}}
{{- $pod := dict "matchLabels" (dict "statefulset.kubernetes.io/pod-name" (printf "%s-%d" $name $index)) }}
{{- $term := dict "topologyKey" "kubernetes.io/os" "labelSelector" $pod }}
{{- $_ := set $job "affinity" (dict "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term))) }}
{{- if not (or ($v.persistence).existingClaim (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim)) }}
# An import needs the claim before the StatefulSet has created it.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels: {{ include "registry.selector" (list $ "registry") }}
  annotations: {helm.sh/resource-policy: keep, argocd.argoproj.io/sync-options: Prune=false}
spec:
  {{- include "registry.claim" (include "registry.persistence" $ | fromJson) | nindent 2 }}
---
{{- end }}
{{- end }}
# This job is a hook, so that Helm reports its failure, and a rollback does not repeat it.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-command
  labels: {{ include "registry.podLabels" (list $ "maintenance") }}
  annotations: {helm.sh/hook: "post-install,post-upgrade", helm.sh/hook-output-log-policy: hook-failed}
spec:
  {{- include "registry.job" $job | nindent 2 }}
{{- end }}
