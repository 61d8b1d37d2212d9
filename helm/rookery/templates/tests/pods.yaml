{{/* Each pod of `helm test` runs one `rookery check` command against the release. */}}
{{- $name := include "rookery.name" . }}
{{- $checks := list }}
{{- $authorities := and .Values.tests.caKey (include "rookery.tlsSecret" .) }}
{{- if and .Values.tests.accountsSecret (or .Values.listeners.c2s .Values.listeners.c2sTls) }}
{{- $client := list "--accounts=/etc/rookery/accounts/accounts" }}
{{- if $authorities }}
{{- $client = append $client (printf "--ca=/etc/rookery/tls/%s" .Values.tests.caKey) }}
{{- end }}
{{- $port := "5222" }}
{{- if not .Values.listeners.c2s }}
{{- $port = "5223" }}
{{- $client = append $client "--direct-tls" }}
{{- end }}
{{- $checks = append $checks (concat (list "login" (printf "%s-xmpp:%s" $name $port)) $client) }}
{{- if include "rookery.isCluster" . }}
{{- $checks = append $checks (concat (list "nodes" (printf "%s-nodes:%s" $name $port)) $client) }}
{{- end }}
{{- end }}
{{- $checks = append $checks (list "metrics" (printf "%s-nodes:9091" $name)) }}
{{- range $weight, $arguments := $checks }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test-{{ first $arguments }}
  {{- include "rookery.testMetadata" (dict "root" $ "weight" $weight) | nindent 2 }}
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  {{- with $.Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    seccompProfile: {type: RuntimeDefault}
  {{- with $.Values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $.Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: check
      image: {{ include "rookery.image" $ | quote }}
      imagePullPolicy: {{ $.Values.image.pullPolicy }}
      args: {{- prepend $arguments "check" | toYaml | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      resources:
        requests: {cpu: 100m, memory: 128Mi}
        limits: {memory: 256Mi}
      volumeMounts:
        - {name: temporary, mountPath: /tmp}
        {{- if ne (first $arguments) "metrics" }}
        - {name: accounts, mountPath: /etc/rookery/accounts, readOnly: true}
        {{- if $authorities }}
        - {name: tls, mountPath: /etc/rookery/tls, readOnly: true}
        {{- end }}
        {{- end }}
  volumes:
    - {name: temporary, emptyDir: {}}
    {{- if ne (first $arguments) "metrics" }}
    - {name: accounts, secret: {secretName: {{ $.Values.tests.accountsSecret | quote }}}}
    {{- if $authorities }}
    # Do not mount the private key, which is in the same Secret.
    - name: tls
      secret:
        secretName: {{ include "rookery.tlsSecret" $ | quote }}
        items: [{key: {{ $.Values.tests.caKey | quote }}, path: {{ $.Values.tests.caKey | quote }}}]
    {{- end }}
    {{- end }}
{{- end }}
