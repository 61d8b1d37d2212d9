{{/* Fails on contradictory values, with a message that names the fix. */}}
{{- define "rookery.check" -}}
{{- include "rookery.checkStoreKind" . -}}
{{- if not .Values.config.host -}}
{{- fail "config.host: name the domains that are served, such as --set config.host[0].name=example.org" -}}
{{- end -}}
{{- if include "rookery.isCluster" . -}}
{{- if eq .Values.config.store.kind "postgres" -}}
{{- $postgres := .Values.postgres | default dict -}}
{{- $settings := .Values.config.store.postgres | default dict -}}
{{- if not (or $settings.url $settings.url_file (and $postgres.existingSecret (not $postgres.passwordKey))) -}}
{{- fail "postgres.existingSecret: name a Secret with the connection URL, or set config.store.postgres.url; for Redis, set config.store.kind" -}}
{{- end -}}
{{- else if not (dig "store" "redis" "urls" list .Values.config) -}}
{{- fail "config.store.redis.urls: set the Redis addresses, such as [rediss://redis:6379]" -}}
{{- end -}}
{{- if not (or (include "rookery.clusterTlsSecret" .) (dig "cluster" "plaintext" false .Values.config)) -}}
{{- fail "clusterTls: the pods need a certificate to trust each other; set existingSecret or certManager" -}}
{{- end -}}
{{- else if or .Values.autoscaling.enabled (gt (int .Values.replicaCount) 1) -}}
{{- fail "config.store.kind: more than one pod requires \"postgres\" or \"redis\" as the shared store" -}}
{{- end -}}
{{- if and .Values.ingress.className (not .Values.service.http.tlsProxiesFrom) -}}
{{- fail "service.http.tlsProxiesFrom: set the source addresses of the Ingress, such as [10.0.0.0/8]" -}}
{{- end -}}
{{- if and (not .Values.listeners.https) (or .Values.ingress.className .Values.gateway.https) -}}
{{- fail "listeners.https: the Ingress or gateway needs the HTTPS listener; set it to true" -}}
{{- end -}}
{{- if and .Values.gateway.https .Values.service.http.tlsProxiesFrom -}}
{{- fail "gateway.https: TLS passthrough conflicts with service.http.tlsProxiesFrom, which makes the pods serve plain HTTP; set only one of them" -}}
{{- end -}}
{{- if and (.Values.serviceAccount).annotations (not (.Values.serviceAccount).create) -}}
{{- fail "serviceAccount.annotations: the chart annotates only a service account that it creates; set serviceAccount.create" -}}
{{- end -}}
{{- include "rookery.checkBackup" . -}}
{{- include "rookery.checkSip" . -}}
{{- $grace := dig "shutdown" "grace_seconds" 5 .Values.config | int -}}
{{- /* Unless it is set, "rookery.settings" shortens the timeout to fit, down to 20 seconds. */ -}}
{{- $timeout := dig "shutdown" "timeout_seconds" 20 .Values.config | int -}}
{{- $least := add $grace $timeout 10 -}}
{{- if lt (int .Values.terminationGracePeriodSeconds) (int $least) -}}
{{- fail (printf "terminationGracePeriodSeconds: the server may take up to %d seconds to shut down; set at least %d" (add $grace $timeout) $least) -}}
{{- end -}}
{{- end -}}

{{/* Fails if an upgrade would change the kind of store, as one does that has lost some of the release's values. */}}
{{- define "rookery.checkStoreKind" -}}
{{- $kind := dig "store" "kind" "embedded" .Values.config -}}
{{- $selector := include "rookery.selector" . | fromYaml -}}
{{- if not .Values.changeStoreTo -}}
{{- range include "rookery.installedConfigMaps" . | fromJsonArray -}}
{{- $labels := pick (.metadata.labels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" -}}
{{- $toml := dig "data" "rookery.toml" "" . -}}
{{- /* A failed hook leaves a ConfigMap with settings that were never installed. */ -}}
{{- if and $toml (deepEqual $labels $selector) (not (dig "metadata" "annotations" "helm.sh/hook" "" .)) -}}
{{- /* `fromToml` would need Helm 3.17. */ -}}
{{- $setting := regexFind `(?m)^\s*\[store\]\n(\s*\w+ = .*\n)*?\s*kind = "\w+` $toml -}}
{{- $installed := regexFind `\w+$` $setting | default "embedded" -}}
{{- if ne $installed $kind -}}
{{- $problem := printf "config.store.kind: the release keeps its data in the store %q, but these values select %q" $installed $kind -}}
{{- fail (printf "%s. Add --reuse-values, or pass all values of the installation. To change the store, set changeStoreTo=%s" $problem $kind) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- else if ne .Values.changeStoreTo $kind -}}
{{- fail (printf "changeStoreTo: is %q, but these values select the store %q; pass all values of the installation" .Values.changeStoreTo $kind) -}}
{{- end -}}
{{- end -}}
