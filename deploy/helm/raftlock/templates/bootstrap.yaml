{{- /* A Job, because the nodes' pods restart, and not a hook, because `helm install --wait` runs those only once the pods are ready. */}}
{{- if include "raftlock.isNew" . }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "raftlock.metadata" (list . "-bootstrap") | nindent 2 }}
spec:
  template:
    metadata:
      {{- include "raftlock.podMetadata" (list . (dict "app.kubernetes.io/component" "bootstrap") dict) | nindent 6 }}
    spec:
      {{- include "raftlock.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: bootstrap
          {{- include "raftlock.container" . | nindent 10 }}
          command: [tini, --, sh, -ec]
          # A rollback to the first revision creates this Job again, perhaps after the volumes were lost.
          args:
            - |
              if [ `date +%s` -gt {{ now | dateModify "1h" | unixEpoch }} ]; then
                echo "The install was over an hour ago, so this job forms no cluster."
                exit
              fi
              {{- range $shard := until (include "raftlock.shards" . | int) }}
              raftlock bootstrap --wait=5m --nodes={{ include "raftlock.peers" (list $ $shard) | squote }}
              {{- end }}
          env:
            - {name: RAFTLOCK_TLS_CA, value: /etc/raftlock/tls/ca.crt}
            - {name: RAFTLOCK_TLS_CERT, value: /etc/raftlock/tls/tls.crt}
            - {name: RAFTLOCK_TLS_KEY, value: /etc/raftlock/tls/tls.key}
          resources:
            {{- toYaml .Values.backup.resources | nindent 12 }}
          volumeMounts:
            - {name: tls, mountPath: /etc/raftlock/tls, readOnly: true}
      volumes:
        - name: tls
          secret:
            secretName: {{ include "raftlock.tlsSecret" . | quote }}
            defaultMode: 0440
{{- end }}
