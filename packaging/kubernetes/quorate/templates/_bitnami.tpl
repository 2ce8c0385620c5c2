{{/* Each template in this file prints the obstacles to a takeover of Bitnami's chart, one on each line. */}}

{{- define "quorate.bitnami.obstacles" }}
{{- $name := include "quorate.name" . }}
{{- $bitnami := .Values.bitnami }}
{{- $set := include "quorate.lookup" (list . "apps/v1" "StatefulSet" $name) | fromJson }}
{{- $isOurs := dig "metadata" "annotations" "checksum/pod" "" $set }}
{{- if and $set (not (deepEqual $set.spec.selector.matchLabels $bitnami.selector)) }}
  set bitnami.selector to {{ toJson $set.spec.selector.matchLabels }}
{{- end }}
{{- if or $bitnami.exportTo (not $bitnami.finished) }}
  {{- if or .Values.tls.enabled (include "quorate.peerKey" .) .Values.firstPod .Values.forceNewCluster .Values.restore.file .Values.restore.point (ne .Values.persistence.whenDeleted "Retain") }}
    tls, firstPod, forceNewCluster, restore and persistence.whenDeleted must have their defaults, and peers.keySecret must be none, during a takeover or an export
  {{- end }}
  {{- if or (not .Values.replicaCount) (include "quorate.lookup" (list . "v1" "Pod" (printf "%s-%v" $name .Values.replicaCount)) | fromJson) }}
    set replicaCount to the number of members
  {{- end }}
{{- else if not (or $isOurs (include "quorate.isOffline" .) .Values.restore.file .Values.restore.point) }}
  {{- if not (include "quorate.lookup" (list . "v1" "PersistentVolumeClaim" (printf "data-%s-%v" $name .Values.firstPod)) | fromJson) }}
    bitnami.finished would create an empty cluster, because {{ $name }} has no claim: check fullnameOverride
  {{- end }}
{{- end }}
{{- range until (int .Values.replicaCount) }}
  {{- $podName := printf "%s-%d" $name . }}
  {{- $pod := include "quorate.lookup" (list $ "v1" "Pod" $podName) | fromJson }}
  {{- if not $pod }}
    {{- if not (or $isOurs $bitnami.finished) }}
      there is no pod {{ $podName }}: check fullnameOverride and replicaCount; `helm template` needs --dry-run=server
    {{- end }}
  {{- else if not (hasKey (include "quorate.byName" $pod.spec.containers | fromJson) "quorate") }}
    {{- if or $bitnami.finished $bitnami.exportTo }}
      {{ $podName }} still runs etcd: set bitnami.finished and bitnami.exportTo only after the takeover
    {{- end }}
    {{- include "quorate.bitnami.pod" (list $ $pod) }}
    {{- include "quorate.bitnami.settings" (list $ $pod) }}
    {{- include "quorate.bitnami.monitoring" (list $ $pod) }}
    {{- include "quorate.bitnami.networkPolicy" (list $ $pod) }}
    {{- if eq . 0 }}{{ include "quorate.bitnami.otherObjects" $ }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Arguments: a list of the root and a pod of etcd. */}}
{{- define "quorate.bitnami.pod" }}
{{- $root := first . }}
{{- $pod := last . }}
{{- $name := $pod.metadata.name }}
{{- $etcd := first $pod.spec.containers }}
{{- $volumes := include "quorate.byName" $pod.spec.volumes | fromJson }}
{{- if not (include "quorate.isReady" $pod) }}
  {{ $name }} is not ready: repair it first
{{- end }}
{{- range $key, $value := $root.Values.bitnami.selector }}
  {{- if ne (get $pod.metadata.labels $key) $value }}
    the pods lack the label {{ $key }}={{ $value }}: correct bitnami.selector
  {{- end }}
{{- end }}
{{- with (($etcd.lifecycle).preStop).exec }}
  {{- if ne (join " " .command) "/opt/bitnami/scripts/etcd/prestop.sh" }}
    the pods have an unknown stop hook: remove it first
  {{- else if ne (dig "annotations" "quorate/stop-hook" "" $pod.metadata) "disarmed" }}
    the stop hook of {{ $name }} would remove its member: disarm it first
  {{- end }}
{{- end }}
{{- if or $etcd.command $etcd.args $etcd.envFrom (rest $pod.spec.containers) }}
  a command, arguments, envFrom and sidecars are not supported: remove them first
{{- end }}
{{- $claim := "" }}
{{- $tokenSecret := "" }}
{{- range $etcd.volumeMounts }}
  {{- $path := clean .mountPath }}
  {{- $volume := get $volumes .name }}
  {{- if and (eq $path "/bitnami/etcd") (not .subPath) (not .subPathExpr) }}
    {{- $claim = dig "persistentVolumeClaim" "claimName" "" $volume }}
  {{- else if eq $path "/opt/bitnami/etcd/certs/token" }}
    {{- $tokenSecret = dig "secret" "secretName" "" $volume }}
  {{- else if or (hasPrefix "/bitnami" $path) (and (hasPrefix "/opt/bitnami/etcd/conf" $path) (not (hasKey $volume "emptyDir"))) }}
    the mount at {{ $path }} is not supported
  {{- else if ne $path "/tmp" }}
    {{- range $root.Values.extraEnv }}
      {{- if regexMatch (printf "(^|[=,])%s($|[/,])" (regexQuoteMeta $path)) (toString .value) }}
        {{ .name }} needs the mount at {{ $path }}, which is not supported
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if ne $claim (print "data-" $name) }}
  the data of {{ $name }} is not on the claim data-{{ $name }}
{{- else if (include "quorate.lookup" (list $root "v1" "PersistentVolumeClaim" $claim) | fromJson | dig "metadata" "ownerReferences" list) }}
  the claims can be deleted with their owner: set persistentVolumeClaimRetentionPolicy to Retain first
{{- end }}
{{- if ne $tokenSecret ($root.Values.bitnami.tokenSecret | default "") }}
  set bitnami.tokenSecret to {{ quote $tokenSecret }}
{{- end }}
{{- /* Only their owner can read etcd's files. 1001 is the user of Bitnami's image. */}}
{{- $user := dig "securityContext" "runAsUser" (dig "securityContext" "runAsUser" 1001 $pod.spec) $etcd | int }}
{{- if ne $user (int ($root.Values.podSecurityContext).runAsUser) }}
  set podSecurityContext.runAsUser to {{ $user }}
{{- end }}
{{- end }}

{{/* Arguments: a list of the root and a pod of etcd. */}}
{{- define "quorate.bitnami.settings" }}
{{- $root := first . }}
{{- $variables := include "quorate.byName" (first (last .).spec.containers).env | fromJson }}
{{- $required := dict
  "ETCD_NAME" "$(MY_POD_NAME)"
  "ETCD_DATA_DIR" "/bitnami/etcd/data"
  "ETCD_WAL_DIR" ""
  "ETCD_CONFIG_FILE" ""
  "ETCD_DISASTER_RECOVERY" "no"
  "ETCD_LISTEN_CLIENT_URLS" "http://0.0.0.0:2379"
  "ETCD_INITIAL_ADVERTISE_PEER_URLS" (printf "http://$(MY_POD_NAME).%s:2380" (include "quorate.peers" $root)) }}
{{- /* This chart replaces these variables, or only Bitnami's scripts read them. */}}
{{- $replaced := "^ETCD_(INIT|LISTEN_|ADVERTISE_|ROOT_PASSWORD|LOG_LEVEL|ON_K8S|CLUSTER_DOMAIN|START_FROM_|DISABLE_)" }}
{{- range $name, $variable := $variables }}
  {{- if hasKey $required $name }}
    {{- if or .valueFrom (ne (.value | default "") (get $required $name)) }}
      {{ $name }} is {{ quote .value }}, but only {{ get $required $name | quote }} is supported
    {{- end }}
  {{- else if hasPrefix "ETCD_CFG_" $name }}
    {{ $name }} is not supported: use etcd's own variable
  {{- else if and (hasPrefix "ETCD_" $name) (not (regexMatch $replaced $name)) (not (has $variable $root.Values.extraEnv)) }}
    add {{ toJson $variable }} to extraEnv
  {{- end }}
{{- end }}
{{- range $root.Values.extraEnv }}
  {{- $lacksKey := and (contains "/certs/token/" (toString .value)) (not $root.Values.bitnami.tokenSecret) }}
  {{- $differs := not (deepEqual . (get $variables .name | default .)) }}
  {{- if and (eq .name "ETCD_AUTH_TOKEN") (or $lacksKey $differs) }}
    remove {{ toJson . }} from extraEnv: {{ $lacksKey | ternary "bitnami.tokenSecret is empty" "the pods use other tokens" }}
  {{- end }}
{{- end }}
{{- $hasPassword := or (hasKey $variables "ETCD_ROOT_PASSWORD") (hasKey $variables "ETCD_ROOT_PASSWORD_FILE") }}
{{- if ne $hasPassword $root.Values.auth.enabled }}
  set auth.enabled to {{ $hasPassword }}
{{- end }}
{{- end }}

{{/* Arguments: a list of the root and a pod of etcd. */}}
{{- define "quorate.bitnami.monitoring" }}
{{- $values := (first .).Values }}
{{- $annotations := $values.podAnnotations | default dict }}
{{- $isScraped := eq (dig "metadata" "annotations" "prometheus.io/scrape" "" (last .)) "true" }}
{{- if and $isScraped (not $values.monitoring.serviceMonitor) (not (hasKey $annotations "prometheus.io/scrape")) }}
  Prometheus would lose the pods: add {"prometheus.io/scrape":"true","prometheus.io/port":"2379"} to podAnnotations, or set monitoring.serviceMonitor
{{- end }}
{{- if not (has (get $annotations "prometheus.io/port" | toString) (list "" "2379" "2381")) }}
  set prometheus.io/port in podAnnotations to "2379" or "2381"
{{- end }}
{{- end }}

{{/* Arguments: a list of the root and a pod of etcd. */}}
{{- define "quorate.bitnami.networkPolicy" }}
{{- $root := first . }}
{{- $labels := (last .).metadata.labels }}
{{- $name := include "quorate.name" $root }}
{{- with (include "quorate.lookup" (list $root "networking.k8s.io/v1" "NetworkPolicy" $name) | fromJson).spec }}
  {{- $selectors := list . }}
  {{- range concat (.ingress | default list) (.egress | default list) }}
    {{- $selectors = concat $selectors (.from | default .to | default list) }}
  {{- end }}
  {{- range $selectors }}
    {{- $required := dig "podSelector" "matchLabels" dict . }}
    {{- $selectsPod := deepEqual (merge dict $required $labels) $labels }}
    {{- range $key, $_ := $required }}
      {{- if and $selectsPod (not (hasKey $root.Values.bitnami.selector $key)) }}
        the NetworkPolicy {{ $name }} selects the members by the label {{ $key }}, which the new pods lack: use the labels of bitnami.selector there
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "quorate.bitnami.otherObjects" }}
{{- $name := include "quorate.name" . }}
{{- with include "quorate.lookup" (list . "v1" "Service" $name) | fromJson }}
  {{- if or (ne .spec.type "ClusterIP") .spec.externalIPs (eq (toString .spec.clusterIP) "None") (ne (int (first .spec.ports).port) 2379) }}
    the service {{ $name }} must have only a cluster IP, with the port 2379
  {{- end }}
{{- end }}
{{- $needed := list (include "quorate.lookup" (list . "networking.k8s.io/v1" "NetworkPolicy" $name) | fromJson) }}
{{- with .Values.bitnami.tokenSecret }}
  {{- $secret := include "quorate.lookup" (list $ "v1" "Secret" .) | fromJson }}
  {{- $needed = append $needed $secret }}
  {{- if not $secret }}
    there is no secret {{ . }}: check bitnami.tokenSecret
  {{- end }}
{{- end }}
{{- if .Values.auth.enabled }}
  {{- $secret := include "quorate.lookup" (list . "v1" "Secret" (include "quorate.authSecret" .)) | fromJson }}
  {{- $needed = append $needed $secret }}
  {{- if not (dig "data" (include "quorate.passwordKey" .) "" $secret) }}
    there is no password: check auth.existingSecret and auth.passwordKey
  {{- end }}
{{- end }}
{{- range $needed }}
  {{- $annotations := dig "metadata" "annotations" dict . }}
  {{- if and (hasKey $annotations "meta.helm.sh/release-name") (ne (get $annotations "helm.sh/resource-policy") "keep") }}
    Helm would delete the {{ .kind }} {{ .metadata.name }}: annotate it with helm.sh/resource-policy=keep
  {{- end }}
{{- end }}
{{- end }}
