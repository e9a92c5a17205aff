apiVersion: v1
kind: Service
metadata:
  {{- include "raftlock.metadata" (list . "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "raftlock.nodeLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 7401, targetPort: client}
    - {name: https, port: 7421, targetPort: https}
    {{- if .Values.etcd.enabled }}
    {{- /* By name, so that it leads only to the pods that have such a port: those of shard 0. */}}
    - {name: etcd, port: 2379, targetPort: etcd}
    {{- end }}
    {{- if (.Values.redis).enabled }}
    - {name: redis, port: 6379, targetPort: redis}
    {{- end }}
{{- if include "raftlock.isSharded" . }}
{{- /* For clients that cannot reach the pods by name. */}}
{{- range $shard := until (include "raftlock.shards" . | int) }}
{{- $annotations := deepCopy $.Values.service.annotations }}
{{- range $key, $value := $.Values.service.shardAnnotations }}
{{- $_ := set $annotations $key (replace "{shard}" (toString $shard) $value) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "raftlock.metadata" (list $ (printf "-s%d" $shard)) | nindent 2 }}
  {{- with $annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $.Values.service.type }}
  selector:
    {{- include "raftlock.shardLabels" (list $ $shard) | nindent 4 }}
  ports:
    - {name: client, port: 7401, targetPort: client}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "raftlock.metadata" (list . "-nodes") | nindent 2 }}
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  # The nodes must find each other before any of them can be ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "raftlock.nodeLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 7401, targetPort: client}
    - {name: peer, port: 7411, targetPort: peer}
    - {name: https, port: 7421, targetPort: https}
    {{- if .Values.etcd.enabled }}
    - {name: etcd, port: 2379, targetPort: etcd}
    {{- end }}
