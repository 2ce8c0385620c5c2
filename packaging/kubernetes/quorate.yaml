# Generated from the chart, for the namespace `default`:
# helm template quorate quorate --no-hooks --kube-version=1.30
---
# Source: quorate/templates/services.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
      app.kubernetes.io/component: member

---
# Source: quorate/templates/statefulset.yaml
# New members read this list when they start. It is not in the StatefulSet, because a change there restarts all members.
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-members
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
data:
  initial-cluster: "quorate-0=http://quorate-0.quorate-peers.default.svc:2380,quorate-1=http://quorate-1.quorate-peers.default.svc:2380,quorate-2=http://quorate-2.quorate-peers.default.svc:2380"
---
# Source: quorate/templates/services.yaml
# For clients: a ready member.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
spec:
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: member
  ports:
    - name: client
      port: 2379
      targetPort: client
---
# Source: quorate/templates/services.yaml
# The names of the pods. Members need them before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: quorate-peers
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: member
  ports:
    - name: client
      port: 2379
      targetPort: client
    - name: peer
      port: 2380
      targetPort: peer
    - name: metrics
      port: 2381
      targetPort: metrics
---
# Source: quorate/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
  annotations:
    checksum/pod: "ffd39558562c935bce595f9a1052eeb97ca7fd3851278077d2952696b8c3cdc4"
    quorate/upgrade-guard: policy
spec:
  replicas: 3
  minReadySeconds: 35
  serviceName: quorate-peers
  # The members of a new cluster wait for each other, so they must start together.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
      app.kubernetes.io/component: member
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/component: member
    spec:
      automountServiceAccountToken: false
      # A service with the name "etcd" would otherwise create variables such as ETCD_PORT, which the server reads.
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: quorate
                    app.kubernetes.io/instance: quorate
                    app.kubernetes.io/component: member
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: quorate
          image: "localhost/quorate:v0.4.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          command: [/usr/local/bin/etcd]
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/etcd/data
            - --initial-cluster-state=auto
            - --initial-cluster-token=quorate
            - --listen-peer-urls=http://0.0.0.0:2380
            - --initial-advertise-peer-urls=http://$(POD_NAME).quorate-peers.default.svc:2380
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(POD_NAME).quorate-peers.default.svc:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: ETCD_INITIAL_CLUSTER
              valueFrom:
                configMapKeyRef:
                  name: quorate-members
                  key: initial-cluster
            # An image without this setting ignores the variable.
            - name: ETCD_COMPACT_NEAR_QUOTA
              value: "true"
            # Behind a Service, a client that loses its connection during a loss of the quorum finds no ready pod, and backs off.
            - name: ETCD_CLOSE_WHEN_CUT_OFF
              value: "false"
            # A StatefulSet that grows again starts removed members on their old volumes.
            - name: ETCD_STAY_REMOVED
              value: "false"
            # For `kubectl exec`.
            - name: ETCDCTL_ENDPOINTS
              value: http://127.0.0.1:2379
          ports:
            - name: client
              containerPort: 2379
            - name: peer
              containerPort: 2380
            - name: metrics
              containerPort: 2381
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
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
          volumeMounts:
            - name: data
              mountPath: /var/lib/etcd
            # For commands that read a backup.
            - name: temporary
              mountPath: /tmp
      volumes:
        - name: temporary
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 8Gi

---
# Source: quorate/templates/upgrade-guard.yaml
# Pauses an upgrade while a member is not ready. It needs rights for the whole cluster; upgradeGuard=none omits it.
# Helm keeps this policy and its binding: after the last binding for StatefulSets is deleted, an API server up to 1.37 has
# outdated copies of them until it restarts.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: quorate.default.upgrade-guard
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
  annotations:
    helm.sh/resource-policy: keep
spec:
  failurePolicy: Ignore
  paramKind:
    apiVersion: apps/v1
    kind: StatefulSet
  matchConstraints:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: "default"
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/component: member
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods]
        operations: [DELETE]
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
# Source: quorate/templates/upgrade-guard.yaml
# The guard for an API server with outdated StatefulSets, whose pods stay current. It cannot notice a missing pod.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: quorate.default.upgrade-guard-pods
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
spec:
  failurePolicy: Ignore
  paramKind:
    apiVersion: v1
    kind: Pod
  matchConstraints:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: "default"
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/component: member
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods]
        operations: [DELETE]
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
        0 <= variables.otherIndex && variables.otherIndex < variables.index && variables.index < 3
    - name: isReady
      expression: >-
        !has(oldObject.metadata.deletionTimestamp) &&
        oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
    - name: isOtherReady
      expression: >-
        !has(params.metadata.deletionTimestamp) &&
        params.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
  validations:
    - expression: >-
        !(variables.isByController && variables.bothRemain && variables.isReady) || variables.isOtherReady
      message: the upgrade waits for a member that is not ready; repair or delete the pod of that member
---
# Source: quorate/templates/upgrade-guard.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: quorate.default.upgrade-guard
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
  annotations:
    helm.sh/resource-policy: keep
spec:
  policyName: quorate.default.upgrade-guard
  validationActions: [Deny]
  paramRef:
    name: quorate
    namespace: default
    parameterNotFoundAction: Allow
---
# Source: quorate/templates/upgrade-guard.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: quorate.default.upgrade-guard-pods
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
spec:
  policyName: quorate.default.upgrade-guard-pods
  validationActions: [Deny]
  paramRef:
    selector:
      matchLabels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/component: member
    namespace: default
    parameterNotFoundAction: Allow
