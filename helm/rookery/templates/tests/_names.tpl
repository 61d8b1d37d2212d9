{{/* The labels that select the pods of `helm test`. They must not match any Service selector. */}}
{{- define "rookery.testSelector" -}}
app.kubernetes.io/name: rookery-test
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The labels and annotations of the pods of `helm test`. They stay until the next test: Helm 3 would delete them before it reads their logs. */}}
{{- define "rookery.testMetadata" -}}
labels:
  {{- include "rookery.testSelector" .root | nindent 2 }}
  {{- with .root.Values.commonLabels }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
annotations:
  helm.sh/hook: test
  helm.sh/hook-weight: {{ .weight | quote }}
  helm.sh/hook-delete-policy: before-hook-creation
{{- end -}}
