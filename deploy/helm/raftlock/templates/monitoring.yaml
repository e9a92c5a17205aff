{{- if .Values.monitoring.enabled }}
{{- $name := include "raftlock.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "raftlock.metadata" (list . "") | nindent 2 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The headless Service, which also lists the pods that are not ready.
  selector:
    matchLabels:
      {{- include "raftlock.nodeLabels" . | nindent 6 }}
  endpoints:
    - port: https
      scheme: https
      interval: {{ .Values.monitoring.interval }}
      tlsConfig:
        serverName: {{ $name }}-1.{{ include "raftlock.nodeDomain" . }}
        ca:
          secret: {name: {{ include "raftlock.tlsSecret" . | quote }}, key: ca.crt}
      relabelings:
        # The alerts and the dashboard tell clusters apart by their job.
        - {action: replace, targetLabel: job, replacement: "{{ .Release.Namespace }}/{{ $name }}"}
        # A pod's address changes when it restarts, and its name does not.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        {{- if include "raftlock.isSharded" . }}
        - {action: replace, targetLabel: shard, sourceLabels: [__meta_kubernetes_pod_label_raftlock_shard]}
        {{- end }}
{{- if include "raftlock.hasGateways" . }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "raftlock.metadata" (list . "-gateway") | nindent 2 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "raftlock.gatewayLabels" . | nindent 6 }}
  endpoints:
    - port: https
      scheme: https
      interval: {{ .Values.monitoring.interval }}
      tlsConfig:
        serverName: {{ $name }}-gateway.{{ .Release.Namespace }}.svc
        ca:
          secret: {name: {{ include "raftlock.gatewayTlsSecret" . | quote }}, key: ca.crt}
      relabelings:
        - {action: replace, targetLabel: job, replacement: "{{ .Release.Namespace }}/{{ $name }}-gateway"}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- with .Values.monitoring.alerts }}
{{- if .enabled }}
{{- $job := printf "%s/%s" $.Release.Namespace $name }}
{{- $groups := ($.Files.Get "files/alerts.yml"
  | replace `job=~"raftlock|raftlock-gateway"` (printf `job=~"%s|%s-gateway"` $job $job)
  | replace `job="raftlock-gateway"` (printf `job="%s-gateway"` $job)
  | replace `job="raftlock"` (printf "job=%q" $job) | fromYaml).groups }}
{{- if not $groups }}
{{- fail "files/alerts.yml is missing from the chart. It links to deploy/alerts.yml: use a packaged chart, or a complete clone with symbolic links." }}
{{- end }}
{{- $podMissing := dict
  "alert" "RaftlockPodMissing"
  "expr" (printf "(count(up{job=%q}) or vector(0)) < %d" $job (mul $.Values.replicas (include "raftlock.shards" $)))
  "for" "5m"
  "labels" (dict "severity" "critical")
  "annotations" (dict
    "summary" "Prometheus finds only {{ $value }} of the cluster's pods."
    "description" "A pod without an address is not scraped, so RaftlockNodeDown does not fire for it. kubectl describe pod says why it is pending.") }}
{{- $names := list }}
{{- $kept := list }}
{{- range $group := append $groups (dict "name" "raftlock-kubernetes" "rules" (list $podMissing)) }}
{{- $rules := list }}
{{- range $rule := $group.rules }}
{{- $names = append $names $rule.alert }}
{{- if not (has $rule.alert $.Values.monitoring.alerts.disabled) }}
{{- /* sum() and max() drop the labels that say which cluster an alert is about. */}}
{{- $labels := merge (dict "job" $job "namespace" $.Release.Namespace) $.Values.monitoring.alerts.labels $rule.labels }}
{{- $rules = append $rules (set $rule "labels" $labels) }}
{{- end }}
{{- end }}
{{- if $rules }}{{ $kept = append $kept (set $group "rules" $rules) }}{{ end }}
{{- end }}
{{- range .disabled }}
{{- if not (has . $names) }}
{{- fail (printf "monitoring.alerts.disabled names %q, but there is no such alert. They are: %s." . (join ", " $names)) }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "raftlock.metadata" (list $ "") | nindent 2 }}
    {{- with $.Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    {{- toYaml $kept | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
