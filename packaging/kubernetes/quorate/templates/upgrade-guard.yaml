{{- /* A StatefulSet with parallel pods replaces them from the highest number down. It does not check whether those with
       lower numbers are ready, and it ignores the disruption budget. */}}
{{- define "quorate.memberDeletions" -}}
namespaceSelector:
  matchLabels:
    kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}
objectSelector:
  matchLabels: {{- include "quorate.memberSelector" . | nindent 4 }}
resourceRules:
  - apiGroups: [""]
    apiVersions: [v1]
    resources: [pods]
    operations: [DELETE]
{{- end }}
{{- /* The argument is the name of a variable with a pod. */}}
{{- define "quorate.isReadyInCel" -}}
>-
        !has({{ . }}.metadata.deletionTimestamp) &&
        {{ . }}.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
{{- end }}
{{- define "quorate.upgradeGuard" }}
{{- $guard := .Values.upgradeGuard | default "auto" }}
{{- $hasPolicies := semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
{{- if and (eq $guard "policy") (not $hasPolicies) }}
{{- fail "upgradeGuard=policy requires Kubernetes 1.30 or later: use upgradeGuard=auto, with which only `helm upgrade` checks that all pods are ready" }}
{{- end }}
{{- /* Without a view of the cluster, as with `helm template`, the pods cannot be checked here. */}}
{{- if and (eq $guard "auto") $hasPolicies (not (include "quorate.seesCluster" .)) }}
{{- $guard = "policy" }}
{{- end }}
{{- $guard }}
{{- end }}
{{- $name := include "quorate.name" . }}
{{- $guard := include "quorate.upgradeGuard" . }}
{{- if eq $guard "policy" }}
{{- $policy := printf "%s.%s.upgrade-guard" $name .Release.Namespace }}
# Pauses an upgrade while a member is not ready. It needs rights for the whole cluster; upgradeGuard=none omits it.
# Helm keeps this policy and its binding: after the last binding for StatefulSets is deleted, an API server up to 1.37 has
# outdated copies of them until it restarts.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  failurePolicy: Ignore
  paramKind:
    apiVersion: apps/v1
    kind: StatefulSet
  matchConstraints: {{- include "quorate.memberDeletions" . | nindent 4 }}
  matchConditions:
    - name: is-enabled
      expression: params.metadata.?annotations[?'quorate/upgrade-guard'].hasValue()
    # The StatefulSet changes after its pods. An older one is an outdated copy.
    - name: is-current
      expression: int(params.metadata.resourceVersion) > int(oldObject.metadata.resourceVersion)
  variables:
    - name: index
      expression: int(oldObject.metadata.labels['apps.kubernetes.io/pod-index']) - params.spec.?ordinals.?start.orValue(0)
    - name: remains
      expression: >-
        !has(params.metadata.deletionTimestamp) && variables.index >= 0 && variables.index < params.spec.replicas
    - name: isReady
      expression: {{ include "quorate.isReadyInCel" "oldObject" }}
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
  annotations:
    helm.sh/resource-policy: keep
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
  paramRef:
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
    parameterNotFoundAction: Allow
---
{{- $first := int .Values.firstPod }}
{{- $count := ternary 0 (int .Values.replicaCount) (not (empty (.Values.bitnami).exportTo)) }}
# The guard for an API server with outdated StatefulSets, whose pods stay current. It cannot notice a missing pod.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}-pods
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  failurePolicy: Ignore
  paramKind:
    apiVersion: v1
    kind: Pod
  matchConstraints: {{- include "quorate.memberDeletions" . | nindent 4 }}
  variables:
    # kubectl and the garbage collector set this option. The controller of the StatefulSet does not.
    - name: isByController
      expression: "!has(request.options.propagationPolicy)"
    - name: index
      expression: int(oldObject.metadata.labels['apps.kubernetes.io/pod-index'])
    - name: otherIndex
      expression: int(params.metadata.labels['apps.kubernetes.io/pod-index'])
    # The controller itself waits for the pods with higher numbers.
    - name: bothRemain
      expression: >-
        {{ $first }} <= variables.otherIndex && variables.otherIndex < variables.index && variables.index < {{ add $first $count }}
    - name: isReady
      expression: {{ include "quorate.isReadyInCel" "oldObject" }}
    - name: isOtherReady
      expression: {{ include "quorate.isReadyInCel" "params" }}
  validations:
    - expression: >-
        !(variables.isByController && variables.bothRemain && variables.isReady) || variables.isOtherReady
      message: the upgrade waits for a member that is not ready; repair or delete the pod of that member
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}-pods
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  policyName: {{ $policy }}-pods
  validationActions: [Deny]
  paramRef:
    selector:
      matchLabels: {{- include "quorate.memberSelector" . | nindent 8 }}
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
