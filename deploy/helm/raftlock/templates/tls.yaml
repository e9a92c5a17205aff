{{- if not .Values.tls.existingSecret }}
{{- $name := include "raftlock.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $oldCa := lookup "v1" "Secret" $namespace (printf "%s-ca" $name) }}
{{- $old := lookup "v1" "Secret" $namespace (printf "%s-tls" $name) }}

{{- $ca := dict }}
{{- if $oldCa }}
{{- $ca = buildCustomCert (get $oldCa.data "tls.crt") (get $oldCa.data "tls.key") }}
{{- else if or $old (lookup "apps/v1" "StatefulSet" $namespace $name) }}
{{- fail (printf "The Secret %s-ca is missing, and a new CA would lock out every client. Restore that Secret, or set tls.existingSecret to the Secret that the nodes use." $name) }}
{{- else }}
{{- include "raftlock.checkCanGenerate" (list . "tls.existingSecret") }}
{{- $ca = genCAWithKey "raftlock node CA" 3650 (genPrivateKey "ecdsa") }}
{{- end }}

{{- /* The wildcard covers the pods that scaling adds, and loopback is for `kubectl port-forward`. */}}
{{- $service := include "raftlock.serviceHost" . }}
{{- $names := list (printf "*.%s" (include "raftlock.nodeDomain" .)) $name (printf "%s.%s" $name $namespace) $service (printf "%s.%s" $service .Values.clusterDomain) "localhost" }}
{{- if include "raftlock.isSharded" . }}
{{- range $shard := until (include "raftlock.shards" . | int) }}
{{- $names = append $names (printf "%s-s%d.%s.svc" $name $shard $namespace) }}
{{- end }}
{{- end }}
{{- $addresses := list "127.0.0.1" }}
{{- range .Values.tls.extraNames }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}

{{- $request := list $names $addresses .Values.tls.days .Values.tls.serial $ca.Cert | toJson | sha256sum }}
{{- $data := $old.data }}
{{- if ne $request (dig "metadata" "annotations" "raftlock/request" "" $old) }}
{{- $node := genSignedCertWithKey "raftlock node" $addresses $names (int .Values.tls.days) $ca (genPrivateKey "ecdsa") }}
{{- $data = dict "tls.crt" (b64enc $node.Cert) "tls.key" (b64enc $node.Key) "ca.crt" (b64enc $ca.Cert) }}
{{- end }}
# No pod mounts the CA's key. Like the volumes, the Secrets outlive `helm uninstall`.
apiVersion: v1
kind: Secret
metadata:
  {{- include "raftlock.metadata" (list . "-ca") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
type: kubernetes.io/tls
data:
  tls.crt: {{ b64enc $ca.Cert }}
  tls.key: {{ b64enc $ca.Key }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "raftlock.metadata" (list . "-tls") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    raftlock/request: {{ quote $request }}
type: kubernetes.io/tls
data:
  {{- toYaml $data | nindent 2 }}
---
# For clients, which must not be able to read the nodes' key.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "raftlock.metadata" (list . "-ca") | nindent 2 }}
data:
  ca.crt: {{ get $data "ca.crt" | b64dec | quote }}
{{- end }}
