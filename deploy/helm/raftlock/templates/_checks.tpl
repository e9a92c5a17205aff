{{/* Refuses what values.schema.json cannot: combinations of values, and changes that would break a running cluster. */}}
{{- define "raftlock.check" -}}
{{- include "raftlock.checkValues" . }}
{{- include "raftlock.checkRelease" . }}
{{- end }}

{{- define "raftlock.checkValues" -}}
{{- $name := include "raftlock.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,42}[a-z0-9])?$" $name) }}
{{- fail (printf "%q cannot name the Services and jobs. Choose another release name, or set fullnameOverride: at most 44 letters, digits and hyphens, beginning with a letter." $name) }}
{{- end }}
{{- with .Values }}
{{- if not .image.repository }}
{{- fail "Set image.repository. raftlock's image is in no public registry: build it with `make image IMAGE_EXTRAS=audit`, and push it to yours." }}
{{- end }}

{{- $setByChart := dict
  "node_id" "the pod's ordinal" "peers" "replicas" "data_dir" "persistence" "listen_host" "listenHost"
  "client_address" "the pod's name" "peer_address" "the pod's name" "http_address" "listenHost" "etcd_address" "etcd.enabled"
  "tls_cert" "tls" "tls_key" "tls" "tls_ca" "tls" "access" "access" "drain_ms" "drainSeconds" "leader_preference" "leaderPreference"
  "audit_tier" "audit.store" "audit_region" "audit.region" "audit_endpoint" "audit.endpoint" }}
{{- range $setting, $_ := .config }}
{{- if hasKey $setByChart $setting }}
{{- fail (printf "Remove config.%s: the chart sets it from %s." $setting (get $setByChart $setting)) }}
{{- else if has $setting (list "http" "tls_client_ca") }}
{{- fail (printf "Remove config.%s: the kubelet's probes need the HTTP port, and have no client certificate." $setting) }}
{{- end }}
{{- end }}
{{- range .leaderPreference.prefer }}
{{- if has . $.Values.leaderPreference.avoid }}
{{- fail (printf "Node %v is in both leaderPreference.prefer and leaderPreference.avoid." .) }}
{{- end }}
{{- end }}

{{- if and .tls.existingSecret .tls.extraNames }}
{{- fail "tls.extraNames has no effect with tls.existingSecret. Put the names in your own certificate." }}
{{- end }}
{{- if and .access.existingSecret .access.file }}
{{- fail "Set either access.file or access.existingSecret, not both." }}
{{- end }}
{{- if and .access.serviceAccountTokens.enabled (not .access.existingSecret) (not .access.serviceAccountTokens.issuer) }}
{{- fail "Set access.serviceAccountTokens.issuer to the \"issuer\" that `kubectl get --raw /.well-known/openid-configuration` prints." }}
{{- end }}

{{- if and .backup.enabled (eq (empty .backup.store) (empty .backup.existingClaim)) }}
{{- fail "Set either backup.store (s3://BUCKET/PREFIX) or backup.existingClaim." }}
{{- end }}
{{- if and .backup.enabled .access.existingSecret (not .backup.keySecret) }}
{{- fail "With access.existingSecret, set backup.keySecret to a Secret that has, under `key`, an API key with the permission `backup`." }}
{{- end }}
{{- if and .restore.from (eq (hasPrefix "s3://" .restore.from) (not (empty .restore.existingClaim))) }}
{{- fail "Set restore.from either to s3://BUCKET/KEY, or to a path in the volume restore.existingClaim." }}
{{- end }}
{{- if and .monitoring.enabled .networkPolicy.enabled (not .networkPolicy.monitoring) }}
{{- fail "The NetworkPolicy would block Prometheus. Set networkPolicy.monitoring, for example to [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]." }}
{{- end }}
{{- end }}
{{- end }}

{{- define "raftlock.checkRelease" -}}
{{- $name := include "raftlock.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $restore := lookup "batch/v1" "Job" $namespace (printf "%s-restore" $name) }}
{{- if and .Values.restore.from (not $restore) }}
{{- if lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- fail "restore.from would stop this cluster. To replace it, run `helm uninstall`, which keeps its volumes and Secrets, and then `helm install` with restore.from." }}
{{- end }}
{{- range $id := untilStep 1 8 1 }}
{{- $claim := printf "%s-%s-%d" $.Values.persistence.name $name $id }}
{{- if lookup "v1" "PersistentVolumeClaim" $namespace $claim }}
{{- fail (printf "A restore needs new volumes, but the claim %s exists. Set persistence.name to another name, such as `restored`." $claim) }}
{{- end }}
{{- end }}
{{- end }}
{{- /* Empty nodes would form a new cluster, which would not wait for the old one's leases to expire. */}}
{{- if and $restore (not .Values.restore.from) (not (dig "status" "succeeded" 0 $restore)) }}
{{- fail (printf "The restore has not succeeded, so the nodes must not start. See `kubectl logs --namespace %s job/%s-restore`." $namespace $name) }}
{{- end }}

{{- if .Release.IsUpgrade }}
{{- /* A stopped member still counts toward the quorum. A removed one is not ready. */}}
{{- range $id := untilStep (add1 .Values.replicas | int) 8 1 }}
{{- $pod := lookup "v1" "Pod" $namespace (printf "%s-%d" $name $id) }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- fail (printf "replicas is %v, but node %d is ready, so it is still a member. Keep the number of replicas, or run `raftlock members remove %d` and wait until its pod is not ready." $.Values.replicas $id $id) }}
{{- end }}
{{- end }}
{{- end }}
{{- $domain := include "raftlock.nodeDomain" . }}
{{- range (lookup "apps/v1" "StatefulSet" $namespace "").items }}
{{- $before := dig "metadata" "annotations" "raftlock/node-domain" $domain . }}
{{- if and (ne $before $domain) (eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" .) $.Release.Name) }}
{{- fail (printf "The members know each other under %s, not %s. Set fullnameOverride and clusterDomain as they were at the install." $before $domain) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Fails if Helm cannot look up Secrets, as in `helm template` and Argo CD, where every run would generate new ones. A
list from an API server is never an empty map, even if it has no items. Takes the root context and the value to set.
*/}}
{{- define "raftlock.checkCanGenerate" -}}
{{- if not (lookup "v1" "Secret" (first .).Release.Namespace "") }}
{{- fail (printf "Helm cannot read the cluster's Secrets here, so it would generate new ones at every run. Use `helm install`, `helm upgrade` or --dry-run=server, or supply your own Secret in %s (see docs/kubernetes.md)." (last .)) }}
{{- end }}
{{- end }}
