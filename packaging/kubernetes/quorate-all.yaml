# Generated from the chart, for the namespace `default`:
# helm template quorate quorate --no-hooks --kube-version=1.30 --set tls.enabled=true --set auth.enabled=true --set auth.existingSecret=root-password --set peers.keySecret=peer-key --set backup.enabled=true --set monitoring.serviceMonitor=true --set monitoring.alerts=true --set monitoring.dashboard=true --set monitoring.labels.release=prometheus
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
# Source: quorate/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-dashboard
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
    grafana_dashboard: "1"
data:
  quorate.json: |
   {
     "title": "Quorate",
     "uid": "quorate",
     "description": "A cluster of Quorate or etcd.",
     "tags": ["quorate", "etcd"],
     "schemaVersion": 39,
     "editable": true,
     "refresh": "30s",
     "time": {"from": "now-1h", "to": "now"},
     "graphTooltip": 1,
     "templating": {
       "list": [
         {"name": "datasource", "label": "data source", "type": "datasource", "query": "prometheus"},
         {
           "name": "job",
           "label": "job",
           "type": "query",
           "datasource": {"type": "prometheus", "uid": "${datasource}"},
           "query": {"query": "label_values(etcd_server_has_leader, job)", "refId": "job"},
           "refresh": 2,
           "sort": 1
         },
         {
           "name": "instance",
           "label": "instance",
           "type": "query",
           "datasource": {"type": "prometheus", "uid": "${datasource}"},
           "query": {"query": "label_values(etcd_server_has_leader{job=\"$job\"}, instance)", "refId": "instance"},
           "refresh": 2,
           "sort": 1,
           "multi": true,
           "includeAll": true,
           "current": {"text": ["All"], "value": ["$__all"]}
         }
       ]
     },
     "panels": [
       {
         "id": 1,
         "type": "stat",
         "title": "Leader",
         "description": "The member that all writes go through.",
         "gridPos": {"h": 4, "w": 6, "x": 0, "y": 0},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "etcd_server_is_leader{job=\"$job\", instance=~\"$instance\"} == 1",
             "legendFormat": "{{instance}}",
             "instant": true
           }
         ],
         "fieldConfig": {
           "defaults": {"unit": "none", "thresholds": {"mode": "absolute", "steps": [{"color": "green", "value": null}]}},
           "overrides": []
         },
         "options": {
           "reduceOptions": {"calcs": ["lastNotNull"]},
           "textMode": "name",
           "colorMode": "value",
           "graphMode": "none"
         }
       },
       {
         "id": 2,
         "type": "stat",
         "title": "Without a leader",
         "description": "Members whose clients can neither write nor read what is up to date.",
         "gridPos": {"h": 4, "w": 6, "x": 6, "y": 0},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "count(etcd_server_has_leader{job=\"$job\", instance=~\"$instance\"} == 0) or vector(0)",
             "legendFormat": "",
             "instant": true
           }
         ],
         "fieldConfig": {
           "defaults": {
             "unit": "none",
             "thresholds": {"mode": "absolute", "steps": [{"color": "green", "value": null}, {"color": "red", "value": 1}]}
           },
           "overrides": []
         },
         "options": {
           "reduceOptions": {"calcs": ["lastNotNull"]},
           "textMode": "value",
           "colorMode": "value",
           "graphMode": "none"
         }
       },
       {
         "id": 3,
         "type": "stat",
         "title": "Elections in a day",
         "description": "Writes wait during each of them.",
         "gridPos": {"h": 4, "w": 6, "x": 12, "y": 0},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "max(increase(etcd_server_leader_changes_seen_total{job=\"$job\", instance=~\"$instance\"}[1d]))",
             "legendFormat": "",
             "instant": true
           }
         ],
         "fieldConfig": {
           "defaults": {
             "unit": "none",
             "thresholds": {"mode": "absolute", "steps": [{"color": "green", "value": null}, {"color": "orange", "value": 4}]},
             "decimals": 0
           },
           "overrides": []
         },
         "options": {
           "reduceOptions": {"calcs": ["lastNotNull"]},
           "textMode": "value",
           "colorMode": "value",
           "graphMode": "none"
         }
       },
       {
         "id": 4,
         "type": "stat",
         "title": "Quota used",
         "description": "At 100% the cluster takes no more writes.",
         "gridPos": {"h": 4, "w": 6, "x": 18, "y": 0},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "max(etcd_mvcc_db_total_size_in_bytes{job=\"$job\", instance=~\"$instance\"} / (etcd_server_quota_backend_bytes{job=\"$job\", instance=~\"$instance\"} > 0))",
             "legendFormat": "",
             "instant": true
           }
         ],
         "fieldConfig": {
           "defaults": {
             "unit": "percentunit",
             "thresholds": {
               "mode": "absolute",
               "steps": [
                 {"color": "green", "value": null},
                 {"color": "orange", "value": 0.8},
                 {"color": "red", "value": 0.95}
               ]
             },
             "decimals": 1
           },
           "overrides": []
         },
         "options": {
           "reduceOptions": {"calcs": ["lastNotNull"]},
           "textMode": "value",
           "colorMode": "value",
           "graphMode": "none"
         }
       },
       {
         "id": 5,
         "type": "row",
         "title": "Calls",
         "collapsed": false,
         "gridPos": {"h": 1, "w": 24, "x": 0, "y": 4},
         "panels": []
       },
       {
         "id": 6,
         "type": "timeseries",
         "title": "All calls",
         "gridPos": {"h": 8, "w": 12, "x": 0, "y": 5},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "sum by (grpc_method) (rate(grpc_server_handled_total{job=\"$job\", instance=~\"$instance\"}[$__rate_interval])) > 0",
             "legendFormat": "{{grpc_method}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "reqps", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 7,
         "type": "timeseries",
         "title": "Failed calls",
         "description": "Without those that fail by a mistake of the client.",
         "gridPos": {"h": 8, "w": 12, "x": 12, "y": 5},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "sum by (grpc_method, grpc_code) (rate(grpc_server_handled_total{job=\"$job\", instance=~\"$instance\", grpc_code=~\"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded\"}[$__rate_interval])) > 0",
             "legendFormat": "{{grpc_method}}: {{grpc_code}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "reqps", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 8,
         "type": "timeseries",
         "title": "Time of calls (99%)",
         "description": "Members count this with --metrics extensive alone.",
         "gridPos": {"h": 8, "w": 12, "x": 0, "y": 13},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "histogram_quantile(0.99, sum by (grpc_method, le) (rate(grpc_server_handling_seconds_bucket{job=\"$job\", instance=~\"$instance\", grpc_type=\"unary\"}[$__rate_interval]))) > 0",
             "legendFormat": "{{grpc_method}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "s", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 9,
         "type": "timeseries",
         "title": "Time of requests (99%)",
         "description": "From when a member begins with a request until it is done, without the way to the client. Older etcds do not count this.",
         "gridPos": {"h": 8, "w": 12, "x": 12, "y": 13},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "histogram_quantile(0.99, sum by (type, le) (rate(etcd_server_request_duration_seconds_bucket{job=\"$job\", instance=~\"$instance\"}[$__rate_interval]))) > 0",
             "legendFormat": "{{type}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "s", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 10,
         "type": "row",
         "title": "Writes",
         "collapsed": false,
         "gridPos": {"h": 1, "w": 24, "x": 0, "y": 21},
         "panels": []
       },
       {
         "id": 11,
         "type": "timeseries",
         "title": "Log syncs (99%)",
         "description": "The disk. Every write waits for this on most members.",
         "gridPos": {"h": 8, "w": 12, "x": 0, "y": 22},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "histogram_quantile(0.99, sum by (instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=\"$job\", instance=~\"$instance\"}[$__rate_interval])))",
             "legendFormat": "{{instance}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "s", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 12,
         "type": "timeseries",
         "title": "Store commits (99%)",
         "description": "The disk again. In etcd writes wait for this, in Quorate they do not.",
         "gridPos": {"h": 8, "w": 12, "x": 12, "y": 22},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "histogram_quantile(0.99, sum by (instance, le) (rate(etcd_disk_backend_commit_duration_seconds_bucket{job=\"$job\", instance=~\"$instance\"}[$__rate_interval])))",
             "legendFormat": "{{instance}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "s", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 13,
         "type": "timeseries",
         "title": "Waiting writes",
         "description": "Many for long: the disk or most other members are too slow.",
         "gridPos": {"h": 8, "w": 12, "x": 0, "y": 30},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "etcd_server_proposals_pending{job=\"$job\", instance=~\"$instance\"}",
             "legendFormat": "{{instance}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 14,
         "type": "timeseries",
         "title": "Size and quota",
         "gridPos": {"h": 8, "w": 12, "x": 12, "y": 30},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "etcd_mvcc_db_total_size_in_bytes{job=\"$job\", instance=~\"$instance\"}",
             "legendFormat": "{{instance}}"
           },
           {
             "refId": "B",
             "expr": "etcd_mvcc_db_total_size_in_use_in_bytes{job=\"$job\", instance=~\"$instance\"}",
             "legendFormat": "{{instance}} in use"
           },
           {
             "refId": "C",
             "expr": "min(etcd_server_quota_backend_bytes{job=\"$job\", instance=~\"$instance\"} > 0)",
             "legendFormat": "quota"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "bytes", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 23,
         "type": "timeseries",
         "title": "Written bytes",
         "description": "The keys and values that clients write, by member. quoratectl top --by prefix shows the prefixes. Only members of Quorate measure this.",
         "gridPos": {"h": 8, "w": 24, "x": 0, "y": 38},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "sum by (instance) (rate(quorate_usage_written_bytes_total{job=\"$job\", instance=~\"$instance\"}[$__rate_interval]))",
             "legendFormat": "{{instance}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "Bps", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 15,
         "type": "row",
         "title": "Network and watchers",
         "collapsed": false,
         "gridPos": {"h": 1, "w": 24, "x": 0, "y": 46},
         "panels": []
       },
       {
         "id": 16,
         "type": "timeseries",
         "title": "Round trips between members (99%)",
         "gridPos": {"h": 8, "w": 12, "x": 0, "y": 47},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "histogram_quantile(0.99, sum by (instance, To, le) (rate(etcd_network_peer_round_trip_time_seconds_bucket{job=\"$job\", instance=~\"$instance\"}[$__rate_interval])))",
             "legendFormat": "{{instance}} to {{To}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "s", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 17,
         "type": "timeseries",
         "title": "Traffic of clients",
         "gridPos": {"h": 8, "w": 12, "x": 12, "y": 47},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "rate(etcd_network_client_grpc_received_bytes_total{job=\"$job\", instance=~\"$instance\"}[$__rate_interval])",
             "legendFormat": "{{instance}} in"
           },
           {
             "refId": "B",
             "expr": "rate(etcd_network_client_grpc_sent_bytes_total{job=\"$job\", instance=~\"$instance\"}[$__rate_interval])",
             "legendFormat": "{{instance}} out"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "Bps", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 18,
         "type": "timeseries",
         "title": "Watchers",
         "description": "Those behind have not got all events yet.",
         "gridPos": {"h": 8, "w": 12, "x": 0, "y": 55},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "etcd_debugging_mvcc_watcher_total{job=\"$job\", instance=~\"$instance\"}",
             "legendFormat": "{{instance}}"
           },
           {
             "refId": "B",
             "expr": "etcd_debugging_mvcc_slow_watcher_total{job=\"$job\", instance=~\"$instance\"}",
             "legendFormat": "{{instance}} behind"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 19,
         "type": "timeseries",
         "title": "Events to watchers",
         "gridPos": {"h": 8, "w": 12, "x": 12, "y": 55},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "rate(etcd_debugging_mvcc_events_total{job=\"$job\", instance=~\"$instance\"}[$__rate_interval])",
             "legendFormat": "{{instance}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "ops", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 20,
         "type": "row",
         "title": "Machine",
         "collapsed": false,
         "gridPos": {"h": 1, "w": 24, "x": 0, "y": 63},
         "panels": []
       },
       {
         "id": 21,
         "type": "timeseries",
         "title": "Memory",
         "gridPos": {"h": 8, "w": 12, "x": 0, "y": 64},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "process_resident_memory_bytes{job=\"$job\", instance=~\"$instance\"}",
             "legendFormat": "{{instance}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "bytes", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       },
       {
         "id": 22,
         "type": "timeseries",
         "title": "CPU",
         "description": "100% is one core.",
         "gridPos": {"h": 8, "w": 12, "x": 12, "y": 64},
         "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "targets": [
           {
             "refId": "A",
             "expr": "rate(process_cpu_seconds_total{job=\"$job\", instance=~\"$instance\"}[$__rate_interval])",
             "legendFormat": "{{instance}}"
           }
         ],
         "fieldConfig": {"defaults": {"unit": "percentunit", "min": 0}, "overrides": []},
         "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
       }
     ]
   }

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
  initial-cluster: "quorate-0=https://quorate-0.quorate-peers.default.svc:2380,quorate-1=https://quorate-1.quorate-peers.default.svc:2380,quorate-2=https://quorate-2.quorate-peers.default.svc:2380"
---
# Source: quorate/templates/jobs.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: quorate-backups
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 20Gi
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
    checksum/pod: "66ff71614a9fb9b43b5781d96ebc6defca49639bb61c7d9a188a844c8825cb11"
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
            - --listen-peer-urls=https://0.0.0.0:2380
            - --initial-advertise-peer-urls=https://$(POD_NAME).quorate-peers.default.svc:2380
            - --listen-client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://$(POD_NAME).quorate-peers.default.svc:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --cert-file=/etc/quorate/tls/tls.crt
            - --key-file=/etc/quorate/tls/tls.key
            - --trusted-ca-file=/etc/quorate/tls/ca.crt
            - --client-cert-auth
            - --peer-cert-file=/etc/quorate/peer/tls.crt
            - --peer-key-file=/etc/quorate/peer/tls.key
            - --peer-trusted-ca-file=/etc/quorate/peer/ca.crt
            - --peer-client-cert-auth
            # Only members have a certificate of this CA, and DNS does not know the address of a new pod at once.
            - --peer-skip-client-san-verification
            # An image that does not know this flag fails to start. It would ignore a variable, and serve all clients.
            - --root-password-file=/etc/quorate/auth/password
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
              value: https://localhost:2379
            - name: ETCDCTL_CACERT
              value: /etc/quorate/tls/ca.crt
            - name: ETCDCTL_CERT
              value: /etc/quorate/tls/tls.crt
            - name: ETCDCTL_KEY
              value: /etc/quorate/tls/tls.key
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
            - name: tls
              mountPath: /etc/quorate/tls
              readOnly: true
            - name: peer-key
              mountPath: /etc/quorate/peer
              readOnly: true
            - name: auth
              mountPath: /etc/quorate/auth
              readOnly: true
      volumes:
        - name: temporary
          emptyDir: {}
        - name: auth
          secret:
            secretName: root-password
            items:
              - key: password
                path: password
        - name: tls
          secret:
            secretName: quorate-tls
            defaultMode: 0440
        - name: peer-key
          secret:
            secretName: peer-key
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
        annotations:
          quorate/peer-key: "peer-key"
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 8Gi

---
# Source: quorate/templates/jobs.yaml
# Many storage classes bind a claim only when a pod mounts it. Without this job, `helm --wait` would wait for the first
# backup. The name has a checksum because a job cannot be changed.
apiVersion: batch/v1
kind: Job
metadata:
  name: quorate-bind-claim-21b01f
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
spec:
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/component: bind-claim
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: quoratectl
          image: "localhost/quorate:v0.4.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          command: [/usr/local/bin/quoratectl]
          args:
            - version
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
          env:
            - name: ETCDCTL_ENDPOINTS
              value: https://quorate.default.svc:2379
            - name: ETCDCTL_CACERT
              value: /etc/quorate/tls/ca.crt
            - name: ETCDCTL_CERT
              value: /etc/quorate/tls/tls.crt
            - name: ETCDCTL_KEY
              value: /etc/quorate/tls/tls.key
            - name: ETCDCTL_USER
              value: root
            - name: ETCDCTL_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: root-password
                  key: password
          volumeMounts:
            - mountPath: /backups
              name: backups
            - name: tls
              mountPath: /etc/quorate/tls
              readOnly: true
      volumes:
        - name: backups
          persistentVolumeClaim:
            claimName: quorate-backups
        - name: tls
          secret:
            secretName: quorate-tls
            defaultMode: 0440

---
# Source: quorate/templates/jobs.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  name: quorate-backup
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
spec:
  schedule: "0 */6 * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels:
            app.kubernetes.io/name: quorate
            app.kubernetes.io/instance: quorate
            app.kubernetes.io/component: backup
        spec:
          restartPolicy: OnFailure
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: quoratectl
              image: "localhost/quorate:v0.4.0"
              imagePullPolicy: IfNotPresent
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              command: [/usr/local/bin/quoratectl]
              args:
                - snapshot
                - rotate
                - /backups
                - --keep=28
              resources:
                requests:
                  cpu: 10m
                  memory: 32Mi
              env:
                - name: ETCDCTL_ENDPOINTS
                  value: https://quorate.default.svc:2379
                - name: ETCDCTL_CACERT
                  value: /etc/quorate/tls/ca.crt
                - name: ETCDCTL_CERT
                  value: /etc/quorate/tls/tls.crt
                - name: ETCDCTL_KEY
                  value: /etc/quorate/tls/tls.key
                - name: ETCDCTL_USER
                  value: root
                - name: ETCDCTL_PASSWORD
                  valueFrom:
                    secretKeyRef:
                      name: root-password
                      key: password
              volumeMounts:
                - mountPath: /backups
                  name: backups
                - name: tls
                  mountPath: /etc/quorate/tls
                  readOnly: true
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: quorate-backups
            - name: tls
              secret:
                secretName: quorate-tls
                defaultMode: 0440
---
# Source: quorate/templates/certificates.yaml
# All clients need the certificate of the CA. So it is valid for ten years, and keeps its key.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: quorate-ca
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
spec:
  isCA: true
  commonName: quorate-ca
  secretName: quorate-ca
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Never
  issuerRef:
    name: quorate-self-signed
    kind: Issuer
---
# Source: quorate/templates/certificates.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: quorate-tls
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
spec:
  secretName: quorate-tls
  usages: [digital signature, key encipherment, server auth, client auth]
  privateKey:
    algorithm: ECDSA
    size: 256
  dnsNames:
    - localhost
    - quorate.default.svc
    - "*.quorate-peers.default.svc"
    - quorate.default.svc.cluster.local
    - "*.quorate-peers.default.svc.cluster.local"
  ipAddresses: [127.0.0.1]
  issuerRef:
    name: quorate-ca
    kind: Issuer

---
# Source: quorate/templates/certificates.yaml
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: quorate-self-signed
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
spec:
  selfSigned: {}
---
# Source: quorate/templates/certificates.yaml
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: quorate-ca
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
spec:
  ca:
    secretName: quorate-ca
---
# Source: quorate/templates/monitoring.yaml
# The job of the metrics is the service that the ServiceMonitor selects.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: quorate
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
    release: prometheus
spec:
  groups:
  - name: quorate
    rules:
    - alert: etcdInsufficientMembers
      annotations:
        description: Only {{ $value }} members of {{ $labels.job }} respond, which is
          no majority. Writes and linearizable reads fail. Start the stopped members
          on their data. If that data is lost, restore a backup, or use --force-new-cluster
          on the member with the newest data. If the doctor finds all members well,
          correct the scrape configuration.
        manual: docs/troubleshooting.md#no-leader
        summary: Too few members run to accept writes.
      expr: |
        sum by (job) (up{namespace="default",job="quorate-peers"})
          <= count by (job) (up{namespace="default",job="quorate-peers"}) / 2
      for: 3m
      labels:
        severity: critical
    - alert: etcdMembersDown
      annotations:
        description: '{{ $value }} members of {{ $labels.job }} have been unreachable
          for 20 minutes. One more failure may stop the cluster. Check the member''s
          log and its network, and start it on its data. If the data is lost, replace
          the member.'
        manual: docs/recovery.md#a-member-is-lost
        summary: A member is down, or the others do not reach it.
      expr: |
        count by (job) (up{namespace="default",job="quorate-peers"} == 0)
          or
        count by (job) (
          sum by (job, To) (rate(etcd_network_peer_sent_failures_total{namespace="default",job="quorate-peers"}[2m])) > 0.01
        )
      for: 20m
      labels:
        severity: warning
    - alert: etcdNoLeader
      annotations:
        description: 'Writes and linearizable reads fail at {{ $labels.instance }} in
          {{ $labels.job }}. If all members report this, too few of them run or reach
          each other: start the others. If only one does, it is cut off: check the connection
          to its peer port, and its certificates.'
        manual: docs/troubleshooting.md#no-leader
        summary: A member has no leader.
      expr: etcd_server_has_leader{namespace="default",job="quorate-peers"} == 0
      for: 1m
      labels:
        severity: critical
    - alert: etcdHighNumberOfLeaderChanges
      annotations:
        description: '{{ $labels.job }} had {{ $value | humanize }} elections in 15
          minutes, and writes wait during each. Usually the leader''s disk or processor
          is too busy to send heartbeats in time, or the network loses them. Move other
          load off that machine. For distant members, raise --heartbeat-interval and
          --election-timeout.'
        manual: docs/troubleshooting.md#frequent-elections
        summary: The leader changes often.
      expr: |
        max by (job) (increase(etcd_server_leader_changes_seen_total{namespace="default",job="quorate-peers"}[15m])) >= 4
      for: 5m
      labels:
        severity: warning
    - alert: etcdHighNumberOfFailedGRPCRequests
      annotations:
        description: '{{ $value | humanize }} percent of the calls of {{ $labels.grpc_method
          }} at {{ $labels.instance }} in {{ $labels.job }} fail. The label grpc_code
          of grpc_server_handled_total has the reason. Unavailable and DeadlineExceeded
          indicate a missing leader or a slow disk, and ResourceExhausted a full store
          or too many requests.'
        manual: docs/troubleshooting.md#timeouts-and-leaders
        summary: Calls fail.
      expr: |
        100
          * sum by (job, instance, grpc_service, grpc_method) (
              rate(grpc_server_handled_total{
                namespace="default",job="quorate-peers", grpc_service!~"quoratepb.*",
                grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"
              }[5m])
                or -rate(quorate_rule_rejected_calls_total{namespace="default",job="quorate-peers"}[5m])
            )
          / sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{
              namespace="default",job="quorate-peers"
            }[5m]))
          > 1
      for: 10m
      labels:
        severity: warning
    - alert: etcdHighNumberOfFailedGRPCRequests
      annotations:
        description: '{{ $value | humanize }} percent of the calls of {{ $labels.grpc_method
          }} at {{ $labels.instance }} in {{ $labels.job }} fail. The label grpc_code
          of grpc_server_handled_total has the reason. Unavailable and DeadlineExceeded
          indicate a missing leader or a slow disk, and ResourceExhausted a full store
          or too many requests.'
        manual: docs/troubleshooting.md#timeouts-and-leaders
        summary: Calls fail.
      expr: |
        100
          * sum by (job, instance, grpc_service, grpc_method) (
              rate(grpc_server_handled_total{
                namespace="default",job="quorate-peers", grpc_service!~"quoratepb.*",
                grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"
              }[5m])
                or -rate(quorate_rule_rejected_calls_total{namespace="default",job="quorate-peers"}[5m])
            )
          / sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{
              namespace="default",job="quorate-peers"
            }[5m]))
          > 5
      for: 5m
      labels:
        severity: critical
    - alert: etcdGRPCRequestsSlow
      annotations:
        description: 'One in a hundred calls of {{ $labels.grpc_method }} at {{ $labels.instance
          }} in {{ $labels.job }} takes {{ $value | humanizeDuration }} or more. Start
          with any alerts for the disk or the network. Otherwise, look for requests
          that read or change very many keys: the log has the slow ones.'
        manual: docs/troubleshooting.md#slow-requests-and-slow-disks
        summary: Calls are slow.
      expr: |
        histogram_quantile(0.99, sum by (job, instance, grpc_service, grpc_method, le) (
          rate(grpc_server_handling_seconds_bucket{
            namespace="default",job="quorate-peers", grpc_type="unary", grpc_service=~"etcdserverpb.*", grpc_method!="Defragment"
          }[5m])
        )) > 0.15
      for: 10m
      labels:
        severity: critical
    - alert: etcdMemberCommunicationSlow
      annotations:
        description: A round trip from {{ $labels.instance }} in {{ $labels.job }} to
          the member {{ $labels.To }} takes {{ $value | humanizeDuration }}. Writes
          wait for it, and needless elections can start. Look for a busy network or
          machine. For distant members, raise --heartbeat-interval and --election-timeout.
        manual: docs/troubleshooting.md#slow-requests-and-slow-disks
        summary: The network between members is slow.
      expr: |
        histogram_quantile(0.99, sum by (job, instance, To, le) (
          rate(etcd_network_peer_round_trip_time_seconds_bucket{namespace="default",job="quorate-peers"}[5m])
        )) > 0.15
      for: 10m
      labels:
        severity: warning
    - alert: etcdHighNumberOfFailedProposals
      annotations:
        description: 'At {{ $labels.instance }} in {{ $labels.job }}, {{ $value | humanize
          }} writes fail each second. Their clients get timeouts, and do not know whether
          the writes have taken effect. Usually the leader or the quorum is lost: check
          the alerts for leaders and members, and then the disk and the network.'
        manual: docs/troubleshooting.md#request-timed-out
        summary: Writes fail.
      expr: rate(etcd_server_proposals_failed_total{namespace="default",job="quorate-peers"}[15m])
        > 5
      for: 15m
      labels:
        severity: warning
    - alert: etcdHighFsyncDurations
      annotations:
        description: One in a hundred syncs of the log at {{ $labels.instance }} in
          {{ $labels.job }} takes {{ $value | humanizeDuration }} or more. Every write
          waits for a sync at a majority of the members. Move other programs off the
          disk, or give the log a faster one with --wal-dir.
        manual: docs/troubleshooting.md#slow-requests-and-slow-disks
        summary: Syncs of the log are slow.
      expr: |
        histogram_quantile(0.99, sum by (job, instance, le) (
          rate(etcd_disk_wal_fsync_duration_seconds_bucket{namespace="default",job="quorate-peers"}[5m])
        )) > 0.5
      for: 10m
      labels:
        severity: warning
    - alert: etcdHighFsyncDurations
      annotations:
        description: One in a hundred syncs of the log at {{ $labels.instance }} in
          {{ $labels.job }} takes {{ $value | humanizeDuration }} or more. Every write
          waits for a sync at a majority of the members. Move other programs off the
          disk, or give the log a faster one with --wal-dir.
        manual: docs/troubleshooting.md#slow-requests-and-slow-disks
        summary: Syncs of the log are slow.
      expr: |
        histogram_quantile(0.99, sum by (job, instance, le) (
          rate(etcd_disk_wal_fsync_duration_seconds_bucket{namespace="default",job="quorate-peers"}[5m])
        )) > 1
      for: 10m
      labels:
        severity: critical
    - alert: quorateSlowSyncs
      annotations:
        description: A sync of the log at {{ $labels.instance }} in {{ $labels.job }}
          takes {{ $value | humanizeDuration }} on average, and writes wait for it.
          "quoratectl doctor" shows the remedy.
        manual: docs/troubleshooting.md#slow-requests-and-slow-disks
        summary: The disk is slow all the time.
      expr: |
        rate(etcd_disk_wal_fsync_duration_seconds_sum{namespace="default",job="quorate-peers"}[5m])
          / rate(etcd_disk_wal_fsync_duration_seconds_count{namespace="default",job="quorate-peers"}[5m])
          > 0.05
      for: 10m
      labels:
        severity: warning
    - alert: etcdHighCommitDurations
      annotations:
        description: One in a hundred commits of the store at {{ $labels.instance }}
          in {{ $labels.job }} takes {{ $value | humanizeDuration }} or more. In etcd,
          writes wait for that. In Quorate they do not, but the log may share the disk.
          Move other programs off the disk, or move the data to a faster one.
        manual: docs/troubleshooting.md#slow-requests-and-slow-disks
        summary: Writes of the store are slow.
      expr: |
        histogram_quantile(0.99, sum by (job, instance, le) (
          rate(etcd_disk_backend_commit_duration_seconds_bucket{namespace="default",job="quorate-peers"}[5m])
        )) > 0.25
      for: 10m
      labels:
        severity: warning
    - alert: etcdDatabaseQuotaLowSpace
      annotations:
        description: The store of {{ $labels.instance }} in {{ $labels.job }} uses {{
          $value | humanize }} percent of its quota. At 100, the cluster rejects all
          writes except deletions. Delete unused keys and compact the history, or raise
          --quota-backend-bytes on all members. etcd also needs a defragmentation, and
          alarm disarm if it was full.
        manual: docs/troubleshooting.md#nospace-database-space-exceeded
        summary: The store is almost full.
      expr: |
        100
          * last_over_time(etcd_mvcc_db_total_size_in_bytes{namespace="default",job="quorate-peers"}[5m])
          / last_over_time(etcd_server_quota_backend_bytes{namespace="default",job="quorate-peers"}[5m])
          > 95
      for: 10m
      labels:
        severity: critical
    - alert: etcdExcessiveDatabaseGrowth
      annotations:
        description: At the rate of the last four hours, the store of {{ $labels.instance
          }} in {{ $labels.job }} reaches its quota within the next four. The cluster
          then rejects writes. Find the client that writes so much, and compact the
          history regularly with --auto-compaction-retention.
        manual: docs/troubleshooting.md#the-database-is-large-or-keeps-growing
        summary: The store will soon be full.
      expr: |
        predict_linear(etcd_mvcc_db_total_size_in_bytes{namespace="default",job="quorate-peers"}[4h], 4 * 3600)
          > (etcd_server_quota_backend_bytes{namespace="default",job="quorate-peers"} > 0)
      for: 10m
      labels:
        severity: warning
    - alert: etcdDatabaseHighFragmentationRatio
      annotations:
        description: 'Only {{ $value | humanizePercentage }} of the store''s files at
          {{ $labels.instance }} in {{ $labels.job }} is in use. In etcd, all of it
          counts towards the quota: run etcdctl defrag on one member after the other,
          the leader last. Quorate frees the space by itself: if this lasts for hours,
          look for disk errors in its log.'
        manual: docs/troubleshooting.md#the-database-is-large-or-keeps-growing
        summary: Most of the store's files is unused.
      expr: |
        last_over_time(etcd_mvcc_db_total_size_in_use_in_bytes{namespace="default",job="quorate-peers"}[5m])
          / last_over_time(etcd_mvcc_db_total_size_in_bytes{namespace="default",job="quorate-peers"}[5m])
          < 0.5
          and etcd_mvcc_db_total_size_in_use_in_bytes{namespace="default",job="quorate-peers"} > 100 * 1024 * 1024
      for: 10m
      labels:
        severity: warning
    - alert: quorateSuddenGrowth
      annotations:
        description: Clients of {{ $labels.job }} write {{ $value | humanize }}B per
          second, more than ten times as much as on average of the last day. The store
          may soon be full. Find the prefix and the client with "quoratectl top --cluster
          --by prefix --sort written-bytes".
        manual: docs/troubleshooting.md#the-database-is-large-or-keeps-growing
        summary: Clients suddenly write much more.
      expr: |
        (
          sum by (job) (rate(quorate_usage_written_bytes_total{namespace="default",job="quorate-peers"}[10m])) > 1000 * 1000
        ) unless (
          sum by (job) (rate(quorate_usage_written_bytes_total{namespace="default",job="quorate-peers"}[10m]))
            < 10 * sum by (job) (rate(quorate_usage_written_bytes_total{namespace="default",job="quorate-peers"}[1d]))
        )
      for: 10m
      labels:
        severity: warning
    - alert: quorateMembersDiffer
      annotations:
        description: '{{ $labels.instance }} in {{ $labels.job }} found that another
          member has other data, and no automatic repair was possible. Clients may read
          different values at different members. The log names the member. Compare all
          keys with etcdctl endpoint hashkv --cluster, then remove the member that differs
          from most, and add it again without its data. The alert ends when that member
          is removed, or its data is found equal.'
        manual: docs/recovery.md#a-member-is-lost
        summary: Members have different data.
      expr: |
        quorate_differing_members{namespace="default",job="quorate-peers"} > 0
          or (
            quorate_history_differences_total{namespace="default",job="quorate-peers"} > 0
              unless quorate_differing_members{namespace="default",job="quorate-peers"}
          )
      labels:
        severity: critical
    - alert: quorateDamageNotRepaired
      annotations:
        description: '{{ $labels.instance }} in {{ $labels.job }} has had damage in
          the part "{{ $labels.part }}" for 30 minutes. It may serve no clients, and
          another failure may stop the cluster. Its log has the finding and the remedy.'
        manual: docs/repairs.md
        summary: A member has damage that it has not repaired.
      expr: quorate_damage{namespace="default",job="quorate-peers"} == 1
      for: 30m
      labels:
        severity: critical
    - alert: quorateLimitNearlyReached
      annotations:
        description: The {{ $labels.rule }} in {{ $labels.job }} uses {{ $value | humanizePercentage
          }} of its limit "{{ $labels.limit }}", above which its requests fail. Others
          are not affected. "quoratectl limit list" shows its use, and "quoratectl limit
          set" raises the limit.
        manual: docs/tenants.md#limits
        summary: A tenant or a client is close to its limit.
      expr: |
        max by (job, rule, limit) (
          quorate_limit_used{namespace="default",job="quorate-peers"} / (quorate_limit_max{namespace="default",job="quorate-peers"} > 0)
        ) > 0.8
      for: 5m
      labels:
        severity: warning
    - alert: quorateBackupLags
      annotations:
        description: According to {{ $labels.instance }}, the backup of {{ $labels.job
          }} has lacked changes or objects for {{ $value | humanizeDuration }}. The
          members log the reason in the line "failed to write the backup".
        manual: docs/continuous-backup.md#watch
        summary: The continuous backup cannot restore the present state.
      expr: quorate_backup_lag_seconds{namespace="default",job="quorate-peers"} > 120
      for: 3m
      labels:
        severity: warning
    - alert: quorateBackupFails
      annotations:
        description: '{{ $labels.instance }} in {{ $labels.job }} may be unable to take
          over the backup, or to delete its old objects. It logs the reason in the line
          "failed to write the backup".'
        manual: docs/continuous-backup.md#watch
        summary: A member keeps failing at the continuous backup.
      expr: increase(quorate_backup_failures_total{namespace="default",job="quorate-peers"}[15m])
        > 0
      for: 30m
      labels:
        severity: warning
    - alert: quorateBackupIsShared
      annotations:
        description: '{{ $labels.instance }} in {{ $labels.job }} has found another
          cluster, such as the old hosts after a recovery. Clients may write to both.
          `quoratectl doctor` names it.'
        manual: docs/continuous-backup.md#two-clusters-with-one-target
        summary: Two running clusters write to one backup.
      expr: quorate_backup_is_shared{namespace="default",job="quorate-peers"} > 0
      for: 1m
      labels:
        severity: critical
    - alert: quorateCertificateExpires
      annotations:
        description: A {{ $labels.holder }} certificate at {{ $labels.instance }} in
          {{ $labels.job }} expires soon. `quoratectl doctor` names the file or the
          client.
        manual: docs/troubleshooting.md#renew-an-expired-certificate
        summary: A certificate expires within two weeks.
      expr: quorate_certificate_expiry_timestamp_seconds{namespace="default",job="quorate-peers"}
        - time() < 14 * 86400
      for: 1h
      labels:
        severity: warning
    - alert: quorateRepairWaits
      annotations:
        description: '{{ $labels.instance }} in {{ $labels.job }} cannot repair its
          damage, for example because another member is down. "quoratectl endpoint status"
          and its log show the reason.'
        manual: docs/repairs.md
        summary: A repair cannot proceed.
      expr: quorate_repair_waiting{namespace="default",job="quorate-peers"} == 1
      for: 5m
      labels:
        severity: warning
    - alert: quorateRepairLimitReached
      annotations:
        description: '{{ $labels.instance }} in {{ $labels.job }} has needed too many
          repairs in one day, and is damaged again. Replace its disk, and then the member.'
        manual: docs/recovery.md#a-member-is-lost
        summary: A member has stopped repairing itself.
      expr: quorate_repair_limit_reached{namespace="default",job="quorate-peers"} ==
        1
      labels:
        severity: critical
    - alert: quorateMemberRepaired
      annotations:
        description: '{{ $labels.instance }} in {{ $labels.job }} has repaired the part
          "{{ $labels.part }}" within the last day. Check its disk and its memory.'
        manual: docs/repairs.md
        summary: A member has repaired damage.
      expr: increase(quorate_repairs_total{namespace="default",job="quorate-peers"}[1d])
        > 0
      labels:
        severity: info
---
# Source: quorate/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: quorate
  namespace: default
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "v0.4.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: "quorate-0.4.0"
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
      app.kubernetes.io/component: peers
  endpoints:
    - port: metrics
      interval: 30s
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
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
