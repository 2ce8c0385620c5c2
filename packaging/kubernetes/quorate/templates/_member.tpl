{{/* The template of the members' pods. */}}
{{- define "quorate.memberPod" -}}
{{- $name := include "quorate.name" . }}
{{- $scheme := include "quorate.scheme" . }}
{{- $backup := .Values.continuousBackup | default dict }}
{{- $privateKey := and .Values.restore.point .Values.restore.privateKeySecret }}
{{- $peerKey := include "quorate.peerKey" . }}
{{- $peerScheme := include "quorate.peerScheme" . }}
{{- $host := print "$(POD_NAME)." (include "quorate.peers" .) }}
{{- $peerUrl := printf "%s://%s:2380" $peerScheme $host -}}
metadata:
  labels: {{- include "quorate.memberSelector" . | nindent 4 }}
    {{- $selector := include "quorate.memberSelector" . | fromYaml }}
    {{- range $label, $value := .Values.podLabels }}
    {{- if not (hasKey $selector $label) }}
    {{ quote $label }}: {{ quote $value }}
    {{- end }}
    {{- end }}
  {{- with .Values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  automountServiceAccountToken: false
  # A service with the name "etcd" would otherwise create variables such as ETCD_PORT, which the server reads.
  enableServiceLinks: false
  {{- with .Values.serviceAccountName }}
  serviceAccountName: {{ . }}
  {{- end }}
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ . }}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.topologySpreadConstraints }}
  topologySpreadConstraints: {{- toYaml . | nindent 4 }}
  {{- end }}
  affinity:
    {{- if .Values.affinity }}
    {{- toYaml .Values.affinity | nindent 4 }}
    {{- else }}
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{- include "quorate.memberSelector" . | nindent 16 }}
    {{- end }}
  securityContext: {{- toYaml .Values.podSecurityContext | nindent 4 }}
  {{- if or .Values.restore.file .Values.restore.point }}
  initContainers:
    - name: restore
      {{- include "quorate.image" . | nindent 6 }}
      {{- if .Values.restore.point }}
      {{- with .Values.restore.credentialsSecret | default $backup.credentialsSecret }}
      envFrom:
        - secretRef:
            name: {{ . }}
      {{- end }}
      command: [/usr/local/bin/etcd]
      args:
        - restore
        - {{ print "--from=" (.Values.restore.from | default $backup.to | required "restore.point requires continuousBackup.to or restore.from") | quote }}
        - {{ print "--point=" .Values.restore.point | quote }}
        {{- if $privateKey }}
        - --private-key-file=/etc/quorate/backup/backup.key
        {{- end }}
      {{- else }}
      command: [/usr/local/bin/etcd]
      args:
        - restore
        - /backups/{{ .Values.restore.file }}
      {{- end }}
        - --data-dir=/var/lib/etcd/data
        # This container runs again at each restart of the pod.
        - --skip-if-exists
        - --name=$(POD_NAME)
        - --initial-cluster=$(POD_NAME)={{ $peerUrl }}
        - --initial-advertise-peer-urls={{ $peerUrl }}
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
      {{- with .Values.resources }}
      resources: {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - name: data
          mountPath: /var/lib/etcd
        {{- if $privateKey }}
        - name: private-key
          mountPath: /etc/quorate/backup
          readOnly: true
        {{- end }}
        {{- if .Values.restore.file }}
        - name: backups
          mountPath: /backups
          readOnly: true
        {{- end }}
  {{- end }}
  containers:
    - name: quorate
      {{- include "quorate.image" . | nindent 6 }}
      command: [/usr/local/bin/etcd]
      args:
        - --name=$(POD_NAME)
        - --data-dir=/var/lib/etcd/data
        {{- if include "quorate.isTakeover" . }}
        # Members that find no data must not create an empty cluster.
        - --initial-cluster-state=existing
        - --hold-cluster-version
        {{- else }}
        - --initial-cluster-state=auto
        {{- end }}
        - --initial-cluster-token={{ $name }}
        - --listen-peer-urls={{ $peerScheme }}://{{ .Values.listenAddress }}:2380
        - --initial-advertise-peer-urls={{ $peerUrl }}
        - --listen-client-urls={{ $scheme }}://{{ .Values.listenAddress }}:2379
        - --advertise-client-urls={{ $scheme }}://{{ $host }}:2379
        - --listen-metrics-urls=http://{{ .Values.listenAddress }}:2381
        {{- if .Values.tls.clusterKeySecret }}
        {{- $service := printf "%s.%s.svc" $name .Release.Namespace }}
        - --cluster-key-file=/etc/quorate/tls/cluster.pem
        - --tls-extra-names={{ $name }},{{ $service }},{{ $service }}.{{ .Values.clusterDomain }},$(POD_NAME).{{ include "quorate.peerService" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
        {{- else if .Values.tls.enabled }}
        - --cert-file=/etc/quorate/tls/tls.crt
        - --key-file=/etc/quorate/tls/tls.key
        - --trusted-ca-file=/etc/quorate/tls/ca.crt
        - --client-cert-auth
        {{- end }}
        {{- if $peerKey }}
        - --peer-cert-file=/etc/quorate/peer/tls.crt
        - --peer-key-file=/etc/quorate/peer/tls.key
        - --peer-trusted-ca-file=/etc/quorate/peer/ca.crt
        - --peer-client-cert-auth
        # Only members have a certificate of this CA, and DNS does not know the address of a new pod at once.
        - --peer-skip-client-san-verification
        {{- else if and .Values.tls.enabled (not .Values.tls.clusterKeySecret) }}
        - --peer-cert-file=/etc/quorate/tls/tls.crt
        - --peer-key-file=/etc/quorate/tls/tls.key
        - --peer-trusted-ca-file=/etc/quorate/tls/ca.crt
        - --peer-client-cert-auth
        {{- end }}
        {{- /* Bitnami's pods can have a password while authentication is disabled. */}}
        {{- if and .Values.auth.enabled (not (include "quorate.isTakeover" .)) (not (.Values.bitnami).keepAuth) }}
        # An image that does not know this flag fails to start. It would ignore a variable, and serve all clients.
        - --root-password-file=/etc/quorate/auth/password
        {{- end }}
        {{- if $backup.to }}
        - {{ print "--backup-to=" $backup.to | quote }}
        - {{ print "--backup-interval=" ($backup.interval | default "1s") | quote }}
        - {{ print "--backup-retention=" ($backup.retention | default "168h") | quote }}
        {{- if $backup.publicKeySecret }}
        - --backup-public-key-file=/etc/quorate/backup/backup.pub
        {{- end }}
        {{- end }}
        {{- if .Values.forceNewCluster }}
        - --force-new-cluster
        {{- end }}
        {{- /* Helm reads `--set extraArgs={}` as a list with an empty string. */}}
        {{- range compact (.Values.extraArgs | default list) }}
        - {{ . | quote }}
        {{- end }}
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: ETCD_INITIAL_CLUSTER
          valueFrom:
            configMapKeyRef:
              name: {{ $name }}-members
              key: initial-cluster
        {{- if .Values.compactNearQuota }}
        # An image without this setting ignores the variable.
        - name: ETCD_COMPACT_NEAR_QUOTA
          value: "true"
        {{- else if not (regexMatch "-compact-near-quota|ETCD_COMPACT_NEAR_QUOTA" (toJson (list .Values.extraArgs .Values.extraEnv))) }}
        # Without this variable, members would compact as soon as the cluster has tenants.
        - name: ETCD_COMPACT_NEAR_QUOTA
          value: "false"
        {{- end }}
        {{- /* A member rejects a setting that is both a flag and a variable. */}}
        {{- if not (regexMatch "--close-when-cut-off|ETCD_CLOSE_WHEN_CUT_OFF" (toJson (list .Values.extraArgs .Values.extraEnv))) }}
        # Behind a Service, a client that loses its connection during a loss of the quorum finds no ready pod, and backs off.
        - name: ETCD_CLOSE_WHEN_CUT_OFF
          value: "false"
        {{- end }}
        {{- if not (regexMatch "--stay-removed|ETCD_STAY_REMOVED" (toJson (list .Values.extraArgs .Values.extraEnv))) }}
        # A StatefulSet that grows again starts removed members on their old volumes.
        - name: ETCD_STAY_REMOVED
          value: "false"
        {{- end }}
        # For `kubectl exec`.
        - name: ETCDCTL_ENDPOINTS
          value: {{ $scheme }}://{{ if .Values.tls.enabled }}localhost{{ else }}127.0.0.1{{ end }}:2379
        {{- with include "quorate.clientTls" . }}{{ . | nindent 8 }}{{ end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $backup.credentialsSecret }}
      envFrom:
        - secretRef:
            name: {{ . }}
      {{- end }}
      ports:
        - name: client
          containerPort: 2379
        - name: peer
          containerPort: 2380
        - name: metrics
          containerPort: 2381
      {{- if and (not (include "quorate.isOffline" .)) (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
      # The service sends new connections to this pod for a moment after its deletion.
      lifecycle:
        preStop:
          sleep:
            seconds: 5
      {{- end }}
      # A member can wait for the others for a long time before it starts. It has an hour, because a restart does not
      # help.
      startupProbe:
        httpGet:
          path: /livez
          port: metrics
        periodSeconds: 5
        failureThreshold: 720
      livenessProbe:
        httpGet:
          path: /livez
          port: metrics
        periodSeconds: 10
        timeoutSeconds: 15
        failureThreshold: 8
      readinessProbe:
        httpGet:
          path: /readyz
          port: metrics
        periodSeconds: 5
        timeoutSeconds: 3
      {{- with .Values.resources }}
      resources: {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - name: data
          mountPath: /var/lib/etcd
        # For commands that read a backup.
        - name: temporary
          mountPath: /tmp
        {{- if .Values.tls.enabled }}
        - name: tls
          mountPath: /etc/quorate/tls
          readOnly: true
        {{- end }}
        {{- if $peerKey }}
        - name: peer-key
          mountPath: /etc/quorate/peer
          readOnly: true
        {{- end }}
        {{- if .Values.auth.enabled }}
        - name: auth
          mountPath: /etc/quorate/auth
          readOnly: true
        {{- end }}
        {{- if $backup.publicKeySecret }}
        - name: public-key
          mountPath: /etc/quorate/backup
          readOnly: true
        {{- end }}
        {{- if (.Values.bitnami).tokenSecret }}
        - name: token-key
          mountPath: /opt/bitnami/etcd/certs/token
          readOnly: true
        {{- end }}
  volumes:
    - name: temporary
      emptyDir: {}
    {{- with (.Values.bitnami).tokenSecret }}
    - name: token-key
      secret:
        secretName: {{ . }}
        defaultMode: 0440
    {{- end }}
    {{- with $backup.publicKeySecret }}
    - name: public-key
      secret:
        secretName: {{ . }}
    {{- end }}
    {{- with $privateKey }}
    - name: private-key
      secret:
        secretName: {{ . }}
    {{- end }}
    {{- if .Values.auth.enabled }}
    - name: auth
      secret:
        secretName: {{ include "quorate.authSecret" . }}
        items:
          - key: {{ include "quorate.passwordKey" . }}
            path: password
    {{- end }}
    {{- if .Values.tls.enabled }}
    - name: tls
      secret:
        secretName: {{ include "quorate.tlsSecret" . }}
        defaultMode: 0440
    {{- end }}
    {{- with $peerKey }}
    - name: peer-key
      secret:
        secretName: {{ . }}
        defaultMode: 0440
    {{- end }}
    {{- if .Values.restore.file }}
    - name: backups
      persistentVolumeClaim:
        claimName: {{ .Values.restore.existingClaim | default .Values.backup.existingClaim | default (printf "%s-backups" $name) }}
    {{- end }}
{{- end }}
