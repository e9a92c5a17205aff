# Prometheus alerting rules (see docs/monitoring.md). They expect every node to be scraped under job="raftlock".
# Separate gateways belong in the job raftlock-gateway.
# In a set of shards, every target also needs the label `shard`, with its shard's number.
groups:
  - name: raftlock-service
    rules:
      - alert: RaftlockNoLeader
        # If all nodes are down there is no raftlock_serving series, so fall back on `up`.
        expr: (sum by (shard) (raftlock_serving{job="raftlock"}) or 0 * sum by (shard) (up{job="raftlock"})) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}The cluster has no leader."
          description: "No lock is granted or renewed. Holders keep their locks until their leases run out. A majority of the nodes must be running and able to reach each other's peer ports."
      - alert: RaftlockTwoLeaders
        expr: sum by (shard) (raftlock_serving{job="raftlock"}) > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}More than one node reports that it is the leader."
          description: "A partitioned leader steps down within an election timeout, and cannot grant locks without a quorum. If this persists, check that the scraped nodes belong to one cluster, or that each has its shard as the label `shard`."
      - alert: RaftlockNodeDown
        expr: up{job="raftlock"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down."
          description: "The last line of its log says why it exited. Another failure may cost the quorum."
      - alert: RaftlockMemberUnreachable
        expr: raftlock_peer_connected{job="raftlock"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not connected to node {{ $labels.peer }}."
          description: "Look for peer_unreached, refused_by_peer and peer_lost in its log."
      - alert: RaftlockMemberRefused
        expr: increase(raftlock_refused_by_peer_total{job="raftlock"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} refuses connections from {{ $labels.instance }}."
          description: "The usual causes are another cluster's data directory, a replaced disk or an incompatible version. The log says which."
      - alert: RaftlockMemberTwice
        expr: sum by (shard) (increase(raftlock_peer_connections_refused_total{job="raftlock", reason="twice"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}Two processes run as the same member."
          description: "A copy of a data directory was started. The member can vote twice, and locks may be lost. Stop the copy; peer_refused in the other nodes' logs names the node and both addresses."
      - alert: RaftlockMemberRolledBack
        expr: raftlock_member_rolled_back{job="raftlock"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}Node {{ $labels.peer }} has lost log entries that it had acknowledged."
          description: "It was started on an older copy of its data directory. Remove it, and add it again with an empty one."
      - alert: RaftlockRecoveryWait
        expr: max by (shard) (raftlock_recovery_wait_seconds{job="raftlock"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}The recovered cluster grants no lock for another {{ $value | humanizeDuration }}."
          description: "It waits for the old cluster's leases to expire. If you know that they expire sooner, use raftlock shorten-wait."
      - alert: RaftlockReloadFailed
        expr: raftlock_reload_failed{job="raftlock"} == 1 or raftlock_gateway_reload_failed{job=~"raftlock|raftlock-gateway"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reload its {{ $labels.files }} files."
          description: "The previous files stay in force, revoked keys included. access_unreadable or tls_unreadable in its log says why."
      - alert: RaftlockJwksFetchFailed
        expr: raftlock_jwks_failed{job=~"raftlock|raftlock-gateway"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load the keys of the token issuer {{ $labels.issuer }}."
          description: "Its last good keys stay in use, so tokens with a new key are refused, and after a restart all are. jwks_failed in its log says why."
      - alert: RaftlockCertificateEnds
        expr: raftlock_tls_expiry_timestamp_seconds{job=~"raftlock|raftlock-gateway"} - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate in {{ $labels.field }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: "New connections will then fail, including those between nodes. Replace the file; no restart is needed."
      - alert: RaftlockElections
        expr: sum by (shard) (increase(raftlock_elections_total{job="raftlock"}[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}The leader changes often."
          description: "The usual causes are slow disks, packet loss and stalled machines."
      - alert: RaftlockMemberBehind
        expr: raftlock_replication_lag_entries{job="raftlock"} > 10000
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}Node {{ $labels.peer }} is {{ $value }} log entries behind."
          description: "Its CPU, disk or network cannot keep up with the load."

  - name: raftlock-shards
    rules:
      - alert: RaftlockShardNotJoined
        expr: max by (shard) (raftlock_shard_joined{job="raftlock"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Shard {{ $labels.shard }} has not joined its set or is unconfirmed, and grants no locks."
          description: "A new set forms once every shard has a leader and can reach the others' peer ports. A recovered or empty shard of an existing set waits for raftlock shards replace. One whose nodes have all restarted waits for the other shards, or for raftlock shards confirm."
      - alert: RaftlockTwoSets
        expr: count(count by (set_id) (raftlock_shard_info{job="raftlock", set_id!=""})) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The nodes belong to more than one set of shards."
          description: "Two sets can grant the same lock. After a recovery, stop every node of the old set. If both sets are meant to run, scrape them as different jobs."
      - alert: RaftlockShardLabelWrong
        # Prometheus renames the node's own label to exported_shard if the target has one too.
        expr: >-
          label_replace(raftlock_shard_info{job="raftlock"}, "shard", "$1", "exported_shard", "(.+)")
          unless on (shard, instance) up{job="raftlock"}
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is in shard {{ $labels.shard }}, but is not scraped with that label."
          description: "The other alerts tell shards apart by it. Set the label `shard` on this target in the scrape configuration."

  - name: raftlock-load
    rules:
      - alert: RaftlockOverloaded
        expr: sum by (shard, instance) (rate(raftlock_refusals_total{job="raftlock", reason="queue"}[1m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is shedding load because its queues are full."
      - alert: RaftlockTableNearlyFull
        expr: max by (shard) (raftlock_table_size_bytes{job="raftlock"} / (raftlock_table_size_max_bytes{job="raftlock"} > 0)) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}The lock table is at {{ $value | humanizePercentage }} of its limit."
          description: "Find leaked locks with raftlock list and end them with raftlock force-release --owner, or add memory."
      - alert: RaftlockTableFull
        expr: max by (shard) (raftlock_table_size_bytes{job="raftlock"} / (raftlock_table_size_max_bytes{job="raftlock"} > 0)) >= 0.99
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}The lock table is full: new sessions and acquires are refused."
          description: "Find leaked locks with raftlock list and end them with raftlock force-release --owner, or add memory."
      - alert: RaftlockPrincipalNearQuota
        # The last two minutes bridge a failover, which would otherwise restart the five.
        expr: max by (shard, quota) (last_over_time(raftlock_quota_usage_ratio{job="raftlock"}[2m])) >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}A principal is at {{ $value | humanizePercentage }} of its quota of {{ $labels.quota }}."
          description: "At the quota, its requests for more are refused. raftlock top names it: look for a leak, or raise the quota in the access file."
      - alert: RaftlockKeySpaceNearlyFull
        expr: max by (shard) (raftlock_key_space_size_bytes{job="raftlock"} / raftlock_key_space_size_max_bytes{job="raftlock"}) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}The etcd key space is at {{ $value | humanizePercentage }} of its quota."
          description: "From the quota on, the principals that store most can add no data and take no etcd locks. Delete keys with etcdctl del, or raise the setting key_space_size_max."
      - alert: RaftlockKeyLeasesNearlyFull
        expr: max by (shard) (raftlock_key_leases{job="raftlock"} / raftlock_key_leases_max{job="raftlock"}) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}etcd leases are at {{ $value | humanizePercentage }} of their quota."
          description: "Some clients take a lease for every attempt to lock and never revoke it. Shorten their TTL, or let them retry less often."
      - alert: RaftlockEtcdGatewayDown
        expr: raftlock_etcd_gateway_up{job="raftlock"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not serve etcd's clients."
          description: "gateway_failed in the log says why. The native ports are not affected."
      - alert: RaftlockEtcdGatewayDies
        expr: increase(raftlock_etcd_gateway_restarts_total{job="raftlock"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The etcd gateway of {{ $labels.instance }} keeps crashing."
          description: "gateway_ended in the log has the exit code. Each crash disconnects the etcd clients of that node."
      - alert: RaftlockGatewayDies
        expr: >-
          increase(raftlock_gateway_restarts_total{job=~"raftlock|raftlock-gateway"}[15m]) > 3
          unless raftlock_etcd_gateway_up{job="raftlock"}
        labels: {severity: warning}
        annotations:
          summary: "The gateway of {{ $labels.instance }} keeps crashing."
          description: "gateway_ended in the log has the exit code. Each crash disconnects its HTTP clients."
      - alert: RaftlockGatewayCutOff
        expr: >-
          raftlock_gateway_link_up{job=~"raftlock|raftlock-gateway"} == 0
          unless on (instance) raftlock_has_cluster{job="raftlock"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The gateway of {{ $labels.instance }} has no link to shard {{ $labels.to_shard }}."
          description: "shard_unreachable or cluster_unreachable in the log says why."
      - alert: RaftlockGatewayDown
        expr: up{job="raftlock-gateway"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} is down."
          description: "The last line of its log says why it exited. The other gateways carry its load."
      - alert: RaftlockGatewayBusy
        expr: rate(raftlock_gateway_cpu_seconds_total{job=~"raftlock|raftlock-gateway"}[5m]) > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A gateway worker of {{ $labels.instance }} uses {{ $value | humanizePercentage }} of a core."
          description: "It can use only one, and latency rises steeply near that. Add gateways, or raise the autoscaler's maximum."
      - alert: RaftlockHttpUnavailable
        expr: >-
          sum by (shard, instance) (rate(raftlock_http_requests_total{job=~"raftlock|raftlock-gateway", route!="/readyz", code="503"}[5m]))
          / sum by (shard, instance) (rate(raftlock_http_requests_total{job=~"raftlock|raftlock-gateway", route!="/readyz"}[5m]))
          > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers {{ $value | humanizePercentage }} of HTTP requests with 503."
          description: "A shard has no leader, the gateway or a leader is overloaded, or JWTs cannot be verified in time."
      - alert: RaftlockHttpSlow
        # Not acquires, which may wait for a lock.
        expr: >-
          histogram_quantile(0.99, sum by (shard, instance, le)
          (rate(raftlock_http_request_duration_seconds_bucket{job=~"raftlock|raftlock-gateway", route=~"/api/v1/locks/renew|/api/v1/locks/release"}[5m])))
          > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 time of HTTP renewals and releases on {{ $labels.instance }} exceeds 250 ms."
          description: "If only this gateway is slow, look at its CPU. Otherwise look at the leaders' write latency."
      - alert: RaftlockJwtCacheMisses
        # The floor of 100 a second keeps a gateway with few callers quiet.
        expr: >-
          rate(raftlock_jwts_accepted_total{job=~"raftlock|raftlock-gateway", how="verified"}[5m]) > 100
          > ignoring (how) rate(raftlock_jwts_accepted_total{job=~"raftlock|raftlock-gateway", how="cached"}[5m])
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} verifies most JWTs anew, which costs CPU time."
          description: "Balance by a hash of the Authorization header, run one worker in each gateway, and let callers reuse their tokens."
      - alert: RaftlockLateExpiry
        expr: raftlock_deadline_overdue_seconds{job="raftlock"} > 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}Leases expire later than their TTL."
          description: "More leases are due than the log can commit. They expire late, in deadline order, and never early."
      - alert: RaftlockStalls
        expr: >-
          histogram_quantile(0.99, sum by (shard, instance, le) (rate(raftlock_loop_stall_seconds_bucket{job="raftlock"}[5m])))
          > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The event loop of {{ $labels.instance }} is lagging."
          description: "The machine is short of CPU, or is being paused. Stalls over 50 ms do not count against leases, so leases expire later."
      - alert: RaftlockConnectionsRefused
        expr: >-
          sum by (shard, instance, reason)
          (rate(raftlock_client_connections_refused_total{job="raftlock", reason=~"limit|unread|version|cluster_id|access_key|token_backlog|jwks_unavailable"}[5m]))
          > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses client connections: {{ $labels.reason }}."
      - alert: RaftlockPeerPortAbused
        expr: >-
          sum by (shard, instance, reason)
          (rate(raftlock_peer_connections_refused_total{job="raftlock", reason=~"limit|no_hello|bad_frame|frame_too_large"}[5m]))
          > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Unknown hosts connect to the peer port of {{ $labels.instance }}: {{ $labels.reason }}."
          description: "Keep the peer port on a private network. Without TLS it is not authenticated."
      - alert: RaftlockHttpBug
        # A status code's series first appears with the value 1, which increase() does not see.
        expr: >-
          sum by (shard, instance, route) (
          increase(raftlock_http_requests_total{job=~"raftlock|raftlock-gateway", code="500"}[15m]) > 0
          or raftlock_http_requests_total{job=~"raftlock|raftlock-gateway", code="500"}
          unless raftlock_http_requests_total{job=~"raftlock|raftlock-gateway", code="500"} offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answered {{ $labels.route }} with status 500."
          description: "This is a bug. http_failed in the log has the traceback and the request ID."

  - name: raftlock-disk
    rules:
      - alert: RaftlockDiskFull
        expr: raftlock_wal_room{job="raftlock"} == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no space for the next WAL segment."
          description: "A leader refuses new acquires and transfers leadership. Renewals and releases continue for one more segment."
      - alert: RaftlockDiskSlow
        expr: >-
          histogram_quantile(0.99, sum by (shard, instance, le) (rate(raftlock_wal_sync_duration_seconds_bucket{job="raftlock"}[5m])))
          > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync time of {{ $labels.instance }} exceeds 100 ms."
          description: "Every acquire waits for fsync on a majority. A leader whose write outlasts the election timeout transfers leadership."
      - alert: RaftlockAuditBehind
        expr: raftlock_audit_under_way_bytes{job="raftlock"} > 32 * 1024 * 1024
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The audit log of {{ $labels.instance }} is falling behind."
          description: "At a backlog of 64 MiB the node stops applying log entries until the audit log catches up."
      - alert: RaftlockAuditGap
        expr: increase(raftlock_audit_segments_finished_total{job="raftlock", kind="gap"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a gap in its audit log."
          description: "audit_gap in its log gives the range and the cause. The node fetches the records from its peers if they have them."
      - alert: RaftlockAuditDropped
        expr: increase(raftlock_audit_segments_finished_total{job="raftlock", kind="dropped"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} deleted audit segments that were not shipped."
          description: "The store is unavailable, audit_full is drop_oldest, and audit_size was reached or the disk is nearly full. audit_gap in the log names the segments; another node may still have them."
      - alert: RaftlockAuditFull
        expr: max by (shard) (raftlock_audit_full{job="raftlock"} * on (shard, instance) raftlock_serving{job="raftlock"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}Acquires are refused until more of the audit log is shipped."
          description: "Unshipped segments fill the leader's disk; ship_failed in its log says why. Restore access to the store, or enlarge the disk."
      - alert: RaftlockAuditFetchRefused
        expr: increase(raftlock_audit_fetch_refused_total{job="raftlock"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fetched audit segments that failed verification."
          description: "They were discarded. audit_fetch_refused in the log names the peer; run raftlock audit verify there."
      - alert: RaftlockAuditShipBehind
        expr: max by (shard) (raftlock_audit_ship_lag_seconds{job="raftlock"}) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}Audit segments have been waiting for upload for over 15 minutes."
          description: "The store is unavailable, slow or rejecting requests. ship_failed in the leader's log says why."
      - alert: RaftlockAuditShipConflict
        expr: >-
          sum by (shard, instance, kind)
          (increase(raftlock_audit_ship_failures_total{job="raftlock", kind=~"conflict|refused|damaged"}[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The shipper of {{ $labels.instance }} is blocked: {{ $labels.kind }}."
          description: "Nothing was overwritten. ship_failed in the log names the object or the rejected request."
      - alert: RaftlockAuditShipperDies
        expr: increase(raftlock_audit_ship_restarts_total{job="raftlock"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The shipper of {{ $labels.instance }} keeps crashing."
          description: "shipper_ended in the log has the exit code. The shipper needs about 500 MB of memory for a segment."
      - alert: RaftlockAuditShipHole
        expr: max by (shard) (raftlock_audit_ship_missing_entries{job="raftlock"}) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}Audit records are missing from both the store and the leader."
          description: "No running node has them. A stopped node may; otherwise record the loss with raftlock audit give-up."
      - alert: RaftlockClockBehind
        expr: raftlock_wall_clock_behind_seconds{job="raftlock"} > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The wall clock of {{ $labels.instance }} is {{ $value }} s behind the log."
          description: "It was set back, or an earlier leader's clock was ahead. Leases are not affected; displayed times and audit retention are."
