{{- include "raftlock.check" . }}
{{- $name := include "raftlock.name" . }}
{{- range $shard := until (include "raftlock.shards" . | int) }}
{{- with $ }}
{{- $here := list . $shard }}
{{- $volume := include "raftlock.volumeName" $here }}
{{- $pod := include "raftlock.nodePod" $here }}
{{- include "raftlock.checkRollout" (list . $shard (sha256sum $pod)) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "raftlock.metadata" (list . (include "raftlock.shardSuffix" $shard)) | nindent 2 }}
  annotations:
    raftlock/node-domain: {{ include "raftlock.nodeDomain" . | quote }}
    raftlock/pod-template: {{ sha256sum $pod | quote }}
spec:
  replicas: {{ if include "raftlock.isRestoring" $here }}0{{ else }}{{ .Values.replicas }}{{ end }}
  ordinals: {start: 1}
  serviceName: {{ $name }}-nodes
  # No pod is ready until a quorum runs, so none may wait for another.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "raftlock.shardLabels" $here | nindent 6 }}
  template:
    {{- $pod | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: {{ quote $volume }}
      spec:
        {{- include "raftlock.claimSpec" . | nindent 8 }}
{{- end }}
{{- end }}
