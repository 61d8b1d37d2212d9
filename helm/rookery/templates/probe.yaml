{{- define "rookery.objects.probe" }}
{{- $probe := .Values.probe | default dict }}
{{- if $probe.enabled }}
{{- if not $probe.accountsSecret }}
{{- fail "probe.accountsSecret: the probe needs a Secret with two accounts" }}
{{- end }}
{{- if and $probe.caKey (not (include "rookery.tlsSecret" .)) }}
{{- fail "probe.caKey: there is no TLS Secret; set tls.existingSecret or tls.issuerRef" }}
{{- end }}
{{- $name := printf "%s-probe" (include "rookery.name" .) }}
{{- $selector := dict "app.kubernetes.io/name" "rookery-probe" "app.kubernetes.io/instance" .Release.Name }}
{{- $args := list "check" "probe" "--listen=0.0.0.0:9280" "--accounts=/etc/rookery/accounts/accounts" }}
{{- if $probe.caKey }}
{{- $args = append $args "--ca=/etc/rookery/tls/ca.crt" }}
{{- end }}
{{- if not .Values.listeners.c2s }}
{{- $args = append $args "--direct-tls" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  replicas: 1
  # Two probes with the same accounts would end each other's sessions.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (dict) $selector (.Values.commonLabels | default dict) | toYaml | nindent 8 }}
    spec:
      {{- include "rookery.jobPod" . | replace "restartPolicy: Never" "restartPolicy: Always" | nindent 6 }}
      containers:
        - name: probe
          args: {{- concat $args (compact (list $probe.server)) ($probe.args | default list) | toYaml | nindent 12 }}
          {{- include "rookery.container" . | nindent 10 }}
          ports: [{name: metrics, containerPort: 9280}]
          livenessProbe: {httpGet: {path: /metrics, port: metrics}}
          readinessProbe: {httpGet: {path: /metrics, port: metrics}}
          resources:
            requests: {cpu: 20m, memory: 64Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: accounts, mountPath: /etc/rookery/accounts, readOnly: true}
            {{- if $probe.caKey }}
            - {name: tls, mountPath: /etc/rookery/tls, readOnly: true}
            {{- end }}
      volumes:
        - {name: accounts, secret: {secretName: {{ $probe.accountsSecret | quote }}}}
        {{- if $probe.caKey }}
        # Do not mount the private key, which is in the same Secret.
        - name: tls
          secret:
            secretName: {{ include "rookery.tlsSecret" . | quote }}
            items: [{key: {{ $probe.caKey | quote }}, path: ca.crt}]
        {{- end }}
{{- with .Values.metrics.podMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "rookery.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .interval }}
      # The metrics belong to the servers' job. The series `up` keeps its own, because the probe is no node.
      metricRelabelings:
        - action: replace
          targetLabel: job
          replacement: {{ printf "%s/%s" $.Release.Namespace (include "rookery.name" $) | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- include "rookery.objects" (list . "rookery.objects.probe") }}
