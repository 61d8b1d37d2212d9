{{/* The name of the update guard; empty if there is none. It is cluster-scoped, so it includes the namespace. */}}
{{- define "rookery.updateGuard" -}}
{{- if and (include "rookery.isCluster" .) (dig "enabled" true (.Values.updateGuard | default dict)) -}}
{{ include "rookery.name" . }}.{{ .Release.Namespace }}.update-guard
{{- end -}}
{{- end -}}

{{/* Matches requests to delete a pod of this release. */}}
{{- define "rookery.podDeletions" -}}
namespaceSelector:
  matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
objectSelector:
  matchLabels: {{- include "rookery.selector" . | nindent 4 }}
resourceRules:
  - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods]}
{{- end -}}

{{/* Refers to the StatefulSet as the parameter of a policy. */}}
{{- define "rookery.guardParameter" -}}
name: {{ include "rookery.name" . | quote }}
namespace: {{ .Release.Namespace | quote }}
parameterNotFoundAction: Allow
{{- end -}}
