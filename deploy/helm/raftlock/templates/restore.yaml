{{- /* A Job, not an init container: one that stayed in the pod would restore a second cluster when node 1 lost its volume. */}}
{{- range $shard := until (include "raftlock.shards" . | int) }}
{{- $here := list $ $shard }}
{{- with and (include "raftlock.isRestoring" $here) $ }}
{{- $name := include "raftlock.name" . }}
{{- $restore := .Values.restore }}
{{- $pod := printf "%s-1" (include "raftlock.shardName" $here) }}
{{- $claim := printf "%s-%s" (include "raftlock.volumeName" $here) $pod }}
{{- $host := printf "%s.%s" $pod (include "raftlock.nodeDomain" .) }}
---
# The StatefulSet finds this claim by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "raftlock.shardLabels" $here | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "raftlock.claimSpec" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "raftlock.metadata" (list . (printf "%s-restore" (include "raftlock.shardSuffix" $shard))) | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      {{- include "raftlock.podMetadata" (list . (dict "app.kubernetes.io/component" "restore") dict) | nindent 6 }}
    spec:
      {{- include "raftlock.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-backup
      restartPolicy: Never
      {{- with .Values.affinity.nodeAffinity }}
      # The volume is created where this pod runs, and node 1 must be able to run there.
      affinity:
        nodeAffinity:
          {{- toYaml . | nindent 10 }}
      {{- end }}
      containers:
        - name: restore
          {{- include "raftlock.container" . | nindent 10 }}
          args:
            - recover
            - {{ include "raftlock.literal" (printf "--from=%s%s" (ternary "" "/from/" (empty $restore.existingClaim)) $restore.from) }}
            - --data-dir=/var/lib/raftlock/raftlock
            {{- if include "raftlock.isSharded" . }}
            - --shard={{ $shard }}
            - --shards={{ include "raftlock.shards" . }}
            {{- end }}
            - --node-id=1
            - --client={{ $host }}:7401
            - --peer={{ $host }}:7411
            - --longest-ttl={{ $restore.longestTtl }}
            {{- range $restore.extraArgs }}
            - {{ include "raftlock.literal" . }}
            {{- end }}
          {{- with .Values.backup.credentialsSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          env:
            {{- include "raftlock.backupStoreEnv" . | trim | nindent 12 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/raftlock}
            {{- if $restore.existingClaim }}
            - {name: from, mountPath: /from}
            {{- end }}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: {{ $claim }}}}
        {{- with $restore.existingClaim }}
        - {name: from, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
{{- end }}
{{- end }}
