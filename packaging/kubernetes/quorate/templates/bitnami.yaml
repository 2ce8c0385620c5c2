{{- $name := include "quorate.name" . }}
{{- $bitnami := .Values.bitnami | default dict }}
{{- if $bitnami.selector }}
{{- with regexFindAll "\\S.*" (include "quorate.bitnami.obstacles" .) -1 | uniq }}
{{- fail (printf "cannot take over %s; see docs/bitnami.md:\n- %s" $name (join "\n- " .)) }}
{{- end }}
{{- else if or $bitnami.exportTo $bitnami.finished $bitnami.tokenSecret $bitnami.keepAuth }}
{{- fail "bitnami.selector is empty: see docs/bitnami.md" }}
{{- end }}
{{- if $bitnami.exportTo }}
{{- range until (int .Values.replicaCount) }}
---
# Converts a volume for etcd. The export fails and starts again until the member has stopped and released its lock.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-export-{{ . }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
spec:
  template:
    spec: {{- include "quorate.jobSettings" $ | nindent 6 }}
      initContainers:
        - name: export
          {{- include "quorate.image" $ | nindent 10 }}
          command: [/usr/local/bin/etcd]
          args: [export, --to-version={{ $bitnami.exportTo }}, /volume/data, /volume/exported]
          resources: {{ toJson $.Values.resources }}
          volumeMounts: [{name: data, mountPath: /volume}]
      containers:
        - name: rename
          image: {{ required "bitnami.exportTo requires bitnami.shellImage" $bitnami.shellImage | quote }}
          {{- omit (include "quorate.image" $ | fromYaml) "image" | toYaml | nindent 10 }}
          workingDir: /volume
          command: [sh, -ec]
          # Bitnami's scripts read member_id.
          args:
            - |
              [ -d exported ] || exit 0
              [ ! -f data/member_id ] || cp data/member_id exported
              [ ! -d member_removal.log ] || rmdir member_removal.log
              [ ! -d data ] || mv data "quorate-$(date +%s)"
              mv exported data
              sync .
          resources: {{ toJson $.Values.resources }}
          volumeMounts: [{name: data, mountPath: /volume}]
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: data-{{ $name }}-{{ . }}
{{- end }}
{{- end }}
