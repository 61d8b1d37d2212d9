{{/*
One object for each file in rules/. The files hold Prometheus templates, so Helm edits them as text and does not evaluate them.

With the PodMonitor the job is known, and every metric is restricted to it: each release alerts on its own pods only.
Without it the rules apply to every job, as the plain files do.
*/}}
{{- define "rookery.objects.prometheusrules" }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
{{- $options := . }}
{{- $name := include "rookery.name" $ }}
{{- $job := printf "%s/%s" $.Release.Namespace $name }}
{{- $scoped := $.Values.metrics.podMonitor.enabled }}
{{- $metric := `((?:job:|instance:)?(?:rookery|process)_[\w:]+)(?:\{([^}]*)\})?` }}
{{- $scopedMetric := printf `${1}{namespace=%q,job=%q,${2}}` $.Release.Namespace $job }}
{{- $specs := dict }}
{{- range $path, $file := $.Files.Glob "rules/*.yaml" }}
{{- $lines := list }}
{{- range $line := $file | toString | trim | splitList "\n" }}
{{- if regexMatch `^\s*runbook_url:` $line }}
{{- with $options.runbookBaseUrl }}
{{- $url := printf "%s/%s" (trimSuffix "/" .) (base $line) }}
{{- $line = printf "%s %q" (regexFind `^\s*runbook_url:` $line) $url }}
{{- end }}
{{- else if and $scoped (not (regexMatch `^\s*(#|- record:)` $line)) }}
{{- $line = regexReplaceAll $metric $line $scopedMetric | replace `",}` `"}` }}
{{- end }}
{{- $lines = append $lines $line }}
{{- end }}
{{- $_ := set $specs (base $path | trimSuffix ".yaml") (join "\n" $lines) }}
{{- end }}
{{- $maxAge := include "rookery.backupMaxAge" $ | int }}
{{- $own := list }}
{{- if $scoped }}
{{- /* kube-state-metrics, where it runs, follows `kubectl scale` and the autoscaler. A StatefulSet scaled to 0 is an outage. */}}
{{- $replicas := ternary $.Values.autoscaling.minReplicas (include "rookery.size" $ | fromJson).replicas $.Values.autoscaling.enabled | int }}
{{- $leader := "" }}
{{- if include "rookery.scalesDown" $ }}
{{- $leader = printf ` or max(rookery_cluster_intended_nodes{namespace=%q,job=%q} > 0)` $.Release.Namespace $job }}
{{- end }}
{{- $expr := printf `max(kube_statefulset_replicas{namespace=%q,statefulset=%q} > 0)%s or vector(%d)` $.Release.Namespace $name $leader $replicas }}
{{- $labels := dict "namespace" $.Release.Namespace "job" $job }}
{{- $own = append $own (dict "record" "job:rookery_nodes:expected" "expr" $expr "labels" $labels) }}
{{- $own = append $own (dict "record" "job:rookery_backup_max_age:seconds" "expr" (printf "vector(%d)" $maxAge) "labels" $labels) }}
{{- else if $maxAge }}
{{- $expr := printf `%d * group by (namespace, job) (rookery_build_info{namespace=%q,pod=~"%s-[0-9]+"})` $maxAge $.Release.Namespace $name }}
{{- $own = append $own (dict "record" "job:rookery_backup_max_age:seconds" "expr" $expr) }}
{{- end }}
{{- with $own }}
{{- $_ := set $specs "release" (dict "groups" (list (dict "name" "rookery-release" "rules" .)) | toYaml) }}
{{- end }}
{{- range $suffix, $spec := $specs }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}-{{ $suffix }}
  labels:
    {{- include "rookery.labels" $ | nindent 4 }}
    {{- with $options.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $spec | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- include "rookery.objects" (list . "rookery.objects.prometheusrules") }}
