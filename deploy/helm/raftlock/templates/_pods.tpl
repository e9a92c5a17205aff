{{/* Quotes a value for `args` or `env`, where the kubelet would otherwise expand $(NAME). */}}
{{- define "raftlock.literal" -}}
{{ replace "$" "$$" . | toJson }}
{{- end }}

{{/* The metadata of a pod. Takes the root context, and the pod's own labels and annotations. */}}
{{- define "raftlock.podMetadata" -}}
{{- $root := first . }}
{{- $labels := merge (include "raftlock.releaseLabels" $root | fromYaml) (index . 1) -}}
labels:
  {{- merge $labels $root.Values.podLabels | toYaml | nindent 2 }}
{{- with merge (last .) $root.Values.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What the specs of all pods share. */}}
{{- define "raftlock.pod" -}}
automountServiceAccountToken: false
# A Service named raftlock would otherwise set RAFTLOCK_PORT and others.
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- range $field, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* What all containers share. */}}
{{- define "raftlock.container" -}}
{{- with .Values.image -}}
{{- $version := ternary (printf "@%s" .digest) (printf ":%s" (.tag | default $.Chart.AppVersion)) (ne .digest "") -}}
image: {{ printf "%s%s" .repository $version | quote }}
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The probes of nodes and gateways. */}}
{{- define "raftlock.probes" -}}
# /healthz needs no quorum, because a restart would not restore one. Loading a large snapshot takes minutes.
startupProbe:
  httpGet: {path: /healthz, port: https, scheme: HTTPS}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 450
livenessProbe:
  httpGet: {path: /healthz, port: https, scheme: HTTPS}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
# Three failures outlast an election, which must not empty the Service.
readinessProbe:
  httpGet: {path: /readyz, port: https, scheme: HTTPS}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 3
{{- end }}

{{/* Mounts the volumes below. */}}
{{- define "raftlock.accessMounts" -}}
- {name: access, mountPath: /etc/raftlock/access, readOnly: true}
{{- if include "raftlock.asksApiServer" . }}
- {name: api-server, mountPath: /etc/raftlock/api-server, readOnly: true}
{{- end }}
{{- end }}

{{/* The access file, and the credentials with which its reader fetches the keys of service account tokens. */}}
{{- define "raftlock.accessVolumes" -}}
- name: access
  secret:
    secretName: {{ .Values.access.existingSecret | default (printf "%s-access" (include "raftlock.name" .)) | quote }}
    defaultMode: 0440
    items: [{key: access.toml, path: access.toml}]
{{- if include "raftlock.asksApiServer" . }}
- name: api-server
  projected:
    defaultMode: 0440
    sources:
      - serviceAccountToken: {path: token}
      - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
{{- end }}

{{/* The environment in which a job reaches the backups' object store. */}}
{{- define "raftlock.backupStoreEnv" -}}
{{- with .Values.backup.region }}
- {name: AWS_REGION, value: {{ include "raftlock.literal" . }}}
{{- end }}
{{- with .Values.backup.endpoint }}
- {name: AWS_ENDPOINT_URL, value: {{ include "raftlock.literal" . }}}
{{- end }}
{{- end }}

{{- define "raftlock.claimSpec" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.persistence.storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ .Values.persistence.size | quote }}
{{- end }}

{{/* A node's configuration file. Takes the root context and the shard. What differs between its pods is in their environment. */}}
{{- define "raftlock.config" -}}
{{- $shard := last . }}
{{- with first . }}
{{- $config := dict
  "tls_cert" "/etc/raftlock/tls/tls.crt"
  "tls_key" "/etc/raftlock/tls/tls.key"
  "access" "/etc/raftlock/access/access.toml"
  "drain_ms" (mul .Values.drainSeconds 1000) }}
{{- range $setting, $value := dict "audit_tier" .Values.audit.store "audit_region" .Values.audit.region "audit_endpoint" .Values.audit.endpoint }}
{{- if $value }}{{ $_ := set $config $setting $value }}{{ end }}
{{- end }}
{{- if include "raftlock.isSharded" . }}
{{- $_ := set $config "shard" $shard }}
{{- end }}
{{- /* Helm reads every number as a float. toJson, unlike toToml, writes a whole one as an integer. */}}
{{- range $setting, $value := merge $config .Values.config }}
{{- printf "%s = %s\n" $setting (toJson $value) }}
{{- end }}
{{- end }}
{{- end }}
