{{- /* A StatefulSet with parallel pods replaces them from the highest number down. It does not check whether those with
       lower numbers are ready, and it ignores the disruption budget. */}}
{{- $name := include "quorate.name" . }}
{{- $guard := .Values.upgradeGuard | default "auto" }}
{{- $hasPolicies := semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
{{- if and (eq $guard "policy") (not $hasPolicies) }}
{{- fail "upgradeGuard=policy requires Kubernetes 1.30 or later: use upgradeGuard=auto, with which only `helm upgrade` checks that all pods are ready" }}
{{- end }}
{{- /* Without a view of the cluster, as with `helm template`, the pods cannot be checked here. */}}
{{- if and (eq $guard "auto") $hasPolicies (not (include "quorate.seesCluster" .)) }}
{{- $guard = "policy" }}
{{- end }}
{{- if eq $guard "policy" }}
{{- $policy := printf "%s.%s.upgrade-guard" $name .Release.Namespace }}
# Pauses an upgrade while a member is not ready. It needs rights for the whole cluster; upgradeGuard=none omits it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  failurePolicy: Ignore
  paramKind:
    apiVersion: apps/v1
    kind: StatefulSet
  matchConstraints:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}
    objectSelector:
      matchLabels: {{- include "quorate.memberSelector" . | nindent 8 }}
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods]
        operations: [DELETE]
  variables:
    - name: index
      expression: int(oldObject.metadata.labels['apps.kubernetes.io/pod-index']) - params.spec.?ordinals.?start.orValue(0)
    - name: remains
      expression: >-
        !has(params.metadata.deletionTimestamp) && variables.index >= 0 && variables.index < params.spec.replicas
    - name: isReady
      expression: >-
        !has(oldObject.metadata.deletionTimestamp) &&
        oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
    # The controller deletes the first pod before it writes the new revision into the status.
    - name: isOutdated
      expression: >-
        params.metadata.generation != params.status.observedGeneration ||
        oldObject.metadata.labels['controller-revision-hash'] != params.status.updateRevision
  validations:
    - expression: >-
        !(variables.remains && variables.isReady && variables.isOutdated) ||
        params.status.?readyReplicas.orValue(0) >= params.spec.replicas
      message: the upgrade waits for a member that is not ready; repair or delete the pod of that member
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
  paramRef:
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
    parameterNotFoundAction: Allow
{{- else if eq $guard "auto" }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $checksum := include "quorate.memberPod" . | sha256sum }}
{{- if and $set (ne $checksum (dig "metadata" "annotations" "checksum/pod" "" $set)) }}
{{- /* Only the pods that exist before and after the upgrade are replaced. */}}
{{- $start := dig "spec" "ordinals" "start" 0 $set }}
{{- $end := min (add $start $set.spec.replicas) (add .Values.firstPod .Values.replicaCount) }}
{{- $down := "" }}
{{- range $number := untilStep (int (max $start .Values.firstPod)) (int $end) 1 }}
  {{- $podName := printf "%s-%d" $name $number }}
  {{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName }}
  {{- if not (include "quorate.isReady" $pod) }}
    {{- $down = $podName }}
  {{- else if $down }}
    {{- fail (printf "%s is not ready, and this upgrade would also stop %s: repair that pod first, or set upgradeGuard=none" $down $podName) }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
