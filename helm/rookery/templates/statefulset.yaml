{{- include "rookery.check" . }}
{{- $name := include "rookery.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  {{- if not .Values.autoscaling.enabled }}
  replicas: {{ .Values.replicaCount }}
  {{- end }}
  ordinals: {start: {{ .Values.ordinalStart }}}
  # After a full stop the pods need each other before any of them is ready. With Parallel, an update does not wait for a pod with
  # a lower ordinal that is down; update-guard.yaml makes it wait.
  podManagementPolicy: Parallel
  minReadySeconds: 10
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
      automountServiceAccountToken: false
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
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
        # Lets the server listen on port 443.
        sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "443"}]
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity: {{- include "rookery.affinity" . | nindent 8 }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.zones }}
          labelSelector:
            matchLabels: {{- include "rookery.selector" . | nindent 14 }}
      {{- with .Values.extraInitContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: rookery
          image: {{ include "rookery.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env: {{- include "rookery.env" . | nindent 12 }}
          ports:
            {{- range include "rookery.ports" . | fromYamlArray }}
            - {name: {{ .name }}, containerPort: {{ .port }}{{ with .protocol }}, protocol: {{ . }}{{ end }}}
            {{- end }}
          # A standalone server may have a large message log to replay after a crash.
          startupProbe:
            httpGet: {path: /startupz, port: ops}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: ops}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: ops}
            timeoutSeconds: 2
            periodSeconds: 2
            failureThreshold: 2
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
  {{- with .Values.persistence }}
  {{- if .enabled }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .whenDeleted }}
    whenScaled: {{ .whenScaled }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: {requests: {storage: {{ .size | quote }}}}
  {{- end }}
  {{- end }}
