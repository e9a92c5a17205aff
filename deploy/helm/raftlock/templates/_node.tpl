{{/* The pod template of a shard's nodes. Takes the root context and the shard. */}}
{{- define "raftlock.nodePod" -}}
{{- $here := . }}
{{- $shard := last . }}
{{- with first . }}
{{- $name := include "raftlock.name" . }}
{{- $host := printf "$(POD_NAME).%s" (include "raftlock.nodeDomain" .) }}
{{- $preferences := include "raftlock.leaderPreference" . | fromYaml }}
{{- $volume := include "raftlock.volumeName" $here }}
{{- $servesEtcd := and .Values.etcd.enabled (eq $shard 0) }}
{{- /* The configuration is part of the pod, so a wrong setting stops a rolling update at the first pod and reaches no other. */}}
{{- $config := include "raftlock.config" $here }}
{{- $annotations := dict "raftlock/config" $config }}
{{- $annotationOfNode := dict }}
{{- range $preference, $ids := $preferences }}
{{- range $ids }}
{{- $annotation := printf "raftlock/config-%s" $preference }}
{{- $_ := set $annotations $annotation (printf "%sleader_preference = %q\n" $config $preference) }}
{{- $_ := set $annotationOfNode (toString .) $annotation }}
{{- end }}
{{- end -}}
metadata:
  {{- include "raftlock.podMetadata" (list . (include "raftlock.shardLabels" $here | fromYaml) $annotations) | nindent 2 }}
spec:
  {{- include "raftlock.pod" . | nindent 2 }}
  serviceAccountName: {{ quote $name }}
  # After draining, a node transfers leadership, answers its open requests and closes its files.
  terminationGracePeriodSeconds: {{ add .Values.drainSeconds 30 }}
  {{- with include "raftlock.affinity" $here }}
  affinity:
    {{- nindent 4 . }}
  {{- end }}
  topologySpreadConstraints:
    {{- range $key, $mode := dict "topology.kubernetes.io/zone" .Values.spread.zones "kubernetes.io/hostname" .Values.spread.hosts }}
    {{- if ne $mode "none" }}
    - topologyKey: {{ $key }}
      maxSkew: 1
      {{- if eq $mode "required" }}
      whenUnsatisfiable: DoNotSchedule
      # Without a minimum, all pods could share the only zone or host that exists at the moment. Seven is the most
      # replicas, so each pod gets its own host; it does not require seven hosts.
      minDomains: {{ if eq $key "kubernetes.io/hostname" }}7{{ else }}3{{ end }}
      {{- else }}
      whenUnsatisfiable: ScheduleAnyway
      {{- end }}
      labelSelector:
        matchLabels:
          {{- include "raftlock.shardLabels" $here | nindent 10 }}
    {{- end }}
    {{- end }}
  containers:
    - name: raftlock
      {{- include "raftlock.container" . | nindent 6 }}
      args: [server]
      envFrom:
        - configMapRef: {name: {{ include "raftlock.shardName" $here }}-members}
        {{- if include "raftlock.isSharded" . }}
        - configMapRef: {name: {{ $name }}-shards}
        {{- end }}
        {{- with .Values.audit.credentialsSecret }}
        - secretRef: {name: {{ quote . }}}
        {{- end }}
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: RAFTLOCK_NODE_ID
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
        - {name: RAFTLOCK_CONFIG, value: /etc/raftlock/config/{{ if $annotationOfNode }}node-$(RAFTLOCK_NODE_ID){{ else }}raftlock{{ end }}.toml}
        # Not the volume's root, which belongs to root and may hold lost+found.
        - {name: RAFTLOCK_DATA_DIR, value: /var/lib/raftlock/raftlock}
        - {name: RAFTLOCK_CLIENT_ADDRESS, value: "{{ $host }}:7401"}
        - {name: RAFTLOCK_PEER_ADDRESS, value: "{{ $host }}:7411"}
        {{- if $servesEtcd }}
        - {name: RAFTLOCK_ETCD_ADDRESS, value: "{{ $host }}:2379"}
        {{- end }}
        - {name: RAFTLOCK_LISTEN_HOST, value: {{ quote .Values.listenHost }}}
        - {name: RAFTLOCK_HTTP_ADDRESS, value: "{{ include "raftlock.anyHost" . }}:7421"}
        {{- if (.Values.redis).enabled }}
        - {name: RAFTLOCK_REDIS_ADDRESS, value: "{{ include "raftlock.anyHost" . }}:6379"}
        {{- end }}
        # A variable, so that commands in `kubectl exec` use it too.
        - {name: RAFTLOCK_TLS_CA, value: /etc/raftlock/tls/ca.crt}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: client, containerPort: 7401}
        - {name: peer, containerPort: 7411}
        - {name: https, containerPort: 7421}
        {{- if $servesEtcd }}
        - {name: etcd, containerPort: 2379}
        {{- end }}
        {{- if (.Values.redis).enabled }}
        - {name: redis, containerPort: 6379}
        {{- end }}
      {{- include "raftlock.probes" . | nindent 6 }}
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      # No subPath: the kubelet would not update the files, and the node could not reload them.
      volumeMounts:
        - {name: {{ quote $volume }}, mountPath: /var/lib/raftlock}
        - {name: config, mountPath: /etc/raftlock/config, readOnly: true}
        - {name: tls, mountPath: /etc/raftlock/tls, readOnly: true}
        {{- include "raftlock.accessMounts" . | nindent 8 }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: config
      downwardAPI:
        items:
          {{- if $annotationOfNode }}
          {{- /* A file for every possible node, so that scaling does not change the pod template. */}}
          {{- range $id := untilStep 1 8 1 }}
          - path: node-{{ $id }}.toml
            fieldRef: {fieldPath: "metadata.annotations['{{ get $annotationOfNode (toString $id) | default "raftlock/config" }}']"}
          {{- end }}
          {{- else }}
          - path: raftlock.toml
            fieldRef: {fieldPath: "metadata.annotations['raftlock/config']"}
          {{- end }}
    - name: tls
      secret:
        secretName: {{ include "raftlock.tlsSecret" . | quote }}
        defaultMode: 0440
        items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}, {key: ca.crt, path: ca.crt}]
    {{- include "raftlock.accessVolumes" . | nindent 4 }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
