{{- /* These lists are not in the pod template, so that scaling restarts no pod. */}}
{{- $shardPeers := list }}
{{- range $shard := until (include "raftlock.shards" . | int) }}
{{- $shardPeers = append $shardPeers (include "raftlock.addresses" (list $ $shard 7411)) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "raftlock.metadata" (list $ (printf "%s-members" (include "raftlock.shardSuffix" $shard))) | nindent 2 }}
data:
  RAFTLOCK_PEERS: {{ include "raftlock.peers" (list $ $shard) | quote }}
  RAFTLOCK_ENDPOINTS: {{ include "raftlock.addresses" (list $ $shard 7401) | quote }}
{{- end }}
{{- if include "raftlock.isSharded" . }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "raftlock.metadata" (list . "-shards") | nindent 2 }}
data:
  RAFTLOCK_SHARD_PEERS: {{ join ";" $shardPeers | quote }}
{{- end }}
