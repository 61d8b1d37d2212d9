{{- define "rookery.objects.statefulset" }}
{{- include "rookery.check" . }}
{{- include "rookery.checkAutoscaling" . }}
{{- $name := include "rookery.name" . }}
{{- $size := include "rookery.size" . | fromJson }}
{{- $selector := dict "matchLabels" (include "rookery.selector" . | fromYaml) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
  {{- with $size.keptFor }}
  annotations: {rookery/replica-count: {{ . | quote }}}
  {{- end }}
spec:
  serviceName: {{ $name }}-nodes
  {{- with $size.replicas }}
  replicas: {{ . }}
  {{- end }}
  ordinals: {start: {{ .Values.ordinalStart }}}
  # After a full stop the pods need each other before any of them is ready. With Parallel, an update does not wait for a pod with
  # a lower ordinal that is down; update-guard.yaml makes it wait.
  podManagementPolicy: Parallel
  minReadySeconds: {{ ternary .Values.minReadySeconds 10 (hasKey .Values "minReadySeconds") | int }}
  {{- with .Values.updateStrategy }}
  updateStrategy: {{- toYaml . | nindent 4 }}
  {{- end }}
  revisionHistoryLimit: {{ ternary .Values.revisionHistoryLimit 10 (hasKey .Values "revisionHistoryLimit") | int }}
  selector:
    matchLabels: {{- include "rookery.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "rookery.selector" . | nindent 8 }}
        {{- with merge (dict) .Values.podLabels .Values.commonLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # The server reloads all other settings without a restart.
        checksum/restart-config: {{ include "rookery.restartSettings" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      # Otherwise a Service whose name begins with "rookery" injects environment variables that the server reads as settings.
      enableServiceLinks: false
      automountServiceAccountToken: {{ not (empty (include "rookery.scalesDown" .)) }}
      {{- with include "rookery.serviceAccount" . }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{- include "rookery.podSecurityContext" (dict "root" . "server" true) | nindent 8 }}
      {{- with include "rookery.podRuntime" . | trim }}{{ nindent 6 . }}{{ end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity: {{- include "rookery.affinity" . | nindent 8 }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints }}
        - {{ merge (deepCopy .) (ternary (dict) (dict "labelSelector" $selector) (hasKey . "labelSelector")) | toJson }}
        {{- else }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.zones }}
          labelSelector:
            matchLabels: {{- include "rookery.selector" . | nindent 14 }}
        {{- end }}
      {{- if or .Values.extraInitContainers (include "rookery.restoresInPod" .) }}
      initContainers:
        {{- with .Values.extraInitContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if include "rookery.restoresInPod" . }}
        - name: restore
          args: {{ include "rookery.restoreArguments" . }}
          {{- include "rookery.backupContainer" . | nindent 10 }}
        {{- end }}
      {{- end }}
      containers:
        - name: rookery
          {{- include "rookery.container" . | nindent 10 }}
          env: {{- include "rookery.env" . | nindent 12 }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            {{- range include "rookery.ports" . | fromYamlArray }}
            - {name: {{ .name }}, containerPort: {{ .port }}{{ with .protocol }}, protocol: {{ . }}{{ end }}}
            {{- end }}
          # A standalone server may have a large message log to replay after a crash.
          {{- $probe := dict "httpGet" (dict "path" "/startupz" "port" "ops") "periodSeconds" 2 "failureThreshold" 300 }}
          startupProbe: {{- include "rookery.merged" (list $probe .Values.startupProbe) | nindent 12 }}
          {{- $probe = dict "httpGet" (dict "path" "/livez" "port" "ops") "timeoutSeconds" 5 "failureThreshold" 6 }}
          livenessProbe: {{- include "rookery.merged" (list $probe .Values.livenessProbe) | nindent 12 }}
          {{- $probe = dict "httpGet" (dict "path" "/readyz" "port" "ops") "timeoutSeconds" 2 "periodSeconds" 2 "failureThreshold" 2 }}
          readinessProbe: {{- include "rookery.merged" (list $probe .Values.readinessProbe) | nindent 12 }}
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts: {{- include "rookery.volumeMounts" . | nindent 12 }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        {{- if not .Values.persistence.enabled }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- include "rookery.volumes" . | nindent 8 }}
        {{- if include "rookery.restoresInPod" . }}
        {{- include "rookery.backupVolume" . | nindent 8 }}
        {{- end }}
  {{- with .Values.persistence }}
  {{- if .enabled }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .whenDeleted }}
    whenScaled: {{ .whenScaled }}
  volumeClaimTemplates:
    # The API server adds `apiVersion` and `kind`. Without them here, Argo CD reports a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- with .labels }}
        labels: {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- with .annotations }}
        annotations: {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: {requests: {storage: {{ .size | quote }}}}
  {{- end }}
  {{- end }}
{{- end }}
{{- include "rookery.objects" (list . "rookery.objects.statefulset") }}
