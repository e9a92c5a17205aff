apiVersion: v2
name: raftlock
description: A replicated lock service with fair queues and fencing tokens
type: application
version: 0.3.0
appVersion: "0.3.0"
# Earlier controllers ignore minReadySeconds with parallel pod management, and stop a pod before the last one's new
# address is known.
kubeVersion: ">=1.34.0-0"
keywords: [lock, raft, consensus, fencing, etcd]
annotations:
  licenses: Apache-2.0
