# Values that take over a release "store" of Bitnami's chart with three members. See docs/bitnami.md.
fullnameOverride: store-etcd
replicaCount: 3
bitnami:
  selector:
    app.kubernetes.io/name: etcd
    app.kubernetes.io/instance: store
    app.kubernetes.io/component: etcd
  keepAuth: true
  # Without signed tokens, remove this value and ETCD_AUTH_TOKEN.
  tokenSecret: store-etcd-jwt-token
auth:
  enabled: true
  existingSecret: store-etcd
  passwordKey: etcd-root-password
# The pods of etcd reach their peers without TLS.
peers:
  keySecret: none
extraEnv:
  - name: ETCD_AUTH_TOKEN
    value: jwt,priv-key=/opt/bitnami/etcd/certs/token/jwt-token.pem,sign-method=RS256,ttl=10m
monitoring:
  port: client
podSecurityContext:
  runAsUser: 1001
  runAsGroup: 1001
  fsGroup: 1001
