apiVersion: v2
name: etcd
description: A stand-in for Bitnami's chart, with its names, labels, user and paths
version: 1.0.0
