# The manual is docs/kubernetes.md in raftlock's source.

image:
  # Required. Build the image with `make image IMAGE_EXTRAS=audit`, and push it to your registry.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  # Such as sha256:…. It takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Such as [{name: registry-login}].
  pullSecrets: []

# The number of shards, 1 to 64. Each is a StatefulSet with its own leader. A change needs a backup and a restore.
shards: 1

# The nodes of each shard: 1, 3, 5 or 7. After the install, a change also needs `raftlock members add` or `remove`.
replicas: 3

# The prefix of all objects' names. The default is the release's name, plus "-raftlock" unless it contains that.
# The members know each other by DNS name, so neither this nor clusterDomain can change after the install.
fullnameOverride: ""
clusterDomain: cluster.local
# Use "::" if pods have IPv6 addresses.
listenHost: 0.0.0.0

tls:
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager writes it. Without one, the chart generates a CA.
  existingSecret: ""
  # More DNS names or IP addresses for the generated certificate, such as a load balancer's.
  extraNames: []
  # The generated certificate's lifetime. The CA lasts ten years.
  days: 730
  # Raise this to issue a new certificate from the same CA.
  serial: 1

access:
  # The text of an access file: [keys], [[allow]], [[quota]] and [[jwt]]. The chart adds the keys that it generates,
  # `admin`, `gateway` and `backup`. Use `--set-file access.file=access.toml`, or a YAML block.
  file: ""
  # A Secret with a complete access file under the key access.toml. The chart then generates no keys.
  existingSecret: ""
  # Accept this cluster's service account tokens. Rules name them as jwt:k8s:system:serviceaccount:NAMESPACE:NAME.
  serviceAccountTokens:
    enabled: false
    # The "issuer" in the output of `kubectl get --raw /.well-known/openid-configuration`.
    issuer: ""
    # What clients request as their token's audience. The default is the DNS name of the client Service,
    # NAME.NAMESPACE.svc, so that a token for one release is of no use at another.
    audience: ""
    # The https URL of the issuer's public keys. The default is to fetch them from the API server.
    jwks: ""

persistence:
  # The claims are named NAME-POD, such as data-raftlock-1. A restore uses another name to leave the old volumes alone.
  name: data
  # Another name for shards that were restored alone, such as {"1": restored}.
  nameOfShard: {}
  # Every grant waits for an fsync, so choose SSDs. The default is the cluster's default class.
  storageClass: ""
  # The audit log takes up to 10 GiB (config.audit_size).
  size: 20Gi

# The lock table may grow to about half of the memory limit, and the node's gateway needs about 0.1 GiB.
# A CPU limit would stall the leader's heartbeats.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# Whether the pods of a shard run in different zones and on different hosts: required, preferred or none.
spread:
  zones: preferred
  hosts: preferred

# Lets evictions take one pod of each shard, and one gateway, at a time.
podDisruptionBudget:
  enabled: true

# How long a terminating pod keeps serving while it reports that it is not ready. The grace period follows from it.
drainSeconds: 5
# The pause between the pods of a rolling update. It outlasts CoreDNS's 30-second cache, so that every member knows a
# pod's new address before the next one stops.
minReadySeconds: 35

# Node IDs that should, or should not, be the leader of their shard. With several shards, the default is to prefer
# node 1. Pods with the same ID avoid each other's hosts, which spreads the leaders.
leaderPreference:
  prefer: []
  avoid: []

# Other node settings (docs/configuration.md), such as {log_level: debug, election_min_ms: 500, election_max_ms: 1000}.
config: {}

# The Service for clients. With several shards, each also gets a Service NAME-sNUMBER with this type and these annotations.
service:
  type: ClusterIP
  annotations: {}
  # Annotations that differ on the shards' Services. {shard} in a value stands for the shard's number.
  shardAnnotations: {}

# Separate gateways, which serve HTTP on port 7420 of the Service NAME-gateway.
gateway:
  enabled: false
  # Each pod has one worker, which uses at most one core. Its 4,096 connections can take 0.4 GiB.
  resources:
    requests: {cpu: 1, memory: 1Gi}
    limits: {memory: 1Gi}
  # Without a metrics server, minReplicas pods run.
  autoscaling:
    minReplicas: 3
    maxReplicas: 12
    # The average CPU use of a pod that the autoscaler aims at. The rest of the core absorbs bursts.
    cpu: 600m
  # As under `tls`, whose `days` and `serial` apply here too. The nodes' CA must not sign this certificate.
  tls:
    existingSecret: ""
    extraNames: []
  # With access.existingSecret: a Secret that has, under `key`, an API key with the permission `gateway`.
  keySecret: ""
  service:
    type: ClusterIP
    annotations: {}
  # Other settings, such as [{name: RAFTLOCK_TRUSTED_PROXIES, value: 10.0.8.0/24}].
  extraEnv: []
  # For files that the access file names.
  extraVolumes: []
  extraVolumeMounts: []

# Serve etcd's API on port 2379, from shard 0.
etcd:
  enabled: false

# Serve Redis lock clients on port 6379 of the nodes and gateways. Give Redlock clients only one Service's address.
redis:
  enabled: false

# Ship the audit log to an object store.
audit:
  # s3://BUCKET/PREFIX, with a separate prefix for each release. Its shards share it.
  store: ""
  region: ""
  # The URL of an S3-compatible store other than AWS.
  endpoint: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For workload identity, use serviceAccount.annotations.
  credentialsSecret: ""

# A CronJob that runs `raftlock backup`. Set either `store` or `existingClaim`. Old backups are not deleted.
backup:
  enabled: false
  schedule: "17 * * * *"
  timeZone: Etc/UTC
  # s3://BUCKET/PREFIX
  store: ""
  # A PersistentVolumeClaim.
  existingClaim: ""
  # These three are as under `audit`.
  region: ""
  endpoint: ""
  credentialsSecret: ""
  # With access.existingSecret: a Secret that has, under `key`, an API key with the permission `backup`.
  keySecret: ""
  serviceAccountAnnotations: {}
  # A backup that takes longer is stopped, so that it does not block the following ones.
  deadlineSeconds: 1800
  # Also for the job that forms the cluster.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

# While `from` is set, no node runs, and a Job runs `raftlock recover` to create the volume of each shard's node 1.
restore:
  # Restore only these shards, such as [1], while the others keep running. The default is all.
  shards: []
  # A path in `existingClaim`: a backup file, or `raftlock` for the data directory on a surviving node's volume.
  # Or s3://BUCKET/KEY, which is read with the region, endpoint and credentials under `backup`.
  from: ""
  existingClaim: ""
  # The longest TTL that any client uses. The restored cluster grants no locks for this long.
  longestTtl: 24h
  # More options of `raftlock recover`, such as [--token-floor=1799497231165051].
  extraArgs: []

# Only the nodes can reach the peer port.
networkPolicy:
  enabled: true
  # Who can reach the client, HTTP, etcd and Redis ports, as NetworkPolicy peers. The default is the release's namespace.
  clients:
    - podSelector: {}
  # Who else can reach the HTTP port. The ServiceMonitor needs Prometheus to be listed here, for example as
  # [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}].
  monitoring: []

# A ServiceMonitor and a PrometheusRule, for the Prometheus Operator.
monitoring:
  enabled: false
  # The labels that your Prometheus selects them by, such as {release: kube-prometheus-stack}.
  labels: {}
  interval: 15s
  alerts:
    enabled: true
    # Names of alerts to leave out.
    disabled: []
    # Labels for every alert, such as {team: platform}.
    labels: {}

serviceAccount:
  annotations: {}

# On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# For all pods.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}

# For the nodes.
affinity: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
