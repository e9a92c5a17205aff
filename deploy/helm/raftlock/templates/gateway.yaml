{{- if include "raftlock.hasGateways" . }}
{{- $name := printf "%s-gateway" (include "raftlock.name" .) }}
{{- $metadata := include "raftlock.metadata" (list . "-gateway") }}
{{- $labels := include "raftlock.gatewayLabels" . }}
{{- $gateway := .Values.gateway }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- $metadata | nindent 2 }}
spec:
  # No `replicas`, so that an upgrade does not undo the autoscaler's choice.
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
  template:
    metadata:
      {{- include "raftlock.podMetadata" (list . (fromYaml $labels) dict) | nindent 6 }}
    spec:
      {{- include "raftlock.pod" . | nindent 6 }}
      serviceAccountName: {{ quote $name }}
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 30 }}
      # Never required: when a zone fails, the others must be able to take its gateways.
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              {{- $labels | nindent 14 }}
        {{- end }}
      containers:
        - name: gateway
          {{- include "raftlock.container" . | nindent 10 }}
          args:
            - gateway
            - --endpoints={{ include "raftlock.serviceHost" . }}:7401
            - --tls-ca=/etc/raftlock/nodes-ca/ca.crt
            - --access-key-file=/etc/raftlock/key/key
            - --http={{ include "raftlock.anyHost" . }}:7420
            {{- if (.Values.redis).enabled }}
            - --redis={{ include "raftlock.anyHost" . }}:6379
            {{- end }}
            - --server-cert=/etc/raftlock/tls/tls.crt
            - --server-key=/etc/raftlock/tls/tls.key
            - --access=/etc/raftlock/access/access.toml
            - --drain-ms={{ mul .Values.drainSeconds 1000 }}
          {{- with $gateway.extraEnv }}
          env:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: https, containerPort: 7420}
            {{- if (.Values.redis).enabled }}
            - {name: redis, containerPort: 6379}
            {{- end }}
          {{- include "raftlock.probes" . | nindent 10 }}
          resources:
            {{- toYaml $gateway.resources | nindent 12 }}
          volumeMounts:
            - {name: nodes-ca, mountPath: /etc/raftlock/nodes-ca, readOnly: true}
            - {name: key, mountPath: /etc/raftlock/key, readOnly: true}
            - {name: tls, mountPath: /etc/raftlock/tls, readOnly: true}
            {{- include "raftlock.accessMounts" . | nindent 12 }}
            {{- with $gateway.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        # Without the nodes' key, which would let a gateway act as a member.
        - name: nodes-ca
          secret:
            secretName: {{ include "raftlock.tlsSecret" . | quote }}
            items: [{key: ca.crt, path: ca.crt}]
        - name: key
          secret:
            secretName: {{ $gateway.keySecret | default (printf "%s-key" $name) | quote }}
            defaultMode: 0440
            items: [{key: key, path: key}]
        - name: tls
          secret:
            secretName: {{ include "raftlock.gatewayTlsSecret" . | quote }}
            defaultMode: 0440
            items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
        {{- include "raftlock.accessVolumes" . | nindent 8 }}
        {{- with $gateway.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- $metadata | nindent 2 }}
    app.kubernetes.io/component: gateway
  {{- with $gateway.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $gateway.service.type }}
  # An HTTP exchange is many times the size of its request on a link, so only links should cross zones.
  trafficDistribution: PreferSameZone
  selector:
    {{- $labels | nindent 4 }}
  ports:
    - {name: https, port: 7420, targetPort: https}
    {{- if (.Values.redis).enabled }}
    - {name: redis, port: 6379, targetPort: redis}
    {{- end }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- $metadata | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ quote $name }}}
  minReplicas: {{ $gateway.autoscaling.minReplicas }}
  maxReplicas: {{ $gateway.autoscaling.maxReplicas }}
  metrics:
    # Not a share of the request: a worker is saturated at one core, whatever its pod has requested.
    - type: ContainerResource
      containerResource:
        name: cpu
        container: gateway
        target: {type: AverageValue, averageValue: {{ $gateway.autoscaling.cpu }}}
{{- if .Values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- $metadata | nindent 2 }}
spec:
  maxUnavailable: 1
  # All gateways are unready while the cluster is down, which must not block the repair of a machine.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- $labels | nindent 6 }}
  policyTypes: [Ingress]
  {{- /* A rule without peers would admit everybody. */}}
  {{- with concat .Values.networkPolicy.clients .Values.networkPolicy.monitoring }}
  ingress:
    - ports: [{port: 7420}]
      from:
        {{- toYaml . | nindent 8 }}
  {{- end }}
  {{- if and (.Values.redis).enabled .Values.networkPolicy.clients }}
    - ports: [{port: 6379}]
      from:
        {{- toYaml .Values.networkPolicy.clients | nindent 8 }}
  {{- end }}
{{- end }}
{{- end }}
