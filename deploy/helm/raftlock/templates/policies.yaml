{{- if .Values.podDisruptionBudget.enabled }}
{{- range $shard := until (include "raftlock.shards" . | int) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "raftlock.metadata" (list $ (include "raftlock.shardSuffix" $shard)) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "raftlock.shardLabels" (list $ $shard) | nindent 6 }}
{{- end }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "raftlock.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "raftlock.nodeLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7411}]
      from:
        - podSelector:
            matchLabels:
              {{- include "raftlock.nodeLabels" . | nindent 14 }}
        {{- if include "raftlock.isNew" . }}
        - podSelector:
            matchLabels:
              {{- include "raftlock.releaseLabels" . | nindent 14 }}
              app.kubernetes.io/component: bootstrap
        {{- end }}
        {{- if and .Values.restore.from (include "raftlock.isSharded" .) }}
        # `recover` refuses to run while an old node accepts connections. It has no certificate, so it can do nothing more.
        - podSelector:
            matchLabels:
              {{- include "raftlock.releaseLabels" . | nindent 14 }}
              app.kubernetes.io/component: restore
        {{- end }}
    - ports: [{port: 7401}, {port: 7421}{{ if .Values.etcd.enabled }}, {port: 2379}{{ end }}{{ if (.Values.redis).enabled }}, {port: 6379}{{ end }}]
      from:
        # The nodes, gateways and jobs. This also keeps the list from being empty, which would admit everybody.
        - podSelector:
            matchLabels:
              {{- include "raftlock.releaseLabels" . | nindent 14 }}
        {{- with .Values.networkPolicy.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - ports: [{port: 7421}]
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
