{{- define "rookery.objects.configmap" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rookery.name" . | quote }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
data:
  rookery.toml: |
    {{- include "rookery.toml" . | nindent 4 }}
  {{- if and (include "rookery.isCluster" .) (not .Values.autoscaling.enabled) }}
  # While exactly this many pods serve, the leader removes the members that are down.
  cluster-size: {{ (include "rookery.size" . | fromJson).replicas | quote }}
  {{- else if include "rookery.scalesDown" . }}
  cluster-size: /apis/apps/v1/namespaces/{{ .Release.Namespace }}/statefulsets/{{ include "rookery.name" . }}/scale
  {{- end }}
{{- end }}
{{- include "rookery.objects" (list . "rookery.objects.configmap") }}
