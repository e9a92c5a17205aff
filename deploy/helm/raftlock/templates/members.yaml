{{- /* These lists are not in the pod template, so that scaling restarts no pod. */}}
{{- $peers := list }}
{{- $endpoints := list }}
{{- range $id := untilStep 1 (add1 .Values.replicas | int) 1 }}
{{- $host := printf "%s-%d.%s" (include "raftlock.name" $) $id (include "raftlock.nodeDomain" $) }}
{{- $peers = append $peers (printf "%d=%s:7411" $id $host) }}
{{- $endpoints = append $endpoints (printf "%s:7401" $host) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "raftlock.metadata" (list . "-members") | nindent 2 }}
data:
  RAFTLOCK_PEERS: {{ join "," $peers | quote }}
  RAFTLOCK_ENDPOINTS: {{ join "," $endpoints | quote }}
