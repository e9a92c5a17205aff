{{/* At most 44 characters: Kubernetes limits a CronJob's name to 52, and this one adds "-backup". */}}
{{- define "raftlock.name" -}}
{{- $ofRelease := ternary .Release.Name (printf "%s-raftlock" .Release.Name) (contains "raftlock" .Release.Name) }}
{{- .Values.fullnameOverride | default $ofRelease }}
{{- end }}

{{- define "raftlock.releaseLabels" -}}
app.kubernetes.io/name: raftlock
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "raftlock.labels" -}}
{{ include "raftlock.releaseLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "raftlock.nodeLabels" -}}
{{ include "raftlock.releaseLabels" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "raftlock.gatewayLabels" -}}
{{ include "raftlock.releaseLabels" . }}
app.kubernetes.io/component: gateway
{{- end }}

{{/* Not empty if there are separate gateways. `helm upgrade --reuse-values` from an older chart has no such value. */}}
{{- define "raftlock.hasGateways" -}}
{{ if (.Values.gateway).enabled }}true{{ end }}
{{- end }}

{{/* The metadata of an object. Takes the root context and the suffix of the object's name. */}}
{{- define "raftlock.metadata" -}}
{{- $root := first . -}}
name: {{ printf "%s%s" (include "raftlock.name" $root) (last .) | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "raftlock.labels" $root | nindent 2 }}
{{- end }}

{{- define "raftlock.serviceHost" -}}
{{ include "raftlock.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The DNS domain in which each node's pod has a name. */}}
{{- define "raftlock.nodeDomain" -}}
{{ include "raftlock.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "raftlock.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "raftlock.name" .)) }}
{{- end }}

{{- define "raftlock.gatewayTlsSecret" -}}
{{ .Values.gateway.tls.existingSecret | default (printf "%s-gateway-tls" (include "raftlock.name" .)) }}
{{- end }}

{{- define "raftlock.audience" -}}
{{ .Values.access.serviceAccountTokens.audience | default (include "raftlock.serviceHost" .) }}
{{- end }}

{{/* Not empty if the nodes fetch the keys of service account tokens from the API server. */}}
{{- define "raftlock.asksApiServer" -}}
{{- with .Values.access.serviceAccountTokens }}{{ if and .enabled (not .jwks) }}true{{ end }}{{ end }}
{{- end }}

{{/* The host of an address that listens on all interfaces. */}}
{{- define "raftlock.anyHost" -}}
{{ if eq .Values.listenHost "::" }}[::]{{ else }}0.0.0.0{{ end }}
{{- end }}
