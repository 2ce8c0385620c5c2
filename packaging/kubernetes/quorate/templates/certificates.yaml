{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) (not .Values.tls.clusterKeySecret) }}
{{- $name := include "quorate.name" . }}
{{- if not .Values.tls.issuerRef.name }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  selfSigned: {}
---
# All clients need the certificate of the CA. So it is valid for ten years, and keeps its key.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-ca
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  isCA: true
  commonName: {{ $name }}-ca
  secretName: {{ $name }}-ca
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Never
  issuerRef:
    name: {{ $name }}-self-signed
    kind: Issuer
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-ca
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  ca:
    secretName: {{ $name }}-ca
---
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-tls
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  secretName: {{ include "quorate.tlsSecret" . }}
  usages: [digital signature, key encipherment, server auth, client auth]
  privateKey:
    algorithm: ECDSA
    size: 256
  dnsNames:
    - localhost
    {{- range $suffix := list "svc" (printf "svc.%s" .Values.clusterDomain) }}
    - {{ printf "%s.%s.%s" $name $.Release.Namespace $suffix }}
    - {{ printf "*.%s.%s.%s" (include "quorate.peerService" $) $.Release.Namespace $suffix | quote }}
    {{- end }}
  ipAddresses: [127.0.0.1]
  issuerRef:
    {{- if .Values.tls.issuerRef.name }}
    {{- toYaml .Values.tls.issuerRef | nindent 4 }}
    {{- else }}
    name: {{ $name }}-ca
    kind: Issuer
    {{- end }}
{{- end }}
