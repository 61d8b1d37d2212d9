{{- define "rookery.objects.networkpolicy" }}
{{- with .Values.networkPolicy }}
{{- if .enabled }}
{{- $pods := dict "podSelector" (dict "matchLabels" (include "rookery.selector" $ | fromYaml)) }}
{{- $peers := dict "nodes" (list $pods) "ops" .opsFrom "component" .componentFrom "sip" (include "rookery.sipPeers" $ | fromJsonArray) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "rookery.name" $ | quote }}
  labels: {{- include "rookery.labels" $ | nindent 4 }}
spec:
  podSelector: {{- $pods.podSelector | toYaml | nindent 4 }}
  policyTypes: [Ingress, Egress]
  # Clients and federated servers may connect from any address.
  ingress:
    {{- range include "rookery.ports" $ | fromYamlArray }}
    {{- if not (hasKey $peers .from) }}
    - ports: [{port: {{ .port }}}]
    {{- else if get $peers .from }}
    - ports: [{port: {{ .port }}{{ with .protocol }}, protocol: {{ . }}{{ end }}}]
      from: {{- get $peers .from | toYaml | nindent 8 }}
    {{- end }}
    {{- end }}
    {{- with .extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  egress:
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    {{- if include "rookery.isCluster" $ }}
    - ports: [{port: 7280}]
      to: {{- list $pods | toYaml | nindent 8 }}
    {{- end }}
    {{- if include "rookery.scalesDown" $ }}
    # The usual ports of the Kubernetes API server.
    - ports: [{port: 443}, {port: 6443}]
    {{- end }}
    {{- if $.Values.listeners.federation }}
    - ports: [{port: 5269}, {port: 5270}]
    {{- end }}
    {{- with include "rookery.sipProxyPorts" $ | fromJsonArray }}
    - ports: {{ toJson . }}
    {{- end }}
    {{- range .egressPorts }}
    - ports: [{port: {{ . }}}]
    {{- end }}
    {{- $restoresFromBucket := and (include "rookery.restoresInPod" $) ($.Values.backup.bucket).name }}
    {{- if $restoresFromBucket }}
    - ports: [{port: {{ include "rookery.urlPort" ($.Values.backup.bucket.endpoint | default "https://s3.amazonaws.com") }}}]
    {{- end }}
    {{- if or (include "rookery.usesWorkloadIdentity" $) (and $restoresFromBucket (not $.Values.backup.bucketSecret)) }}
    # Credentials for the bucket come from AWS STS (IRSA), or from the node's EKS Pod Identity Agent.
    - ports: [{port: 443}]
    - ports: [{port: 80}]
      to: [{ipBlock: {cidr: 169.254.170.23/32}}, {ipBlock: {cidr: "fd00:ec2::23/128"}}]
    {{- end }}
    {{- range list ($.Values.config.webhooks).url (($.Values.config.webhooks).check).url (($.Values.config.webhooks).requests).url | compact }}
    - ports: [{port: {{ include "rookery.urlPort" . }}}]
    {{- end }}
    {{- with include "rookery.directoryPorts" $ | fromJsonArray }}
    - ports: {{ toJson . }}
    {{- end }}
    {{- with $.Values.config.tracing }}
    {{- if .enabled }}
    {{- $endpoint := default "http://localhost:4317" .endpoint }}
    {{- $port := regexFind ":[0-9]+/?$" $endpoint | trimAll ":/" }}
    - ports: [{port: {{ $port | default (ternary 443 80 (hasPrefix "https:" $endpoint)) }}}]
    {{- end }}
    {{- end }}
    {{- with .extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- include "rookery.objects" (list . "rookery.objects.networkpolicy") }}
