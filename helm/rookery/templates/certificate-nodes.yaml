{{- if and .Values.clusterTls.certManager (not .Values.clusterTls.existingSecret) (include "rookery.isCluster" .) }}
{{- $name := include "rookery.name" . }}
# Signs only the certificate of the authority.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  selfSigned: {}
---
# The authority. It keeps its key when it is renewed, so that the pods go on to trust each other.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-authority
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-authority
  isCA: true
  commonName: {{ $name }}-authority
  duration: 87600h
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-authority
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  ca: {secretName: {{ $name }}-authority}
---
# All pods show this certificate, and trust whoever has one for its name.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-nodes
  dnsNames: [{{ dig "cluster" "tls" "name" "rookery-cluster" .Values.config | quote }}]
  usages: [server auth, client auth]
  issuerRef: {name: {{ $name }}-authority}
{{- end }}
