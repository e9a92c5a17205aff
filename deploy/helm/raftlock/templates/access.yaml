{{- if not .Values.access.existingSecret }}
{{- $name := include "raftlock.name" . }}
{{- $file := .Values.access.file | trimPrefix "\ufeff" | fromToml }}
{{- with $file.Error }}
{{- fail (printf "access.file is not valid TOML: %s" .) }}
{{- end }}
{{- range $table, $kind := dict "keys" "map" "allow" "slice" "jwt" "slice" }}
{{- if and (hasKey $file $table) (not (kindIs $kind (get $file $table))) }}
{{- fail (printf "In access.file, write %s." (printf (ternary "[%s]" "[[%s]]" (eq $kind "map")) $table)) }}
{{- end }}
{{- end }}
{{- $keys := $file.keys | default dict }}
{{- $allow := $file.allow | default list }}
{{- range $who, $hashes := $keys }}
{{- if or (contains "raftlock_" (toString $hashes)) (not (contains "sha256:" (lower (toString $hashes)))) }}
{{- fail (printf "In access.file, keys.%s must be the hash that `raftlock access key` prints, sha256:…, not the key itself." $who) }}
{{- end }}
{{- end }}

{{- $generated := dict "admin" (list "lock" "force" "members" "backup") }}
{{- if and .Values.backup.enabled (not .Values.backup.keySecret) }}
{{- $_ := set $generated "backup" (list "backup") }}
{{- end }}
{{- /* Pods of 0.2.0 refuse a file with the permission `gateway`, so an upgrade adds it only if it is needed, and none is left. */}}
{{- $before := lookup "v1" "Secret" .Release.Namespace (print $name "-access") }}
{{- $allowsGateway := or .Release.IsInstall (dig "metadata" "annotations" "raftlock/allows-gateway" "" $before) }}
{{- if and (include "raftlock.hasGateways" .) (not .Values.gateway.keySecret) }}
{{- if hasKey $keys "gateway" }}
{{- fail "access.file has a key named gateway, so the chart generates none for the gateways. Rename yours, or set gateway.keySecret." }}
{{- else if not $allowsGateway }}
{{- include "raftlock.checkNodesKnowGateways" . }}
{{- $allowsGateway = true }}
{{- end }}
{{- end }}
{{- if and $allowsGateway (not (hasKey $keys "gateway")) }}
{{- $_ := set $generated "gateway" (list "gateway") }}
{{- end }}
{{- range $who, $may := $generated }}
{{- if hasKey $keys $who }}
{{- fail (printf "The chart generates the key %q. Give yours another name in access.file, or use access.existingSecret." $who) }}
{{- end }}
{{- $suffix := printf "-%s-key" $who }}
{{- $key := lookup "v1" "Secret" $.Release.Namespace (print $name $suffix) | dig "data" "key" "" | b64dec }}
{{- if not (trim $key) }}
{{- include "raftlock.checkCanGenerate" (list $ "access.existingSecret") }}
{{- $key = printf "raftlock_%s" (randAlphaNum 43) }}
{{- end }}
{{- $_ := set $keys $who (printf "sha256:%s" (trim $key | sha256sum)) }}
{{- $allow = append $allow (dict "who" (list $who) "may" $may) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "raftlock.metadata" (list $ $suffix) | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  key: {{ b64enc $key }}
{{- end }}
{{- $_ := set (set $file "keys" $keys) "allow" $allow }}

{{- with .Values.access.serviceAccountTokens }}
{{- if .enabled }}
{{- $jwt := dict "name" "k8s" "issuer" .issuer "audience" (include "raftlock.audience" $) "jwks" .jwks }}
{{- if include "raftlock.asksApiServer" $ }}
{{- $_ := set $jwt "jwks" "https://kubernetes.default.svc/openid/v1/jwks" }}
{{- $_ := set $jwt "jwks_ca" "/etc/raftlock/api-server/ca.crt" }}
{{- $_ := set $jwt "jwks_token_file" "/etc/raftlock/api-server/token" }}
{{- end }}
{{- $_ := set $file "jwt" (append ($file.jwt | default list) $jwt) }}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "raftlock.metadata" (list . "-access") | nindent 2 }}
  {{- if $allowsGateway }}
  annotations:
    raftlock/allows-gateway: "true"
  {{- end }}
data:
  access.toml: {{ toToml $file | b64enc }}
{{- end }}
