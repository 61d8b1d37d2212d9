{{- define "rookery.objects.serviceaccount" }}
{{- if (.Values.serviceAccount).create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "rookery.serviceAccount" . | quote }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
# The StatefulSet asks for a token where it needs one. A workload identity comes with a token of its own.
automountServiceAccountToken: false
{{- end }}
{{- end }}
{{- include "rookery.objects" (list . "rookery.objects.serviceaccount") }}
