{{/* Whether the autoscaler may remove pods: "true" or empty. */}}
{{- define "rookery.scalesDown" -}}
{{- if and .Values.autoscaling.enabled .Values.autoscaling.scaleDown -}}
true
{{- end -}}
{{- end -}}

{{/* Whether the pods run or will run a server that refuses the settings of 0.3.0: "true" or empty. */}}
{{- define "rookery.predatesVersion03" -}}
{{- $installed := include "rookery.installedStatefulSet" . | fromJson -}}
{{- $image := (dig "spec" "template" "spec" "containers" (list dict) $installed | first).image | default "" -}}
{{- $versions := list .Values.image.tag (splitList ":" $image | last) (dig "metadata" "labels" "app.kubernetes.io/version" "" $installed) -}}
{{- if regexMatch `(^| )v?0\.[12]\.` (join " " $versions) -}}
true
{{- end -}}
{{- end -}}

{{/* Whether Helm can see the cluster: "true" or empty. A list is an object even if it has no items. */}}
{{- define "rookery.seesCluster" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" -}}
true
{{- end -}}
{{- end -}}

{{/* The autoscaler's signals, as a JSON array. */}}
{{- define "rookery.signals" -}}
{{- .Values.autoscaling.signals | default (list "connections") | toJson -}}
{{- end -}}

{{/*
The StatefulSet's number of pods, as JSON: `replicas`, unless the autoscaler sets it and Helm cannot see the cluster, and `keptFor`.

Under an autoscaler, an upgrade repeats the current number, because dropping the field would reset it to 1. An install
sets it too, or a rollback to it would drop the field. When autoscaling ends,
that number stays until `replicaCount` changes from `keptFor`, which the StatefulSet remembers in an annotation.
*/}}
{{- define "rookery.size" -}}
{{- $installed := include "rookery.installedStatefulSet" . | fromJson -}}
{{- $current := dig "spec" "replicas" nil $installed -}}
{{- $count := int .Values.replicaCount | toString -}}
{{- $keptFor := dig "metadata" "annotations" "rookery/replica-count" "" $installed -}}
{{- $size := dict "replicas" $count -}}
{{- if .Values.autoscaling.enabled -}}
{{- /* An autoscaler does not start from 0 pods. */ -}}
{{- $isKnown := not (empty (or $installed (include "rookery.seesCluster" .))) -}}
{{- $size = dict "replicas" (ternary (toString (int $current | default (int .Values.autoscaling.minReplicas))) "" $isKnown) "keptFor" $count -}}
{{- else if and (eq $keptFor $count) $current (ne (toString (int $current)) $count) -}}
{{- $size = dict "replicas" (toString (int $current)) "keptFor" $count -}}
{{- end -}}
{{- toJson $size -}}
{{- end -}}

{{/* The autoscaler's `behavior`. A short burst of reconnections adds no pod, and a pod has exited before the next one is removed. */}}
{{- define "rookery.scalingBehavior" -}}
{{- $down := dict "selectPolicy" "Disabled" -}}
{{- if include "rookery.scalesDown" . -}}
{{- $period := add .Values.terminationGracePeriodSeconds 60 | max 300 | min 1800 -}}
{{- $down = dict "stabilizationWindowSeconds" 900 "policies" (list (dict "type" "Pods" "value" 1 "periodSeconds" $period)) -}}
{{- end -}}
{{- $behavior := dict "scaleUp" (dict "stabilizationWindowSeconds" 120) "scaleDown" $down -}}
{{- include "rookery.merged" (list $behavior .Values.autoscaling.behavior) -}}
{{- end -}}

{{/* Fails on contradictory values of `autoscaling`. */}}
{{- define "rookery.checkAutoscaling" -}}
{{- with .Values.autoscaling -}}
{{- if .enabled -}}
{{- if gt (int .minReplicas) (int .maxReplicas) -}}
{{- fail "autoscaling.maxReplicas: must be at least minReplicas" -}}
{{- end -}}
{{- if and .scaleDown (lt (int .minReplicas) 3) -}}
{{- fail "autoscaling.minReplicas: must be at least 3 with scaleDown, so that the cluster survives the loss of a pod" -}}
{{- end -}}
{{- $resources := $.Values.resources | default dict -}}
{{- if and (has "cpu" (include "rookery.signals" $ | fromJsonArray)) (not (or ($resources.requests).cpu ($resources.limits).cpu)) -}}
{{- fail "resources.requests.cpu: set it, because the signal cpu is a percentage of it" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
