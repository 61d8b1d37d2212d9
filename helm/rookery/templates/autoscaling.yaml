{{/* No signal is a latency or a queue: those rise with a slow store, which more pods would slow down further. */}}
{{- define "rookery.objects.autoscaling" }}
{{- $name := include "rookery.name" . }}
{{- $signals := include "rookery.signals" . | fromJsonArray }}
{{- with .Values.autoscaling }}
{{- if .enabled }}
{{- $cpu := .cpuPercent | default 50 | int }}
{{- if eq .kind "keda" }}
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ $name | quote }}
  labels: {{- include "rookery.labels" $ | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ $name | quote }}}
  minReplicaCount: {{ .minReplicas }}
  maxReplicaCount: {{ .maxReplicas }}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior: {{- include "rookery.scalingBehavior" $ | nindent 8 }}
  triggers:
    {{- if has "connections" $signals }}
    - type: prometheus
      metadata:
        serverAddress: {{ required "autoscaling.prometheusUrl: set the Prometheus URL" .prometheusUrl | quote }}
        query: sum(rookery_connections{namespace="{{ $.Release.Namespace }}",pod=~"{{ $name }}-[0-9]+"})
        threshold: {{ include "rookery.connectionTarget" $ | quote }}
        # Otherwise missing metrics count as no connections.
        ignoreNullValues: "false"
    {{- end }}
    {{- if has "cpu" $signals }}
    - type: cpu
      metricType: Utilization
      metadata: {containerName: rookery, value: {{ $cpu | quote }}}
    {{- end }}
{{- else }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name | quote }}
  # On a change to KEDA, Helm creates the ScaledObject before it deletes this.
  annotations: {validations.keda.sh/hpa-ownership: "false"}
  labels: {{- include "rookery.labels" $ | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ $name | quote }}}
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  behavior: {{- include "rookery.scalingBehavior" $ | nindent 4 }}
  metrics:
    {{- if has "connections" $signals }}
    - type: Pods
      pods:
        metric: {name: rookery_connections}
        target: {type: AverageValue, averageValue: {{ include "rookery.connectionTarget" $ | quote }}}
    {{- end }}
    {{- if has "cpu" $signals }}
    - type: ContainerResource
      containerResource:
        name: cpu
        container: rookery
        target: {type: Utilization, averageUtilization: {{ $cpu }}}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "rookery.scalesDown" . }}
---
# The leader reads the number of pods, to tell a pod that was scaled away from one that has failed.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name | quote }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ $name | quote }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name | quote }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "rookery.serviceAccount" . | default "default" | quote }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
{{- end }}
{{- include "rookery.objects" (list . "rookery.objects.autoscaling") }}
