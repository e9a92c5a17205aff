{{- if and .Values.backup.enabled (not .Values.restore.from) }}
{{- $name := include "raftlock.name" . }}
{{- $backup := .Values.backup }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "raftlock.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  timeZone: {{ quote $backup.timeZone }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      template:
        metadata:
          {{- include "raftlock.podMetadata" (list . (dict "app.kubernetes.io/component" "backup") dict) | nindent 10 }}
        spec:
          {{- include "raftlock.pod" . | nindent 10 }}
          serviceAccountName: {{ $name }}-backup
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "raftlock.container" . | nindent 14 }}
              args: [backup, {{ include "raftlock.literal" (printf "%s/" ($backup.store | default "/backups" | trimSuffix "/")) }}]
              {{- with $backup.credentialsSecret }}
              envFrom:
                - secretRef: {name: {{ quote . }}}
              {{- end }}
              env:
                - name: RAFTLOCK_ENDPOINTS
                  valueFrom: {configMapKeyRef: {name: {{ $name }}-members, key: RAFTLOCK_ENDPOINTS}}
                - {name: RAFTLOCK_TLS_CA, value: /etc/raftlock/tls/ca.crt}
                - {name: RAFTLOCK_ACCESS_KEY_FILE, value: /etc/raftlock/key/key}
                - {name: RAFTLOCK_TIMEOUT, value: 1m}
                {{- include "raftlock.backupStoreEnv" . | trim | nindent 16 }}
              resources:
                {{- toYaml $backup.resources | nindent 16 }}
              volumeMounts:
                - {name: ca, mountPath: /etc/raftlock/tls, readOnly: true}
                - {name: key, mountPath: /etc/raftlock/key, readOnly: true}
                {{- if $backup.existingClaim }}
                - {name: backups, mountPath: /backups}
                {{- end }}
          volumes:
            # Only the CA's certificate, not the nodes' key.
            - name: ca
              secret:
                secretName: {{ include "raftlock.tlsSecret" . | quote }}
                items: [{key: ca.crt, path: ca.crt}]
            - name: key
              secret:
                secretName: {{ $backup.keySecret | default (printf "%s-backup-key" $name) | quote }}
                defaultMode: 0440
                items: [{key: key, path: key}]
            {{- with $backup.existingClaim }}
            - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
            {{- end }}
{{- end }}
