{{- define "rookery.image" -}}
{{- with .Values.image -}}
{{- if .digest -}}
{{ .repository }}@{{ .digest }}
{{- else -}}
{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The fields that all containers with the server's image share. */}}
{{- define "rookery.container" -}}
image: {{ include "rookery.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- $defaults := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
securityContext: {{- include "rookery.merged" (list $defaults .Values.securityContext) | nindent 2 }}
{{- end -}}

{{/* The security context of a pod; with "server", of one that listens on port 443. */}}
{{- define "rookery.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- $assigned := .root.Values.assignedIds | default "auto" -}}
{{- if or (eq $assigned "never") (and (eq $assigned "auto") (not (.root.Capabilities.APIVersions.Has "security.openshift.io/v1"))) -}}
{{- $context = merge $context (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) -}}
{{- end -}}
{{- if .server -}}
{{- $_ := set $context "sysctls" (list (dict "name" "net.ipv4.ip_unprivileged_port_start" "value" "443")) -}}
{{- end -}}
{{- include "rookery.merged" (list $context .root.Values.podSecurityContext) -}}
{{- end -}}

{{/* The runtime and name resolution of all pods: jobs must reach the store as the servers do. */}}
{{- define "rookery.podRuntime" -}}
{{- range $key := list "runtimeClassName" "schedulerName" "dnsPolicy" "dnsConfig" "hostAliases" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The fields that choose the IP families of a Service, from its values. */}}
{{- define "rookery.ipFamilies" -}}
{{- range $key := list "ipFamilyPolicy" "ipFamilies" }}
{{- with get $.service $key | default (get $.root.Values $key) }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The ports that the server listens on, and their traffic sources. */}}
{{- define "rookery.ports" -}}
{{- if .Values.listeners.c2s }}
- {name: xmpp-client, port: 5222, from: xmpp}
{{- end }}
{{- if .Values.listeners.c2sTls }}
- {name: xmpps-client, port: 5223, from: xmpp}
{{- end }}
{{- if and .Values.listeners.https .Values.service.http.tlsProxiesFrom }}
- {name: http, port: 5280, from: http}
{{- else if .Values.listeners.https }}
- {name: https, port: 443, from: http}
{{- end }}
{{- if .Values.listeners.federation }}
- {name: xmpp-server, port: 5269, from: federation}
{{- end }}
{{- if .Values.listeners.component }}
- {name: component, port: 5347, from: component}
{{- end }}
{{- $sip := include "rookery.sip" . | fromJson }}
{{- if $sip.plaintext }}
- {name: sip-udp, port: 5060, protocol: UDP, from: sip}
- {name: sip-tcp, port: 5060, protocol: TCP, from: sip}
{{- end }}
{{- if $sip.tls }}
- {name: sip-tls, port: 5061, protocol: TCP, from: sip}
{{- end }}
{{- if include "rookery.isCluster" . }}
- {name: cluster, port: 7280, from: nodes}
{{- end }}
- {name: ops, port: 9091, from: ops}
{{- end -}}

{{/* Whether the pods advertise their IP addresses instead of their names: "true" or empty. */}}
{{- define "rookery.advertisesIP" -}}
{{- if eq (.Values.advertise | default "name") "podIP" -}}
true
{{- end -}}
{{- end -}}

{{- define "rookery.env" -}}
- name: ROOKERY_CONFIG
  value: /etc/rookery/config/rookery.toml
{{- if include "rookery.isCluster" . }}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
{{- if include "rookery.advertisesIP" . }}
- name: POD_IP
  valueFrom: {fieldRef: {fieldPath: status.podIP}}
- name: ROOKERY_CLUSTER_ADVERTISE
  value: {{ ternary "[$(POD_IP)]:7280" "$(POD_IP):7280" (hasPrefix "[" .Values.listenAddress) | quote }}
{{- else }}
- name: ROOKERY_CLUSTER_ADVERTISE
  value: $(POD_NAME).{{ include "rookery.name" . }}-nodes:7280
{{- end }}
{{- end }}
{{- with .Values.uploads.bucketSecret }}
- name: ROOKERY_UPLOADS_BUCKET_KEY
  valueFrom: {secretKeyRef: {name: {{ . | quote }}, key: key}}
- name: ROOKERY_UPLOADS_BUCKET_SECRET
  valueFrom: {secretKeyRef: {name: {{ . | quote }}, key: secret}}
{{- end }}
{{- if (.Values.storeKey).existingSecret }}
- name: ROOKERY_STORE_KEY_FILE
  value: {{ printf "/etc/rookery/store-key/%s" (.Values.storeKey.key | default "keys") | quote }}
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "rookery.volumeMounts" -}}
- {name: data, mountPath: /var/lib/rookery}
- {name: config, mountPath: /etc/rookery/config, readOnly: true}
{{- if include "rookery.tlsSecret" . }}
- {name: tls, mountPath: /etc/rookery/tls, readOnly: true}
{{- end }}
{{- if and (include "rookery.isCluster" .) (include "rookery.clusterTlsSecret" .) }}
- {name: cluster-tls, mountPath: /etc/rookery/cluster, readOnly: true}
{{- end }}
{{- if (.Values.postgres).existingSecret }}
- {name: postgres, mountPath: /etc/rookery/postgres, readOnly: true}
{{- end }}
{{- if (.Values.postgres).caSecret }}
- {name: postgres-ca, mountPath: /etc/rookery/postgres-ca, readOnly: true}
{{- end }}
{{- if .Values.redis.existingSecret }}
- {name: redis, mountPath: /etc/rookery/redis, readOnly: true}
{{- end }}
{{- if (include "rookery.sip" . | fromJson).caSecret }}
- {name: sip-ca, mountPath: /etc/rookery/sip, readOnly: true}
{{- end }}
{{- if (.Values.webhooks).existingSecret }}
- {name: webhooks, mountPath: /etc/rookery/webhooks, readOnly: true}
{{- end }}
{{- range $index, $secret := (.Values.directories).existingSecrets }}
- {name: directory-{{ $index }}, mountPath: /etc/rookery/directories/{{ $secret }}, readOnly: true}
{{- end }}
{{- if (.Values.storeKey).existingSecret }}
- {name: store-key, mountPath: /etc/rookery/store-key, readOnly: true}
{{- end }}
{{- if .Values.uploads.existingClaim }}
- {name: uploads, mountPath: /srv/uploads}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The volumes other than `data`. `config` is the first. */}}
{{- define "rookery.volumes" -}}
- {name: config, configMap: {name: {{ include "rookery.name" . | quote }}}}
{{- with include "rookery.tlsSecret" . }}
- {name: tls, secret: {secretName: {{ . | quote }}}}
{{- end }}
{{- if include "rookery.isCluster" . }}
{{- with include "rookery.clusterTlsSecret" . }}
- {name: cluster-tls, secret: {secretName: {{ . | quote }}}}
{{- end }}
{{- end }}
{{- with (.Values.postgres).existingSecret }}
- {name: postgres, secret: {secretName: {{ . | quote }}}}
{{- end }}
{{- /* The Secret may also hold the CA's private key. */}}
{{- with (.Values.postgres).caSecret }}
- {name: postgres-ca, secret: {secretName: {{ . | quote }}, items: [{key: ca.crt, path: ca.crt}]}}
{{- end }}
{{- with .Values.redis.existingSecret }}
- {name: redis, secret: {secretName: {{ . | quote }}}}
{{- end }}
{{- with (include "rookery.sip" . | fromJson).caSecret }}
- {name: sip-ca, secret: {secretName: {{ . | quote }}}}
{{- end }}
{{- with (.Values.webhooks).existingSecret }}
- {name: webhooks, secret: {secretName: {{ . | quote }}}}
{{- end }}
{{- range $index, $secret := (.Values.directories).existingSecrets }}
- {name: directory-{{ $index }}, secret: {secretName: {{ $secret | quote }}}}
{{- end }}
{{- with (.Values.storeKey).existingSecret }}
- {name: store-key, secret: {secretName: {{ . | quote }}}}
{{- end }}
{{- with .Values.uploads.existingClaim }}
- {name: uploads, persistentVolumeClaim: {claimName: {{ . | quote }}}}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Anti-affinity: two pods on one Kubernetes node would fail together. */}}
{{- define "rookery.affinity" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "rookery.selector" . | fromYaml)) -}}
{{- $apart := dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term) -}}
{{- if eq .Values.spread.nodes "preferred" -}}
{{- $apart = dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) -}}
{{- end -}}
{{- set (deepCopy .Values.affinity) "podAntiAffinity" (.Values.affinity.podAntiAffinity | default $apart) | toYaml -}}
{{- end -}}

{{/*
The number of connections at which a pod refuses clients; empty if its memory limit is unset or in an unusual unit. The figures are
those of docs/operations/sizing.md: 100 MiB, and 40 KiB per connection, in nine tenths of the limit.
*/}}
{{- define "rookery.connectionCapacity" -}}
{{- $limit := dig "limits" "memory" "" (.Values.resources | default dict) | toString -}}
{{- $number := regexFind "^[0-9.]+" $limit -}}
{{- with get (dict "Mi" 1048576 "Gi" 1073741824 "M" 1000000 "G" 1000000000) (trimPrefix $number $limit) -}}
{{ divf (subf (mulf $number . 0.9) 104857600) 40960 | int | max 1 }}
{{- end -}}
{{- end -}}

{{/*
The autoscaler's target of connections per pod. The default is 4/7 of the capacity: a pod gets 50% more connections when one of three
fails, and the autoscaler tolerates 10% above its target. Above 50000, a pod needs minutes to hand its sessions over.
*/}}
{{- define "rookery.connectionTarget" -}}
{{- $target := 50000 -}}
{{- with include "rookery.connectionCapacity" . -}}
{{- $target = div (mul . 4) 700 | mul 100 | max 100 | min $target -}}
{{- end -}}
{{ int .Values.autoscaling.connectionsPerPod | default $target }}
{{- end -}}
