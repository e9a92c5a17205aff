{{/* Refuses what values.schema.json cannot: combinations of values, and changes that would break a running cluster. */}}
{{- define "raftlock.check" -}}
{{- include "raftlock.checkValues" . }}
{{- include "raftlock.checkShardCount" . }}
{{- include "raftlock.checkNodeDomain" . }}
{{- range $shard := until (include "raftlock.shards" . | int) }}
{{- include "raftlock.checkRestore" (list $ $shard) }}
{{- include "raftlock.checkReplicas" (list $ $shard) }}
{{- end }}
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
  "node_id" "the pod's ordinal" "peers" "replicas" "shard" "shards" "shard_peers" "shards" "data_dir" "persistence" "listen_host" "listenHost"
  "client_address" "the pod's name" "peer_address" "the pod's name" "http_address" "listenHost" "etcd_address" "etcd.enabled"
  "redis_address" "redis.enabled"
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

{{- if include "raftlock.hasGateways" $ }}
{{- if gt (int .gateway.autoscaling.minReplicas) (int .gateway.autoscaling.maxReplicas) }}
{{- fail "gateway.autoscaling.minReplicas exceeds maxReplicas." }}
{{- end }}
{{- if and .access.existingSecret (not .gateway.keySecret) }}
{{- fail "With access.existingSecret, set gateway.keySecret to a Secret that has, under `key`, an API key with the permission `gateway`." }}
{{- end }}
{{- if eq (include "raftlock.gatewayTlsSecret" $) (include "raftlock.tlsSecret" $) }}
{{- fail "With the nodes' certificate, a gateway could act as a member. Set gateway.tls.existingSecret to one from another CA." }}
{{- end }}
{{- if and .gateway.tls.existingSecret .gateway.tls.extraNames }}
{{- fail "gateway.tls.extraNames has no effect with gateway.tls.existingSecret. Put the names in your own certificate." }}
{{- end }}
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
{{- $shards := include "raftlock.shards" $ | int }}
{{- range $value, $numbers := dict "restore.shards" .restore.shards "persistence.nameOfShard" (keys (.persistence.nameOfShard | default dict)) }}
{{- range $numbers }}
{{- if ge (int .) $shards }}
{{- fail (printf "%s names shard %v, but the last shard is %d." $value . (sub $shards 1)) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .monitoring.enabled .networkPolicy.enabled (not .networkPolicy.monitoring) }}
{{- fail "The NetworkPolicy would block Prometheus. Set networkPolicy.monitoring, for example to [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]." }}
{{- end }}
{{- end }}
{{- end }}

{{- define "raftlock.checkShardCount" -}}
{{- $shards := include "raftlock.shards" . }}
{{- $way := "The number of shards is fixed at the install. To change it, take a backup, run `helm uninstall`, and install with the new count, restore.from and another persistence.name (docs/kubernetes.md#change-the-number-of-shards)." }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $labels := dig "spec" "selector" "matchLabels" dict . }}
{{- $before := get $labels "raftlock/shards" | default "1" }}
{{- if and (include "raftlock.isOfNode" (list $ $labels)) (ne $before $shards) }}
{{- fail (printf "shards is %s, but this release has %s. %s" $shards $before $way) }}
{{- end }}
{{- end }}

{{- /* After `helm uninstall`, only the claims remember the count. Those from before a restore do not matter. */}}
{{- $prefix := printf "%s-%s-" (include "raftlock.volumeName" (list . 0)) (include "raftlock.name" .) }}
{{- $problem := "" }}
{{- $hasData := .Values.restore.from }}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
{{- $labels := dig "metadata" "labels" dict . }}
{{- $before := get $labels "raftlock/shards" | default "1" }}
{{- if not (include "raftlock.isOfNode" (list $ $labels)) }}
{{- else if ne $before $shards }}
{{- $problem = printf "shards is %s, but the claim %s is from a release with %s. %s If you need nothing of the old release and its leases have expired, delete its claims instead." $shards .metadata.name $before $way }}
{{- if hasPrefix $prefix .metadata.name }}{{ fail $problem }}{{ end }}
{{- else if hasPrefix $prefix .metadata.name }}
{{- $hasData = true }}
{{- end }}
{{- end }}
{{- if and $problem (not $hasData) }}{{ fail $problem }}{{ end }}
{{- end }}

{{/* Not empty if these are the labels of this release's nodes. Takes the root context and the labels. */}}
{{- define "raftlock.isOfNode" -}}
{{- $own := include "raftlock.nodeLabels" (first .) | fromYaml }}
{{- if deepEqual $own (pick (last .) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component") }}true{{ end }}
{{- end }}

{{- define "raftlock.checkNodeDomain" -}}
{{- if .Release.IsUpgrade }}
{{- $domain := include "raftlock.nodeDomain" . }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $before := dig "metadata" "annotations" "raftlock/node-domain" $domain . }}
{{- if and (ne $before $domain) (eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" .) $.Release.Name) }}
{{- fail (printf "The members know each other under %s, not %s. Set fullnameOverride and clusterDomain as they were at the install." $before $domain) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes the root context and a shard. */}}
{{- define "raftlock.checkRestore" -}}
{{- $root := first . }}
{{- $namespace := $root.Release.Namespace }}
{{- $name := include "raftlock.shardName" . }}
{{- $volume := include "raftlock.volumeName" . }}
{{- $job := lookup "batch/v1" "Job" $namespace (printf "%s-restore" $name) }}
{{- $isRestoring := include "raftlock.isRestoring" . }}
{{- $isPartial := and $root.Values.restore.from $root.Values.restore.shards }}
{{- $runs := and $root.Values.restore.from (lookup "apps/v1" "StatefulSet" $namespace $name) }}
{{- if and $isRestoring (not $job) }}
{{- if and $runs $isPartial }}
{{- fail (printf "restore.from would stop shard %d. To replace it, first run `kubectl delete statefulset %s --namespace %s --cascade=foreground`, which keeps its volumes." (last .) $name $namespace) }}
{{- else if $runs }}
{{- fail "restore.from would stop this cluster. To replace it, run `helm uninstall`, which keeps its volumes and Secrets, and then `helm install` with restore.from." }}
{{- end }}
{{- $value := ternary (printf "persistence.nameOfShard.%d" (last .)) "persistence.name" (or (not (empty $isPartial)) (ne $volume $root.Values.persistence.name)) }}
{{- range $id := untilStep 1 8 1 }}
{{- $claim := printf "%s-%s-%d" $volume $name $id }}
{{- if lookup "v1" "PersistentVolumeClaim" $namespace $claim }}
{{- fail (printf "A restore needs new volumes, but the claim %s exists. Set %s to another name, such as `restored`." $claim $value) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and $job (not $isRestoring) (not (dig "status" "succeeded" 0 $job)) }}
{{- fail (printf "The restore has not succeeded, so the nodes must not start. See `kubectl logs --namespace %s job/%s-restore`." $namespace $name) }}
{{- end }}
{{- if and $isPartial (not $isRestoring) (not $runs) (lookup "v1" "Secret" $namespace "") }}
{{- fail (printf "restore.shards leaves out shard %d, which is not installed. Remove restore.shards to restore every shard." (last .)) }}
{{- end }}
{{- end }}

{{/* A stopped member still counts toward the quorum. A removed one is not ready. Takes the root context and a shard. */}}
{{- define "raftlock.checkReplicas" -}}
{{- $root := first . }}
{{- $name := include "raftlock.shardName" . }}
{{- $flag := ternary (printf " --shard %d" (last .)) "" (not (empty (include "raftlock.isSharded" $root))) }}
{{- if $root.Release.IsUpgrade }}
{{- range $id := untilStep (add1 $root.Values.replicas | int) 8 1 }}
{{- if include "raftlock.isReady" (lookup "v1" "Pod" $root.Release.Namespace (printf "%s-%d" $name $id)) }}
{{- fail (printf "replicas is %v, but node %d is ready, so it is still a member. Keep the number of replicas, or run `raftlock members remove %d%s` and wait until its pod is not ready." $root.Values.replicas $id $id $flag) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/*
With parallel pod management, the controller replaces the pods from the highest down, and waits only for those above the
next one. So it would stop a ready pod beside a lower one that is not, which can cost the quorum. Takes the root
context, a shard and the digest of its new pod template.
*/}}
{{- define "raftlock.checkRollout" -}}
{{- $namespace := (first .).Release.Namespace }}
{{- $name := include "raftlock.shardName" (initial .) }}
{{- $set := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $rolls := eq (dig "spec" "updateStrategy" "type" "" $set) "RollingUpdate" }}
{{- if and $rolls (ne (dig "metadata" "annotations" "raftlock/pod-template" "" $set) (last .)) }}
{{- $unready := "" }}
{{- range $index := until (int (first .).Values.replicas) }}
{{- $pod := printf "%s-%d" $name (add1 $index) }}
{{- if not (include "raftlock.isReady" (lookup "v1" "Pod" $namespace $pod)) }}
{{- $unready = $pod }}
{{- else if $unready }}
{{- fail (printf "Pod %s is not ready, and this upgrade would stop %s too. Repair it first. If only this upgrade can, update that pod by hand (docs/kubernetes.md#upgrade)." $unready $pod) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Fails unless an earlier upgrade to a chart with gateways has put this upgrade's image on every node. */}}
{{- define "raftlock.checkNodesKnowGateways" -}}
{{- $image := (include "raftlock.container" . | fromYaml).image }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- if include "raftlock.isOfNode" (list $ (dig "spec" "selector" "matchLabels" dict .)) }}
{{- $isRecent := dig "metadata" "labels" "app.kubernetes.io/version" "0.0.0" . | semverCompare ">=0.3.0-0" }}
{{- $hasImage := and (eq (first .spec.template.spec.containers).image $image) (not (hasSuffix ":0.2.0" $image)) }}
{{- $isRolledOut := and (eq (int .status.observedGeneration) (int .metadata.generation)) (eq (int .status.updatedReplicas) (int .status.replicas)) }}
{{- if not (and $isRecent $hasImage $isRolledOut) }}
{{- fail (printf "Pods of %s may still run 0.2.0, which cannot load the gateways' permission. Upgrade without gateway.enabled first, wait until every pod is replaced, and then enable it." .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Not empty if this pod exists, is ready and is not being deleted. */}}
{{- define "raftlock.isReady" -}}
{{- range dig "status" "conditions" list . }}
{{- if and (eq .type "Ready") (eq .status "True") (not $.metadata.deletionTimestamp) }}true{{ end }}
{{- end }}
{{- end }}

{{/*
Not empty if this run installs a cluster where none has been. Where Helm cannot look at the volumes, as in Argo CD,
every run claims to be an install. Takes the root context.
*/}}
{{- define "raftlock.isNew" -}}
{{- $claims := lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" }}
{{- $isNew := and .Release.IsInstall $claims (not .Values.restore.from) }}
{{- range $claims.items }}
{{- if include "raftlock.isOfNode" (list $ (dig "metadata" "labels" dict .)) }}{{ $isNew = false }}{{ end }}
{{- end }}
{{- if $isNew }}true{{ end }}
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
