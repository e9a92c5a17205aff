{{- $name := include "raftlock.name" . }}
{{- $namespace := .Release.Namespace }}
{{- if not .Values.tls.existingSecret }}
{{- /* The wildcard covers the pods that scaling adds. */}}
{{- $pods := printf "*.%s" (include "raftlock.nodeDomain" .) }}
{{- $names := list }}
{{- if include "raftlock.isSharded" . }}
{{- range $shard := until (include "raftlock.shards" . | int) }}
{{- $names = append $names (printf "%s-s%d.%s.svc" $name $shard $namespace) }}
{{- end }}
{{- end }}
{{ include "raftlock.certificate" (dict
  "root" . "suffix" "" "role" "node" "podNames" (list $pods) "names" (concat $names .Values.tls.extraNames) "value" "tls.existingSecret"
  "isInUse" (lookup "apps/v1" "StatefulSet" $namespace $name)) }}
{{- end }}
{{- /* A CA of their own, because the nodes' CA would let a gateway act as a member. */}}
{{- if and (include "raftlock.hasGateways" .) (not .Values.gateway.tls.existingSecret) }}
{{ include "raftlock.certificate" (dict
  "root" . "suffix" "-gateway" "role" "gateway" "podNames" list "names" .Values.gateway.tls.extraNames "value" "gateway.tls.existingSecret"
  "isInUse" false) }}
{{- end }}
