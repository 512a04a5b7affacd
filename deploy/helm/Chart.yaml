apiVersion: v2
name: kvstore
description: A Raft-based, etcd-compatible key-value store
type: application
version: 0.15.0
appVersion: 0.15.0
kubeVersion: ">=1.27.0-0"
keywords: [etcd, key-value, raft]
