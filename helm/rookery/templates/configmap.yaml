apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rookery.name" . | quote }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
data:
  rookery.toml: |
    {{- include "rookery.toml" . | nindent 4 }}
