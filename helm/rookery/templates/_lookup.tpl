{{/* Whether the object of this "kind" and "name" exists: "true" or empty. Always empty with `helm template`, and so with Argo CD. */}}
{{- define "rookery.exists" -}}
{{- if lookup "v1" .kind .root.Release.Namespace .name -}}
true
{{- end -}}
{{- end -}}

{{/* Whether Helm can see the cluster: "true" or empty. A list is an object even if it has no items. */}}
{{- define "rookery.seesCluster" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" -}}
true
{{- end -}}
{{- end -}}
