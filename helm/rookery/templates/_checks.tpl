{{/* Stops where the values contradict each other, and says what to set. */}}
{{- define "rookery.check" -}}
{{- if not .Values.config.host -}}
{{- fail "config.host: name the domains that are served, such as --set config.host[0].name=example.org" -}}
{{- end -}}
{{- if include "rookery.isCluster" . -}}
{{- if not (dig "store" "redis" "urls" list .Values.config) -}}
{{- fail "config.store.redis.urls: say where Redis is, such as [redis://redis:6379]" -}}
{{- end -}}
{{- if not (or (include "rookery.clusterTlsSecret" .) (dig "cluster" "plaintext" false .Values.config)) -}}
{{- fail "clusterTls: the pods need a certificate to trust each other; set existingSecret or certManager" -}}
{{- end -}}
{{- else if or .Values.autoscaling.enabled (gt (int .Values.replicaCount) 1) -}}
{{- fail "config.store.kind: more than one pod need \"redis\", which they keep their data in together" -}}
{{- end -}}
{{- if and .Values.ingress.className (not .Values.service.http.tlsProxiesFrom) -}}
{{- fail "service.http.tlsProxiesFrom: say from which addresses the Ingress connects, such as [10.0.0.0/8]" -}}
{{- end -}}
{{- if and (not .Values.listeners.https) (or .Values.ingress.className .Values.gateway.https) -}}
{{- fail "listeners.https: the Ingress or the gateway has nothing to pass HTTPS on to; set it to true" -}}
{{- end -}}
{{- if and .Values.gateway.https .Values.service.http.tlsProxiesFrom -}}
{{- fail "gateway.https: it passes TLS on, and the pods speak none behind service.http.tlsProxiesFrom; set one of both" -}}
{{- end -}}
{{- if and (.Values.serviceAccount).annotations (not (.Values.serviceAccount).create) -}}
{{- fail "serviceAccount.annotations: the chart annotates only a service account that it creates; set serviceAccount.create" -}}
{{- end -}}
{{- if .Values.backup.enabled -}}
{{- if not .Values.backup.destination -}}
{{- fail "backup.destination: say which volume the backups are written to, such as {persistentVolumeClaim: {claimName: backups}}" -}}
{{- else if not .Values.persistence.enabled -}}
{{- fail "backup.enabled: a backup needs what persistence.enabled keeps" -}}
{{- end -}}
{{- end -}}
{{- $grace := dig "shutdown" "grace_seconds" 5 .Values.config | int -}}
{{- $timeout := dig "shutdown" "timeout_seconds" 20 .Values.config | int -}}
{{- $least := add $grace $timeout 10 -}}
{{- if lt (int .Values.terminationGracePeriodSeconds) (int $least) -}}
{{- fail (printf "terminationGracePeriodSeconds: the server may take up to %d seconds to end; set at least %d" (add $grace $timeout) $least) -}}
{{- end -}}
{{- end -}}
