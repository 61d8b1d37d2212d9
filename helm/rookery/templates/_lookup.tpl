{{/* Whether the object of this "kind" and "name" exists: "true" or empty. Always empty with `helm template`, and so with Argo CD. */}}
{{- define "rookery.exists" -}}
{{- if lookup "v1" .kind .root.Release.Namespace .name -}}
true
{{- end -}}
{{- end -}}
