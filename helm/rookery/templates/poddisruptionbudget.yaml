{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "rookery.name" . | quote }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # A pod that is broken does not keep its node from being drained.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "rookery.selector" . | nindent 6 }}
{{- end }}
