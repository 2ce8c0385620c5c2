{{/* The name of the StatefulSet and of the client service, and the prefix of all other names. With "-backup", it must be a
     valid name of a CronJob, which has at most 52 characters. */}}
{{- define "quorate.name" -}}
{{- $name := .Release.Name }}
{{- if not (contains "quorate" $name) }}{{ $name = printf "%s-quorate" $name }}{{ end }}
{{- .Values.fullnameOverride | default $name | trunc 45 | trimSuffix "-" }}
{{- end }}

{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* After a takeover, the members keep Bitnami's labels, so that the services select both old and new pods. */}}
{{- define "quorate.memberSelector" -}}
{{- with (.Values.bitnami).selector }}
{{- toYaml . }}
{{- else }}
{{- include "quorate.selector" . }}
app.kubernetes.io/component: member
{{- end }}
{{- end }}

{{/* Not empty during a takeover of Bitnami's chart. */}}
{{- define "quorate.isTakeover" -}}
{{ if and (.Values.bitnami).selector (not (.Values.bitnami).finished) }}true{{ end }}
{{- end }}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/version: {{ include "quorate.labelValue" .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ include "quorate.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version) }}
{{- end }}

{{- define "quorate.labelValue" -}}
{{ . | replace "+" "_" | trunc 63 | trimAll "-_." | quote }}
{{- end }}

{{/* Not empty for `helm template` without a cluster. Helm then knows API groups, but not their kinds. */}}
{{- define "quorate.isOffline" -}}
{{ if not (.Capabilities.APIVersions.Has "apps/v1/StatefulSet") }}true{{ end }}
{{- end }}

{{- define "quorate.scheme" -}}
{{ if .Values.tls.enabled }}https{{ else }}http{{ end }}
{{- end }}

{{- define "quorate.image" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion | replace "+" "_" }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{- define "quorate.peerService" -}}
{{ include "quorate.name" . }}-{{ if (.Values.bitnami).selector }}headless{{ else }}peers{{ end }}
{{- end }}

{{/* The domain of the pods' names in the members' URLs. */}}
{{- define "quorate.peers" -}}
{{ include "quorate.peerService" . }}.{{ .Release.Namespace }}.svc{{ if (.Values.bitnami).selector }}.{{ .Values.clusterDomain }}{{ end }}
{{- end }}

{{/* The members as name=url,..., for --initial-cluster. */}}
{{- define "quorate.initialCluster" -}}
{{- $members := list }}
{{- $scheme := include "quorate.peerScheme" . }}
{{- range $index := until (int .Values.replicaCount) }}
{{- $pod := printf "%s-%d" (include "quorate.name" $) (add $index $.Values.firstPod) }}
{{- $url := printf "%s://%s.%s:2380" $scheme $pod (include "quorate.peers" $) }}
{{- $members = append $members (printf "%s=%s" $pod $url) }}
{{- end }}
{{- join "," $members }}
{{- end }}

{{- define "quorate.tlsSecret" -}}
{{ .Values.tls.clusterKeySecret | default .Values.tls.existingSecret | default (printf "%s-tls" (include "quorate.name" .)) }}
{{- end }}

{{- define "quorate.authSecret" -}}
{{ required "auth.existingSecret is empty: create a secret with the key \"password\", and set its name" .Values.auth.existingSecret }}
{{- end }}

{{- define "quorate.passwordKey" -}}
{{ .Values.auth.passwordKey | default "password" }}
{{- end }}

{{/* Variables with the certificate of etcdctl and quoratectl. */}}
{{- define "quorate.clientTls" -}}
{{- if .Values.tls.enabled -}}
- name: ETCDCTL_CACERT
  value: /etc/quorate/tls/ca.crt
- name: ETCDCTL_CERT
  value: /etc/quorate/tls/tls.crt
- name: ETCDCTL_KEY
  value: /etc/quorate/tls/tls.key
{{- end }}
{{- end }}

{{/* The settings that the pods of all jobs share. */}}
{{- define "quorate.jobSettings" -}}
restartPolicy: OnFailure
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ . }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- end }}

{{/* The specification of a pod that runs quoratectl once. Arguments: root, args, mounts and volumes. */}}
{{- define "quorate.command" -}}
{{- $auth := .root.Values.auth -}}
{{ include "quorate.jobSettings" .root }}
containers:
  - name: quoratectl
    {{- include "quorate.image" .root | nindent 4 }}
    command: [/usr/local/bin/quoratectl]
    args: {{- toYaml .args | nindent 6 }}
    {{- $resources := pick (.root.Values.resources | default dict) "limits" }}
    {{- $resources = set $resources "requests" (dict "cpu" "10m" "memory" "32Mi") }}
    resources: {{- .root.Values.jobResources | default $resources | toYaml | nindent 6 }}
    env:
      - name: ETCDCTL_ENDPOINTS
        value: {{ include "quorate.scheme" .root }}://{{ include "quorate.name" .root }}.{{ .root.Release.Namespace }}.svc:2379
      {{- with include "quorate.clientTls" .root }}{{ . | nindent 6 }}{{ end }}
      {{- if $auth.enabled }}
      - name: ETCDCTL_USER
        value: root
      - name: ETCDCTL_PASSWORD
        valueFrom:
          secretKeyRef:
            name: {{ include "quorate.authSecret" .root }}
            key: {{ include "quorate.passwordKey" .root }}
      {{- end }}
    {{- if or .mounts .root.Values.tls.enabled }}
    volumeMounts:
      {{- with .mounts }}{{ toYaml . | nindent 6 }}{{ end }}
      {{- if .root.Values.tls.enabled }}
      - name: tls
        mountPath: /etc/quorate/tls
        readOnly: true
      {{- end }}
    {{- end }}
{{- if or .volumes .root.Values.tls.enabled }}
volumes:
  {{- with .volumes }}{{ toYaml . | nindent 2 }}{{ end }}
  {{- if .root.Values.tls.enabled }}
  - name: tls
    secret:
      secretName: {{ include "quorate.tlsSecret" .root }}
      defaultMode: 0440
      {{- if .root.Values.tls.clusterKeySecret }}
      # Only members get the cluster key.
      items:
        {{- range list "ca.crt" "tls.crt" "tls.key" }}
        - {key: {{ . }}, path: {{ . }}}
        {{- end }}
      {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The items of a list by their names, as JSON. */}}
{{- define "quorate.byName" -}}
{{- $items := dict }}
{{- range . }}{{ $items = set $items .name . }}{{ end }}
{{- toJson $items }}
{{- end }}

{{/* Not empty for a pod that is ready. */}}
{{- define "quorate.isReady" -}}
{{- range dig "status" "conditions" list . }}
{{- if and (eq .type "Ready") (eq .status "True") (not $.metadata.deletionTimestamp) }}true{{ end }}
{{- end }}
{{- end }}

{{/* Not empty if the rendering can look up objects. A cluster returns a list even for a namespace that does not exist.
     Without a cluster, there is no list. */}}
{{- define "quorate.seesCluster" -}}
{{- $set := include "quorate.lookup" (list . "apps/v1" "StatefulSet" (include "quorate.name" .)) | fromJson }}
{{- if $set }}true
{{- else if include "quorate.lookup" (list . "v1" "PersistentVolumeClaim" "") | fromJson }}true
{{- end }}
{{- end }}
