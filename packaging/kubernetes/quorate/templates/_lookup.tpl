{{/* An object of the cluster as JSON, or {}. Arguments: a list of the root, the API version, the kind and the name. An
     empty name returns the list of all such objects. Tests replace this file. */}}
{{- define "quorate.lookup" -}}
{{ lookup (index . 1) (index . 2) (first .).Release.Namespace (last .) | toJson }}
{{- end }}
