{{- $name := include "quorate.name" . }}
{{- $keepsMembers := or .Values.firstPod (include "quorate.isTakeover" .) (.Values.bitnami).exportTo }}
{{- if and (gt (int .Values.replicaCount) 0) (not $keepsMembers) }}
{{- $pod := include "quorate.command" (dict "root" . "args" (list "member" "scale-down" $name (toString .Values.replicaCount) "--dial-timeout=1m")) }}
{{- /* kubectl treats a hook as an ordinary job, which cannot be changed and does not run again while it exists. */}}
{{- $isOffline := include "quorate.isOffline" . }}
# Removes the members whose pods were stopped because replicaCount is smaller than before.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-scale-down{{ if $isOffline }}-{{ sha256sum $pod | trunc 6 }}{{ end }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 10
  {{- if $isOffline }}
  ttlSecondsAfterFinished: 0
  {{- end }}
  template:
    metadata:
      labels: {{- include "quorate.selector" . | nindent 8 }}
        app.kubernetes.io/component: scale-down
    spec: {{- $pod | nindent 6 }}
{{- end }}
{{- if .Values.backup.enabled }}
{{- $claim := .Values.backup.existingClaim | default (printf "%s-backups" $name) }}
{{- $mounts := list (dict "name" "backups" "mountPath" "/backups") }}
{{- $volumes := list (dict "name" "backups" "persistentVolumeClaim" (dict "claimName" $claim)) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels: {{- include "quorate.selector" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- $args := list "snapshot" "rotate" "/backups" (printf "--keep=%d" (int .Values.backup.keep)) }}
          {{- include "quorate.command" (dict "root" . "args" $args "mounts" $mounts "volumes" $volumes) | nindent 10 }}
{{- if not .Values.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.size }}
{{- $pod := include "quorate.command" (dict "root" . "args" (list "version") "mounts" $mounts "volumes" $volumes) }}
---
# Many storage classes bind a claim only when a pod mounts it. Without this job, `helm --wait` would wait for the first
# backup. The name has a checksum because a job cannot be changed.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-bind-claim-{{ sha256sum $pod | trunc 6 }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  template:
    metadata:
      labels: {{- include "quorate.selector" . | nindent 8 }}
        app.kubernetes.io/component: bind-claim
    spec: {{- $pod | nindent 6 }}
{{- end }}
{{- end }}
