apiVersion: v2
name: raftlock
description: A replicated lock service with fair queues and fencing tokens
type: application
version: 0.1.0
appVersion: "0.1.0"
# A node's ID is its pod's ordinal, which must start at 1 (StatefulSet `ordinals`).
kubeVersion: ">=1.31.0-0"
keywords: [lock, raft, consensus, fencing, etcd]
annotations:
  licenses: Apache-2.0
