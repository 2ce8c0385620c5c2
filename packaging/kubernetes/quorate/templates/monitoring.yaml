{{- $name := include "quorate.name" . }}
{{- if .Values.monitoring.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: {{ if .Values.tls.enabled }}metrics{{ else }}{{ .Values.monitoring.port | default "metrics" }}{{ end }}
      interval: {{ .Values.monitoring.interval }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
{{- end }}
{{- if .Values.monitoring.alerts }}
---
# The job of the metrics is the service that the ServiceMonitor selects.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
{{- $all := "job=~\".*(etcd|quorate).*\"" }}
{{- $own := printf "namespace=%q,job=%q" .Release.Namespace (include "quorate.peerService" .) }}
spec: {{- .Files.Get "files/alerts.yaml" | replace $all $own | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  quorate.json: {{- .Files.Get "files/dashboard.json" | toYaml | indent 1 }}
{{- end }}
