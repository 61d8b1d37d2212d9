# Gives each pod a DNS name even while it is not ready: the pods must reach each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rookery.name" . }}-nodes
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "rookery.selector" . | nindent 4 }}
  {{- if include "rookery.isCluster" . }}
  ports: [{name: cluster, port: 7280, targetPort: cluster}]
  {{- end }}
---
# Metrics and administration.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rookery.name" . }}-ops
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  type: ClusterIP
  selector: {{- include "rookery.selector" . | nindent 4 }}
  ports: [{name: ops, port: 9091, targetPort: ops}]
{{- if .Values.listeners.component }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rookery.name" . }}-component
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  type: ClusterIP
  selector: {{- include "rookery.selector" . | nindent 4 }}
  ports: [{name: component, port: 5347, targetPort: component}]
{{- end }}
