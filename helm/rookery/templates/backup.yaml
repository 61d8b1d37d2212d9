{{- define "rookery.objects.backup" }}
{{- $backup := include "rookery.backup" . | fromJson }}
{{- if $backup.enabled }}
{{- $name := include "rookery.name" . }}
{{- range $series, $schedule := $backup.schedules }}
{{- $arguments := list "backup" "create" "--series" $series "--keep" (get $backup.keep $series | default 7 | int | toString) }}
{{- if $backup.uploads }}
{{- $arguments = append $arguments "--uploads" }}
{{- else if $backup.noUploads }}
{{- $arguments = append $arguments "--no-uploads" }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  # Kubernetes appends a timestamp to the job names.
  name: {{ $name | trunc 34 | trimSuffix "-" }}-backup-{{ $series }}
  labels: {{- include "rookery.labels" $ | nindent 4 }}
spec:
  schedule: {{ $schedule | quote }}
  {{- with $backup.timeZone }}
  timeZone: {{ . | quote }}
  {{- end }}
  {{- if $backup.suspend }}
  suspend: true
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # Also ends a job whose pod stays pending, which would block all later ones.
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      {{- $pod := dict "root" $ "arguments" (toJson $arguments) "serviceAccount" (include "rookery.serviceAccount" $) "configMap" $name }}
      template: {{- include "rookery.backupPod" $pod | nindent 8 }}
{{- end }}
{{- end }}
{{- end }}
{{- include "rookery.objects" (list . "rookery.objects.backup") }}
