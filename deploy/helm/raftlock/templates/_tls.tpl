{{/*
A CA, and one certificate from it. Takes a dict: the root context, the `suffix` of the objects' names, the `role` of the
certificate's holders, their `podNames`, more `names` besides their Service's, the `value` that replaces all this, and `isInUse`.
*/}}
{{- define "raftlock.certificate" -}}
{{- $root := .root }}
{{- $name := print (include "raftlock.name" $root) .suffix }}
{{- $namespace := $root.Release.Namespace }}
{{- $oldCa := lookup "v1" "Secret" $namespace (printf "%s-ca" $name) }}
{{- $old := lookup "v1" "Secret" $namespace (printf "%s-tls" $name) }}

{{- $ca := dict }}
{{- if $oldCa }}
{{- $ca = buildCustomCert (get $oldCa.data "tls.crt") (get $oldCa.data "tls.key") }}
{{- else if or $old .isInUse }}
{{- fail (printf "The Secret %s-ca is missing, and a new CA would lock out every client. Restore that Secret, or set %s to the Secret that the %ss use." $name .value .role) }}
{{- else }}
{{- include "raftlock.checkCanGenerate" (list $root .value) }}
{{- $ca = genCAWithKey (printf "raftlock %s CA" .role) 3650 (genPrivateKey "ecdsa") }}
{{- end }}

{{- /* Loopback is for `kubectl port-forward`. */}}
{{- $service := printf "%s.%s.svc" $name $namespace }}
{{- $names := concat .podNames (list $name (printf "%s.%s" $name $namespace) $service (printf "%s.%s" $service $root.Values.clusterDomain) "localhost") }}
{{- $addresses := list "127.0.0.1" }}
{{- range .names }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}

{{- $request := list $names $addresses $root.Values.tls.days $root.Values.tls.serial $ca.Cert | toJson | sha256sum }}
{{- $data := $old.data }}
{{- if ne $request (dig "metadata" "annotations" "raftlock/request" "" $old) }}
{{- $new := genSignedCertWithKey (printf "raftlock %s" .role) $addresses $names (int $root.Values.tls.days) $ca (genPrivateKey "ecdsa") }}
{{- $data = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) "ca.crt" (b64enc $ca.Cert) }}
{{- end }}
---
# No pod mounts the CA's key. Like the volumes, the Secrets outlive `helm uninstall`.
apiVersion: v1
kind: Secret
metadata:
  {{- include "raftlock.metadata" (list $root (print .suffix "-ca")) | nindent 2 }}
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
  {{- include "raftlock.metadata" (list $root (print .suffix "-tls")) | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    raftlock/request: {{ quote $request }}
type: kubernetes.io/tls
data:
  {{- toYaml $data | nindent 2 }}
---
# For clients, which must not be able to read the private keys.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "raftlock.metadata" (list $root (print .suffix "-ca")) | nindent 2 }}
data:
  ca.crt: {{ get $data "ca.crt" | b64dec | quote }}
{{- end }}
