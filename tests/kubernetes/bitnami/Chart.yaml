apiVersion: v2
name: application
description: A chart with etcd as its subchart
version: 1.0.0
dependencies:
  - {name: etcd, version: 1.0.0, condition: etcd.enabled}
