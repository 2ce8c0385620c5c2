{{/* The peers' key: a secret with a CA and a certificate that only the members have.

     Members with different keys cannot reach each other, so a rolling upgrade must never change the key or the scheme. The
     claims of the members record the name of the secret, because they last as long as the data. A release without a key
     has no such annotation. Kubernetes rejects a change of the claim template, which also protects a rendering that cannot
     see the cluster. */}}

{{- define "quorate.generatedPeerKey" -}}
{{ include "quorate.name" . }}-peer-key
{{- end }}

{{/* The peers' key that the cluster records: the name of its secret, "none", "<new>" if the release has neither a
     StatefulSet nor claims, or "<unknown>" if the rendering cannot see the cluster. */}}
{{- define "quorate.installedPeerKey" -}}
{{- $name := include "quorate.name" . }}
{{- $set := include "quorate.lookup" (list . "apps/v1" "StatefulSet" $name) | fromJson }}
{{- $claims := dig "spec" "volumeClaimTemplates" list $set }}
{{- $key := "none" }}
{{- if not $set }}
  {{- $list := include "quorate.lookup" (list . "v1" "PersistentVolumeClaim" "") | fromJson }}
  {{- range $list.items }}
    {{- if regexMatch (printf "^data-%s-[0-9]+$" (regexQuoteMeta $name)) .metadata.name }}
      {{- $claims = append $claims . }}
    {{- end }}
  {{- end }}
  {{- if not (include "quorate.seesCluster" .) }}
    {{- $key = "<unknown>" }}
  {{- else if not $claims }}
    {{- $key = "<new>" }}
  {{- end }}
{{- end }}
{{- range $claims }}
  {{- $key = dig "metadata" "annotations" "quorate/peer-key" $key . }}
{{- end }}
{{- $key }}
{{- end }}

{{/* The name of the secret with the peers' key. It is empty if they have none, or use the cluster key. */}}
{{- define "quorate.peerKey" -}}
{{- $key := (.Values.peers).keySecret }}
{{- $installed := include "quorate.installedPeerKey" . }}
{{- $needsKey := and (or .Values.auth.enabled .Values.tls.enabled) (not .Values.tls.clusterKeySecret) }}
{{- if not (has $installed (list "<new>" "<unknown>")) }}
  {{- if and $key (ne $key $installed) }}
    {{- fail (printf "peers.keySecret is %s, but the members or their volumes use %s, and an upgrade cannot change that: set peers.keySecret=%s, or follow \"Add or change the key\" in docs/kubernetes-peer-key.md" $key $installed $installed) }}
  {{- end }}
  {{- $key = $installed }}
{{- else if and $needsKey (not $key) }}
  {{- if eq $installed "<unknown>" }}
    {{- fail "peers.keySecret is empty, and this rendering cannot see the cluster: for a new release, set it to the name of a secret with a key for the peers; for an existing release without such a key, set it to none; see docs/kubernetes-peer-key.md" }}
  {{- end }}
  {{- $key = include "quorate.generatedPeerKey" . }}
{{- end }}
{{- if and $key (ne $key "none") }}
  {{- if .Values.tls.clusterKeySecret }}
    {{- fail (printf "tls.clusterKeySecret would replace the peers' key %s: remove that value, or use peers.keySecret=none; see docs/kubernetes-peer-key.md" $key) }}
  {{- end }}
  {{- if and .Values.tls.enabled (eq $key (include "quorate.tlsSecret" .)) }}
    {{- fail (printf "peers.keySecret is %s, whose CA also signs for clients: name a secret with a CA of its own" $key) }}
  {{- end }}
  {{- $key }}
{{- end }}
{{- end }}

{{- define "quorate.peerScheme" -}}
{{ if or (include "quorate.peerKey" .) .Values.tls.enabled }}https{{ else }}http{{ end }}
{{- end }}
