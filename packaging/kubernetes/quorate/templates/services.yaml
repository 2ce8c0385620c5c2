{{- $name := include "quorate.name" . }}
# For clients: a ready member.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  {{- if (.Values.bitnami).exportTo }}
  annotations:
    helm.sh/resource-policy: keep
  {{- end }}
spec:
  selector: {{- include "quorate.memberSelector" . | nindent 4 }}
  ports:
    - name: client
      port: 2379
      targetPort: client
---
# The names of the pods. Members need them before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.peerService" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
  {{- if (.Values.bitnami).exportTo }}
  annotations:
    helm.sh/resource-policy: keep
  {{- end }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorate.memberSelector" . | nindent 4 }}
  ports:
    - name: client
      port: 2379
      targetPort: client
    - name: peer
      port: 2380
      targetPort: peer
    - name: metrics
      port: 2381
      targetPort: metrics
{{- if .Values.podDisruptionBudget }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorate.memberSelector" . | nindent 6 }}
{{- end }}
