{{- with .Values.backup }}
{{- if .enabled }}
{{- $name := include "rookery.name" $ }}
{{- $first := printf "%s-%d" $name (int $.Values.ordinalStart) }}
{{- range $file, $schedule := .schedules }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  # Kubernetes appends a timestamp to the job names.
  name: {{ $name | trunc 34 | trimSuffix "-" }}-backup-{{ $file }}
  labels: {{- include "rookery.labels" $ | nindent 4 }}
spec:
  schedule: {{ $schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          # These labels must not match the Service selectors.
          labels: {app.kubernetes.io/name: rookery-backup, app.kubernetes.io/instance: {{ $.Release.Name | quote }}}
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          automountServiceAccountToken: false
          {{- with include "rookery.serviceAccount" $ }}
          serviceAccountName: {{ . | quote }}
          {{- end }}
          {{- with $.Values.image.pullSecrets }}
          imagePullSecrets: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          # The job reads the first pod's volume, which only pods on the same node can mount.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: {statefulset.kubernetes.io/pod-name: {{ $first }}}
          {{- with $.Values.tolerations }}
          tolerations: {{- toYaml . | nindent 12 }}
          {{- end }}
          containers:
            - name: rookery
              image: {{ include "rookery.image" $ | quote }}
              imagePullPolicy: {{ $.Values.image.pullPolicy }}
              args: [backup, create, /backup/{{ $file }}]
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              env: {{- include "rookery.env" $ | nindent 16 }}
              {{- with $.Values.backup.resources }}
              resources: {{- toYaml . | nindent 16 }}
              {{- end }}
              volumeMounts:
                - {name: backup, mountPath: /backup}
                {{- include "rookery.volumeMounts" $ | nindent 16 }}
          volumes:
            - name: backup
              {{- toYaml $.Values.backup.destination | nindent 14 }}
            - {name: data, persistentVolumeClaim: {claimName: data-{{ $first }}}}
            {{- include "rookery.volumes" $ | nindent 12 }}
{{- end }}
{{- end }}
{{- end }}
