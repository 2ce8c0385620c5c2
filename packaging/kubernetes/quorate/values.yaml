# For the `condition` of a chart that depends on this one. This chart does not read it.
enabled: true

# Number of members: 3 continue with one failure, 5 with two. Before you reduce it, read "Scale" in docs/kubernetes.md.
replicaCount: 3

image:
  # A local name: load the image on each node, or set the name in your own registry. See docs/kubernetes.md.
  repository: localhost/quorate
  # The default is the appVersion of the chart.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Names of all objects. The default is the name of the release, with "quorate".
fullnameOverride: ""

# The domain of the cluster's DNS, for the names in certificates.
clusterDomain: cluster.local

# Address on which members listen. Clusters with IPv6 only need "[::]".
listenAddress: 0.0.0.0

# Members compact the older half of the history when their store is nearly full, so that writes continue.
compactNearQuota: true

# Flags of the server, such as --auto-compaction-retention=1h or --repair=keep-id, and variables.
extraArgs: []
extraEnv: []

persistence:
  size: 8Gi
  # An empty name selects the default class. The class should be a local SSD or of similar speed.
  storageClass: ""
  # What happens to the volumes of the members when the release is deleted: Retain or Delete.
  whenDeleted: Retain

tls:
  # Encrypts all connections, and accepts only clients and members with a certificate.
  enabled: false
  # A secret with a cluster key, and with a client's certificate for the jobs: see "Kubernetes" in docs/production.md. The
  # members then sign their own certificates for both ports, and need no peers.keySecret.
  clusterKeySecret: ""
  # A secret with ca.crt, tls.crt and tls.key. The certificate must be valid for servers and clients, and for the names in
  # docs/kubernetes.md. An empty name makes cert-manager create the secret.
  existingSecret: ""
  # The issuer for cert-manager, as in {name: company-ca, kind: ClusterIssuer}. Without a name, the chart creates a CA.
  issuerRef: {}

auth:
  # Clients need a user and a password. The members create the user root before they serve clients.
  enabled: false
  # A secret with the password of the user root, and its key in that secret.
  existingSecret: ""
  passwordKey: password

peers:
  # A secret with ca.crt, tls.crt and tls.key for the peer port, from a CA that signs nothing else; or "none". If it is
  # empty, an existing release keeps what it has, and a new one with `auth` or `tls` generates a key. `helm template` cannot
  # tell them apart, and then requires this value. No upgrade can change it. See docs/kubernetes-peer-key.md.
  keySecret: ""

# Takes over a release of Bitnami's chart for etcd. Follow docs/bitnami.md.
bitnami:
  # The matchLabels of its StatefulSet, whose name belongs in fullnameOverride. Keep both values after the takeover.
  selector: {}
  # Its secret with the key for signed tokens.
  tokenSecret: ""
  # The members do not enable authentication, even after `finished`. Only the jobs then use the password of `auth`.
  keepAuth: false
  # Set it when all members run Quorate. Until then, no member can be added or removed.
  finished: false
  # A release of etcd, such as "3.5". It stops all members, and converts their volumes for that release.
  exportTo: ""
  # An image with a shell for that conversion, such as Bitnami's.
  shellImage: ""

backup:
  enabled: false
  schedule: "0 */6 * * *"
  # Number of backups to keep.
  keep: 28
  size: 20Gi
  storageClass: ""
  # A claim for the backups. An empty name makes the chart create one, which stays when the release is deleted.
  existingClaim: ""

# See docs/continuous-backup.md.
continuousBackup:
  # s3://bucket/prefix
  to: ""
  # A Secret with the variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, and AWS_REGION or AWS_ENDPOINT_URL.
  credentialsSecret: ""
  # A Secret with the entry backup.pub, to encrypt the backup.
  publicKeySecret: ""
  interval: 1s
  retention: 168h

restore:
  # A point of the continuous backup, from `quorate restore --dry-run`. It is used like `file`.
  point: ""
  # The location to read, and a Secret with its variables. The defaults are those of `continuousBackup`. The members do not
  # write to this location.
  from: ""
  credentialsSecret: ""
  # A Secret with the entry backup.key. Only the restore receives it.
  privateKeySecret: ""
  # Name of a backup, such as 2026-05-31T180000Z.db, for the first start of a new release with one member. See "Restore" in
  # docs/kubernetes.md.
  file: ""
  # The claim with the backup. The default is that of `backup`.
  existingClaim: ""

monitoring:
  # Objects for the Prometheus Operator.
  serviceMonitor: false
  alerts: false
  # A ConfigMap with the dashboard, for the sidecar of Grafana's chart.
  dashboard: false
  interval: 30s
  # The port for the ServiceMonitor: metrics (2381) or client (2379). With TLS, it is always metrics.
  port: metrics
  # Labels by which Prometheus selects the ServiceMonitor and the alerts.
  labels: {}

# Voluntary disruptions, such as drained nodes, stop one member at a time.
podDisruptionBudget: true

# Keeps an upgrade from stopping a member while another one is down: auto, policy or none. See "Upgrades" in
# docs/kubernetes.md.
upgradeGuard: auto

# The pause of an upgrade after each member. It must be longer than the time for which the cluster's DNS caches an address.
minReadySeconds: 35

resources:
  requests:
    cpu: 100m
    memory: 256Mi
# Resources of the jobs. By default they request 10m and 32Mi, and have the limits of the members.
jobResources: {}

# Number of the first pod, and whether its member continues alone. See "The quorum is lost" in docs/recovery.md.
firstPod: 0
forceNewCluster: false

# Further labels of the members. They cannot replace those by which the chart selects its pods.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# The default prefers a node of its own for each member.
affinity: {}
topologySpreadConstraints: []

serviceAccountName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
