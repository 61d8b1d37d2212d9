{{/* Whether the pods form a cluster, which they do if the store is PostgreSQL or Redis: "true" or empty. */}}
{{- define "rookery.isCluster" -}}
{{- if ne (dig "store" "kind" "embedded" .Values.config) "embedded" -}}
true
{{- end -}}
{{- end -}}

{{/* Whether a bucket for uploads is configured: "true" or empty. */}}
{{- define "rookery.hasBucket" -}}
{{- $variables := include "rookery.extraEnvNames" . | fromJsonArray -}}
{{- if or (dig "uploads" "bucket" "name" "" .Values.config) (has "ROOKERY_UPLOADS_BUCKET_NAME" $variables) -}}
true
{{- end -}}
{{- end -}}

{{/* Whether the server fetches the credentials for its bucket with the pod's workload identity: "true" or empty. */}}
{{- define "rookery.usesWorkloadIdentity" -}}
{{- $variables := include "rookery.extraEnvNames" . | fromJsonArray -}}
{{- $inEnvironment := or .Values.uploads.bucketSecret (has "ROOKERY_UPLOADS_BUCKET_KEY" $variables) (has "AWS_ACCESS_KEY_ID" $variables) -}}
{{- if and (include "rookery.hasBucket" .) (not $inEnvironment) (not (dig "uploads" "bucket" "key" "" .Values.config)) -}}
true
{{- end -}}
{{- end -}}

{{/* Whether a cluster would offer uploads but has nowhere to store them: "true" or empty. */}}
{{- define "rookery.lacksUploadStorage" -}}
{{- $variables := include "rookery.extraEnvNames" . | fromJsonArray -}}
{{- $wanted := and (include "rookery.isCluster" .) .Values.listeners.https (dig "uploads" "enabled" true .Values.config) -}}
{{- $directory := or .Values.uploads.existingClaim (dig "uploads" "directory" "" .Values.config) (has "ROOKERY_UPLOADS_DIRECTORY" $variables) -}}
{{- if and $wanted (not $directory) (not (include "rookery.hasBucket" .)) -}}
true
{{- end -}}
{{- end -}}

{{/* The names of the variables in `extraEnv`, as a JSON array. */}}
{{- define "rookery.extraEnvNames" -}}
{{- $names := list -}}
{{- range .Values.extraEnv -}}
{{- $names = append $names .name -}}
{{- end -}}
{{- toJson $names -}}
{{- end -}}

{{/* The server settings that the chart generates. */}}
{{- define "rookery.settings" -}}
{{- $address := .Values.listenAddress -}}
log: {format: json}
{{- $stop := sub (int .Values.terminationGracePeriodSeconds) (add (dig "shutdown" "grace_seconds" 5 .Values.config) 10) }}
{{- if lt $stop 45 }}
{{- /* The server's default does not fit into the pod's grace period. */}}
shutdown: {timeout_seconds: {{ $stop }}}
{{- end }}
listener:
  c2s:
    address: {{ ternary (list (printf "%s:5222" $address)) list .Values.listeners.c2s | toJson }}
    proxy_protocol: {trusted: {{ toJson .Values.service.xmpp.proxyProtocolFrom }}}
  c2s_tls:
    address: {{ ternary (list (printf "%s:5223" $address)) list .Values.listeners.c2sTls | toJson }}
    proxy_protocol: {trusted: {{ toJson .Values.service.xmpp.proxyProtocolFrom }}}
  http:
    {{- if and .Values.listeners.https .Values.service.http.tlsProxiesFrom }}
    address: [{{ printf "%s:5280" $address | quote }}]
    tls_address: []
    trusted_proxies: {{ toJson .Values.service.http.tlsProxiesFrom }}
    url: {{ include "rookery.dnsNames" . | fromYamlArray | first | printf "https://%s" | quote }}
    {{- else }}
    address: []
    tls_address: {{ ternary (list (printf "%s:443" $address)) list .Values.listeners.https | toJson }}
    {{- end }}
  ops:
    address: [{{ printf "%s:9091" $address | quote }}]
  {{- if .Values.listeners.component }}
  component:
    address: [{{ printf "%s:5347" $address | quote }}]
    allow_remote: true
  {{- end }}
{{- if .Values.listeners.federation }}
federation:
  address: [{{ printf "%s:5269" $address | quote }}]
  {{- with .Values.service.federation.proxyProtocolFrom }}
  proxy_protocol: {trusted: {{ toJson . }}}
  {{- end }}
{{- end }}
{{- with include "rookery.sipSettings" . }}
sip: {{- . | nindent 2 }}
{{- end }}
{{- if include "rookery.tlsSecret" . }}
tls:
  certificate: /etc/rookery/tls/tls.crt
  key: /etc/rookery/tls/tls.key
{{- end }}
{{- if include "rookery.isCluster" . }}
cluster:
  listen: {{ printf "%s:7280" $address | quote }}
  peers: ["{{ include "rookery.name" . }}-nodes:7280"]
  {{- if and .Values.autoscaling.enabled (not (include "rookery.predatesVersion03" .)) }}
  auto_rebalance: true
  {{- end }}
  {{- if include "rookery.clusterTlsSecret" . }}
  tls:
    certificate: /etc/rookery/cluster/tls.crt
    key: /etc/rookery/cluster/tls.key
    ca: /etc/rookery/cluster/ca.crt
  {{- end }}
{{- end }}
{{- $postgres := .Values.postgres | default dict }}
{{- if or $postgres.existingSecret $postgres.caSecret .Values.redis.existingSecret }}
store:
{{- end }}
{{- if or $postgres.existingSecret $postgres.caSecret }}
  postgres:
    {{- if and $postgres.existingSecret $postgres.passwordKey }}
    password_file: {{ printf "/etc/rookery/postgres/%s" $postgres.passwordKey | quote }}
    {{- else if $postgres.existingSecret }}
    url_file: {{ printf "/etc/rookery/postgres/%s" ($postgres.urlKey | default "uri") | quote }}
    {{- end }}
    {{- if $postgres.caSecret }}
    tls: {ca: /etc/rookery/postgres-ca/ca.crt}
    {{- end }}
{{- end }}
{{- if .Values.redis.existingSecret }}
  redis:
    {{- with .Values.redis }}
    {{- if .passwordKey }}
    password_file: {{ printf "/etc/rookery/redis/%s" .passwordKey | quote }}
    {{- end }}
    {{- if .sentinelPasswordKey }}
    sentinel_password_file: {{ printf "/etc/rookery/redis/%s" .sentinelPasswordKey | quote }}
    {{- end }}
    {{- if .caKey }}
    tls: {ca: {{ printf "/etc/rookery/redis/%s" .caKey | quote }}}
    {{- end }}
    {{- end }}
{{- end }}
{{- $maxAge := include "rookery.backupMaxAge" . | int }}
{{- if and (not (has $maxAge (list 0 129600))) (not (include "rookery.predatesVersion03" .)) }}
backup: {max_age_seconds: {{ $maxAge }}}
{{- end }}
{{- if (.Values.webhooks).existingSecret }}
webhooks: {secret_file: /etc/rookery/webhooks/secret}
{{- end }}
{{- if .Values.uploads.existingClaim }}
uploads: {directory: /srv/uploads, shared: true}
{{- end }}
{{- end -}}

{{/* The server's configuration file. */}}
{{- define "rookery.toml" -}}
{{- $settings := mergeOverwrite (include "rookery.settings" . | fromYaml) (deepCopy .Values.config) -}}
{{- include "rookery.wholeNumbers" $settings -}}
{{- toToml $settings -}}
{{- end -}}

{{/* The settings that take effect only after a restart. */}}
{{- define "rookery.restartSettings" -}}
{{- $settings := mergeOverwrite (include "rookery.settings" . | fromYaml) (deepCopy .Values.config) -}}
{{- $live := .Files.Get "live-settings.json" | fromJson -}}
{{- include "rookery.withoutLive" (dict "settings" $settings "live" $live) -}}
{{- toJson $settings -}}
{{- end -}}

{{/* Removes the "live" keys from "settings", and any tables that become empty. */}}
{{- define "rookery.withoutLive" -}}
{{- $settings := .settings -}}
{{- range $key, $live := .live -}}
{{- $value := get $settings $key -}}
{{- if kindIs "bool" $live -}}
{{- $_ := unset $settings $key -}}
{{- else if kindIs "slice" $value -}}
{{- range $value -}}
{{- include "rookery.withoutLive" (dict "settings" . "live" $live) -}}
{{- end -}}
{{- else if kindIs "map" $value -}}
{{- include "rookery.withoutLive" (dict "settings" $value "live" $live) -}}
{{- if not $value -}}
{{- $_ := unset $settings $key -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Converts the numbers in a map back to integers. Helm reads 5 as 5.0, which the server rejects. */}}
{{- define "rookery.wholeNumbers" -}}
{{- $map := . -}}
{{- range $key, $value := $map -}}
{{- if kindIs "map" $value -}}
{{- include "rookery.wholeNumbers" $value -}}
{{- else if kindIs "slice" $value -}}
{{- $items := list -}}
{{- range $value -}}
{{- $wrapped := dict "item" . -}}
{{- include "rookery.wholeNumbers" $wrapped -}}
{{- $items = append $items $wrapped.item -}}
{{- end -}}
{{- $_ := set $map $key $items -}}
{{- else if and (kindIs "float64" $value) (eq (toString $value) (toString (floor $value))) -}}
{{- $_ := set $map $key (int64 $value) -}}
{{- end -}}
{{- end -}}
{{- end -}}
