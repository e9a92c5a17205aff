{{- /* A Job, not an init container: one that stayed in the pod would restore a second cluster when node 1 lost its volume. */}}
{{- if .Values.restore.from }}
{{- $name := include "raftlock.name" . }}
{{- $restore := .Values.restore }}
{{- $claim := printf "%s-%s-1" .Values.persistence.name $name }}
{{- $host := printf "%s-1.%s" $name (include "raftlock.nodeDomain" .) }}
# The StatefulSet finds this claim by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "raftlock.nodeLabels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "raftlock.claimSpec" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "raftlock.metadata" (list . "-restore") | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      {{- include "raftlock.podMetadata" (list . "restore" dict) | nindent 6 }}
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
