{{/*
The annotations of a generated Secret: (list . $installed), where $installed is the result of lookup.

Operators edit these Secrets, and a rollback would restore the content of an earlier revision. They
are therefore hooks, which a rollback does not apply. A Secret that exists gets the event that this
operation does not trigger, because Helm would delete the Secret before creating it again.

A Secret remains an ordinary object in these cases:

  - It is new, and secretHooks is not set, because "helm install --no-hooks" must create it.
  - The chart cannot look it up. Argo CD would run the hook at every sync.
  - An earlier chart has created it without the policy "keep". Helm would delete it as it leaves the
    release, so this upgrade adds the policy, and the next one makes it a hook.
  - An earlier revision has it as an ordinary object, and this Helm may be too old to roll back to
    that revision once the Secret has left the release.
*/}}
{{- define "registry.secretAnnotations" -}}
{{- $root := index . 0 -}}
{{- $installed := index . 1 -}}
{{- $annotations := dict "helm.sh/resource-policy" "keep" -}}
{{- $live := ($installed.metadata).annotations | default dict -}}
{{- $recentHelm := semverCompare "^3.22.0-0 || >=4.2.0-0" $root.Capabilities.HelmVersion.Version -}}
{{- $canLeave := and $recentHelm (eq (get $live "helm.sh/resource-policy") "keep") -}}
{{- if and $installed.data (or $canLeave (hasKey $live "helm.sh/hook")) -}}
{{- $_ := set $annotations "helm.sh/hook" ($root.Release.IsUpgrade | ternary "pre-install" "pre-upgrade") -}}
{{- else if or $installed (not $root.Values.secretHooks) -}}
{{- else if include "registry.seesSecrets" $root -}}
{{- $_ := set $annotations "helm.sh/hook" "pre-install,pre-upgrade" -}}
{{- end -}}
{{- toJson $annotations -}}
{{- end -}}

{{/*
Not empty if a Secret that lookup does not find is really missing. A new namespace may have no
ConfigMap yet, but only a connected Helm gets a list.
*/}}
{{- define "registry.seesSecrets" -}}
{{- if or (include "registry.connected" .) (lookup "v1" "ConfigMap" .Release.Namespace "") -}}true{{- end -}}
{{- end -}}

{{/* Fails if a generated Secret could replace an installed one: (list . "auth"), with the section of its existingSecret. */}}
{{- define "registry.checkGeneration" -}}
{{- $root := index . 0 -}}
{{- if not (or $root.Values.generateSecrets (include "registry.seesSecrets" $root)) -}}
{{- fail (printf "without access to Kubernetes, each rendering would replace the installed secret: set %s.existingSecret to its name, or for a preview, add --set generateSecrets=true" (index . 1)) -}}
{{- end -}}
{{- end -}}

{{/* One line for each generated Secret that is still an ordinary object. */}}
{{- define "registry.secretWarnings" -}}
{{- $v := .Values -}}
{{- $names := list -}}
{{- if and (include "registry.users" .) (not $v.auth.existingSecret) -}}
{{- $names = append $names (include "registry.users" .) -}}
{{- end -}}
{{- if and $v.cluster.replicas (not $v.cluster.existingSecret) -}}
{{- $names = append $names (include "registry.secret" .) -}}
{{- end -}}
{{- range $names -}}
{{- $installed := lookup "v1" "Secret" $.Release.Namespace . -}}
{{- if and $installed (not (include "registry.secretAnnotations" (list $ $installed) | contains "helm.sh/hook")) }}
WARNING: A rollback to this revision would restore the present content of the Secret {{ . }}. Before you edit the Secret, upgrade once more, with Helm 3.22, 4.2, or later.
{{- else if and (not $installed) (not $.Values.secretHooks) (include "registry.connected" $) }}
NOTE: A rollback to this revision restores the initial content of the Secret {{ . }}. To prevent that, install with secretHooks=true.
{{- end -}}
{{- end -}}
{{- end -}}
