{{/* The `backup` values as JSON. The defaults are repeated here, because `helm upgrade --reuse-values` from an older chart lacks them. */}}
{{- define "rookery.backup" -}}
{{- $defaults := dict "deadlineSeconds" 21600 "bucket" (dict) "keep" (dict "daily" 7 "weekly" 4 "monthly" 6) -}}
{{- mergeOverwrite $defaults (deepCopy .Values.backup) | toJson -}}
{{- end -}}

{{/* Whether an init container restores the embedded store: "true" or empty. A hook could not mount a volume that does not exist yet. */}}
{{- define "rookery.restoresInPod" -}}
{{- if and (.Values.restore).from (not (include "rookery.isCluster" .)) -}}
true
{{- end -}}
{{- end -}}

{{- define "rookery.restoreArguments" -}}
{{- list "backup" "restore" "--from" .Values.restore.from "--if-empty" | toJson -}}
{{- end -}}

{{/* The fields of a container that reads or writes backups. `[backup]` is not in the ConfigMap, because older servers reject it. */}}
{{- define "rookery.backupContainer" -}}
{{- $backup := include "rookery.backup" . | fromJson -}}
{{ include "rookery.container" . }}
env:
  # The root file system is read-only.
  - {name: TMPDIR, value: /var/lib/rookery}
  {{- if $backup.bucket.name }}
  {{- range $key, $value := $backup.bucket }}
  {{- if $value }}
  - {name: ROOKERY_BACKUP_BUCKET_{{ upper $key }}, value: {{ $value | quote }}}
  {{- end }}
  {{- end }}
  {{- with $backup.bucketSecret }}
  - name: ROOKERY_BACKUP_BUCKET_KEY
    valueFrom: {secretKeyRef: {name: {{ . | quote }}, key: key}}
  - name: ROOKERY_BACKUP_BUCKET_SECRET
    valueFrom: {secretKeyRef: {name: {{ . | quote }}, key: secret}}
  {{- end }}
  {{- else }}
  - {name: ROOKERY_BACKUP_DIRECTORY, value: /backup}
  {{- end }}
  {{- include "rookery.env" . | nindent 2 }}
{{- with .Values.extraEnvFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.backup.resources }}
resources: {{- toYaml . | nindent 2 }}
{{- end }}
volumeMounts:
  {{- if $backup.destination }}
  - {name: backup, mountPath: /backup}
  {{- end }}
  {{- include "rookery.volumeMounts" . | nindent 2 }}
{{- end -}}

{{/* The volume for the backups, as a list item; empty for a bucket. */}}
{{- define "rookery.backupVolume" -}}
{{- with .Values.backup.destination -}}
{{- merge (dict "name" "backup") . | list | toYaml -}}
{{- end -}}
{{- end -}}

{{/* The pod template of a job that runs `rookery` with "arguments" (JSON), as "serviceAccount", with the configuration in "configMap". */}}
{{- define "rookery.backupPod" -}}
{{- $root := .root -}}
{{- $first := printf "%s-%d" (include "rookery.name" $root) (int $root.Values.ordinalStart) -}}
metadata:
  labels: {{- include "rookery.jobLabels" (dict "root" $root "kind" "backup" "labels" $root.Values.backup.podLabels) | nindent 4 }}
  {{- with $root.Values.backup.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "rookery.jobPod" $root | nindent 2 }}
  {{- with .serviceAccount }}
  serviceAccountName: {{ . | quote }}
  {{- end }}
  {{- if include "rookery.isCluster" $root }}
  affinity: {{ include "rookery.jobAffinity" $root }}
  {{- else }}
  # The embedded store is on the pod's volume, which only pods on the same node can mount.
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {statefulset.kubernetes.io/pod-name: {{ $first }}}
  {{- end }}
  containers:
    - name: rookery
      args: {{ .arguments }}
      {{- include "rookery.backupContainer" $root | nindent 6 }}
  volumes:
    {{- include "rookery.backupVolume" $root | nindent 4 }}
    {{- if include "rookery.isCluster" $root }}
    - {name: data, emptyDir: {}}
    {{- else }}
    - {name: data, persistentVolumeClaim: {claimName: data-{{ $first }}}}
    {{- end }}
    {{- range include "rookery.volumes" $root | fromYamlArray }}
    {{- if eq .name "config" }}
    {{- $_ := set .configMap "name" $.configMap }}
    {{- else if has .name (list "tls" "cluster-tls") }}
    {{- /* cert-manager issues these only after the restore hook, and the commands open no listener. */}}
    {{- $_ := set .secret "optional" true }}
    {{- end }}
    - {{ toJson . }}
    {{- end }}
{{- end -}}

{{/* The age in seconds at which the newest backup raises an alert: by default the shortest schedule's period plus 12 hours. 0 is never. */}}
{{- define "rookery.backupMaxAge" -}}
{{- $hours := int .Values.backup.maxAgeHours -}}
{{- if and (not $hours) .Values.backup.enabled -}}
{{- $days := 366 -}}
{{- range .Values.backup.schedules -}}
{{- if regexMatch `^\s*(@(hourly|daily|midnight|every .*)|\S+\s+\S+(\s+[*?]){3})\s*$` . -}}
{{- $days = 1 -}}
{{- else if regexMatch `^\s*(@weekly|\S+\s+\S+(\s+[*?]){2}\s+\S+)\s*$` . -}}
{{- $days = min $days 7 -}}
{{- else if regexMatch `^\s*(@monthly|(\S+\s+){3}[*?]\s+\S+)\s*$` . -}}
{{- $days = min $days 31 -}}
{{- end -}}
{{- end -}}
{{- $hours = add (mul $days 24) 12 -}}
{{- end -}}
{{- mul $hours 3600 -}}
{{- end -}}

{{/* Fails on contradictory `backup` and `restore` values. */}}
{{- define "rookery.checkBackup" -}}
{{- $backup := include "rookery.backup" . | fromJson -}}
{{- if and $backup.destination $backup.bucket.name -}}
{{- fail "backup.bucket: backups go to either a bucket or the volume in backup.destination; set only one of them" -}}
{{- end -}}
{{- if and (or $backup.enabled (.Values.restore).from) (not $backup.destination) (not $backup.bucket.name) -}}
{{- fail "backup.destination: set the volume for the backups, such as {persistentVolumeClaim: {claimName: backups}}, or set backup.bucket.name" -}}
{{- end -}}
{{- if and $backup.enabled (not .Values.persistence.enabled) (not (include "rookery.isCluster" .)) -}}
{{- fail "backup.enabled: a backup needs the data volume of the embedded store; set persistence.enabled" -}}
{{- end -}}
{{- if and $backup.uploads $backup.noUploads -}}
{{- fail "backup.noUploads: contradicts backup.uploads; set only one of them" -}}
{{- end -}}
{{- if and $backup.enabled $backup.uploads (include "rookery.lacksUploadStorage" .) -}}
{{- fail "backup.uploads: the pods have no shared storage for uploads; set config.uploads.bucket or uploads.existingClaim" -}}
{{- end -}}
{{- end -}}
