{{- $name := include "quorate.generatedPeerKey" . }}
{{- if eq (include "quorate.peerKey" .) $name }}
{{- $secret := include "quorate.lookup" (list . "v1" "Secret" $name) | fromJson }}
{{- $data := dict }}
{{- if $secret }}
  {{- /* Helm cannot adopt a secret that the operator has created. */}}
  {{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $secret) .Release.Name }}
    {{- $data = $secret.data }}
  {{- end }}
{{- else if not (.Values.peers).keySecret }}
  {{- if ne (include "quorate.installedPeerKey" .) "<new>" }}
    {{- fail (printf "the secret %s with the peers' key is missing: restore it, or follow \"Create a key\" in docs/kubernetes-peer-key.md" $name) }}
  {{- end }}
  {{- /* The key of the CA is not stored, so nothing can renew the certificate, or sign another one. */}}
  {{- $days := 36500 }}
  {{- $ca := genCA (print $name "-ca") $days }}
  {{- $peer := genSignedCert $name nil (list (print "*." (include "quorate.peers" .))) $days $ca }}
  {{- $data = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $peer.Cert) "tls.key" (b64enc $peer.Key) }}
{{- end }}
{{- with $data }}
# The peers' key. Like the volumes of the members, it stays when the release is deleted.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
