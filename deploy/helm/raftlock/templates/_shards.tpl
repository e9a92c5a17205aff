{{/*
Each shard is a StatefulSet. Unless it says otherwise, a template here takes the root context and a shard's number.

Shard 0 has the names of an unsharded release, and every selector holds the count. So another count cannot start an
empty service beside the old leases, even where the chart's checks do not run: the API server refuses to change shard 0's
selector, its volumes refuse the new count, and no set forms without it.
*/}}

{{/* Takes the root context. `helm upgrade --reuse-values` from an older chart has no such value. */}}
{{- define "raftlock.shards" -}}
{{ .Values.shards | default 1 | int }}
{{- end }}

{{/* Not empty if there are several shards. Takes the root context. */}}
{{- define "raftlock.isSharded" -}}
{{ if ne (include "raftlock.shards" .) "1" }}true{{ end }}
{{- end }}

{{/* What follows the release's name in the names of a shard's objects. Takes only the number. */}}
{{- define "raftlock.shardSuffix" -}}
{{ if . }}-s{{ . }}{{ end }}
{{- end }}

{{- define "raftlock.shardName" -}}
{{ include "raftlock.name" (first .) }}{{ include "raftlock.shardSuffix" (last .) }}
{{- end }}

{{/* Selects a shard's nodes. */}}
{{- define "raftlock.shardLabels" -}}
{{ include "raftlock.nodeLabels" (first .) }}
{{- if include "raftlock.isSharded" (first .) }}
raftlock/shard: {{ last . | quote }}
raftlock/shards: {{ include "raftlock.shards" (first .) | quote }}
{{- end }}
{{- end }}

{{/* The name of a shard's claim template. */}}
{{- define "raftlock.volumeName" -}}
{{- $persistence := (first .).Values.persistence }}
{{- get ($persistence.nameOfShard | default dict) (last . | toString) | default $persistence.name }}
{{- end }}

{{/* Not empty while a shard is being restored. */}}
{{- define "raftlock.isRestoring" -}}
{{- $restore := (first .).Values.restore }}
{{- if and $restore.from (or (not $restore.shards) (has (last . | toString) (toStrings $restore.shards))) }}true{{ end }}
{{- end }}

{{/* The addresses of a shard's nodes, separated by commas. Also takes the port. */}}
{{- define "raftlock.addresses" -}}
{{- $root := first . }}
{{- $name := include "raftlock.shardName" (initial .) }}
{{- $port := last . }}
{{- range $index := until (int $root.Values.replicas) }}
{{- if $index }},{{ end }}{{ $name }}-{{ add1 $index }}.{{ include "raftlock.nodeDomain" $root }}:{{ $port }}
{{- end }}
{{- end }}

{{/* A shard's nodes as ID=ADDRESS, separated by commas. */}}
{{- define "raftlock.peers" -}}
{{- range $index, $address := include "raftlock.addresses" (append . 7411) | splitList "," }}
{{- if $index }},{{ end }}{{ add1 $index }}={{ $address }}
{{- end }}
{{- end }}

{{/* The node IDs with each preference, as YAML. In a set, every shard needs a preferred node. Takes the root context. */}}
{{- define "raftlock.leaderPreference" -}}
{{- $ids := deepCopy .Values.leaderPreference }}
{{- if include "raftlock.isSharded" . }}
{{- range $id := untilStep 1 8 1 }}
{{- if not (or $ids.prefer (has (toString $id) (toStrings $ids.avoid))) }}
{{- $_ := set $ids "prefer" (list $id) }}
{{- end }}
{{- end }}
{{- end }}
{{- toYaml $ids }}
{{- end }}

{{/*
The user's affinity, and in a set what spreads the leaders: pods with the same node ID, and so the preferred leaders,
avoid each other's hosts. The scheduler scales these weights up to rival the spread constraints, so a shard's own pods
must also repel each other here, and more strongly than the 63 other shards together.
*/}}
{{- define "raftlock.affinity" -}}
{{- $root := first . }}
{{- $affinity := deepCopy $root.Values.affinity }}
{{- if include "raftlock.isSharded" $root }}
{{- $field := "preferredDuringSchedulingIgnoredDuringExecution" }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- $nodes := dict "matchLabels" (include "raftlock.nodeLabels" $root | fromYaml) }}
{{- $sameId := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $nodes "matchLabelKeys" (list "apps.kubernetes.io/pod-index") }}
{{- $terms := append (get $anti $field | default list) (dict "weight" 1 "podAffinityTerm" $sameId) }}
{{- $shard := dict "matchLabels" (include "raftlock.shardLabels" . | fromYaml) }}
{{- range $key, $mode := dict "topology.kubernetes.io/zone" $root.Values.spread.zones "kubernetes.io/hostname" $root.Values.spread.hosts }}
{{- if eq $mode "preferred" }}
{{- $terms = append $terms (dict "weight" 100 "podAffinityTerm" (dict "topologyKey" $key "labelSelector" $shard)) }}
{{- end }}
{{- end }}
{{- $_ := set $affinity "podAntiAffinity" (set $anti $field $terms) }}
{{- end }}
{{- with $affinity }}{{ toYaml . }}{{ end }}
{{- end }}
