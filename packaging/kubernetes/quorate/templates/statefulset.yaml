{{- $name := include "quorate.name" . }}
{{- if and .Values.restore.file (ne (int .Values.replicaCount) 1) }}
{{- fail "restore.file requires replicaCount 1: add the other members after the restore" }}
{{- end }}
{{- if and .Values.restore.point (or .Values.restore.file (ne (int .Values.replicaCount) 1)) }}
{{- fail "restore.point requires replicaCount 1, and no restore.file: add the other members after the restore" }}
{{- end }}
{{- if and .Values.forceNewCluster (gt (int .Values.replicaCount) 1) }}
{{- fail "forceNewCluster requires replicaCount 1: set it to false when you add the other members" }}
{{- end }}
{{- if and .Values.tls.clusterKeySecret (or .Values.tls.existingSecret (not .Values.tls.enabled)) }}
{{- fail "tls.clusterKeySecret requires tls.enabled=true, and no tls.existingSecret" }}
{{- end }}
{{- if and (not .Values.tls.enabled) (or .Values.tls.existingSecret .Values.tls.issuerRef) }}
{{- fail "tls.existingSecret and tls.issuerRef have no effect without tls.enabled=true: set that, or remove them" }}
{{- end }}
{{- if and (not .Values.auth.enabled) .Values.auth.existingSecret (not (.Values.bitnami).selector) }}
{{- fail "auth.existingSecret has no effect without auth.enabled=true: set that, or remove it" }}
{{- end }}
# New members read this list when they start. It is not in the StatefulSet, because a change there restarts all members.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-members
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
data:
  initial-cluster: {{ include "quorate.initialCluster" . | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    checksum/pod: {{ include "quorate.memberPod" . | sha256sum | quote }}
    {{- if eq (include "quorate.upgradeGuard" .) "policy" }}
    quorate/upgrade-guard: policy
    {{- end }}
spec:
  replicas: {{ if (.Values.bitnami).exportTo }}0{{ else }}{{ .Values.replicaCount }}{{ end }}
  {{- if .Values.firstPod }}
  ordinals:
    start: {{ .Values.firstPod }}
  {{- end }}
  {{- /* `--reuse-values` has no value from an earlier chart. */}}
  minReadySeconds: {{ hasKey .Values "minReadySeconds" | ternary .Values.minReadySeconds 35 }}
  serviceName: {{ include "quorate.peerService" . }}
  # The members of a new cluster wait for each other, so they must start together.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .Values.persistence.whenDeleted }}
    whenScaled: Retain
  selector:
    matchLabels: {{- include "quorate.memberSelector" . | nindent 6 }}
  template: {{- include "quorate.memberPod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- with include "quorate.peerKey" . }}
        annotations:
          quorate/peer-key: {{ quote . }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
