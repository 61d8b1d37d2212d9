{{/* The release's StatefulSet as JSON. Always an empty object with `helm template`. */}}
{{- define "rookery.installedStatefulSet" -}}
{{- if .Release.IsUpgrade -}}
{{- lookup "apps/v1" "StatefulSet" .Release.Namespace (include "rookery.name" .) | default dict | toJson -}}
{{- else -}}
{}
{{- end -}}
{{- end -}}
