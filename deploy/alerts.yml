# Alert rules for Prometheus. Every node is scraped under job="raftlock" (docs/metrics.md); rename the job here if yours
# has another name. `promtool check rules deploy/alerts.yml` checks this file, and a test does so.
groups:
  - name: raftlock-service
    rules:
      - alert: RaftlockNoLeader
        # Nodes that are all dead say nothing: then it is `up` that is there.
        expr: (sum(raftlock_serving{job="raftlock"}) or 0 * sum(up{job="raftlock"})) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: No node serves.
          description: >-
            No acquire is granted and no renewal is answered. Held locks stay with their holders until their clients'
            deadlines. A majority of nodes must run and reach each other's peer ports.
      - alert: RaftlockTwoLeaders
        expr: sum(raftlock_serving{job="raftlock"}) > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: More than one node says that it serves.
          description: >-
            A leader that was cut off steps down within an election timeout. If this stays, the scraped nodes are not
            of one cluster, or something is broken: grants need a majority all the same.
      - alert: RaftlockNodeDown
        expr: up{job="raftlock"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          description: The last line of its log says why it ended. One more node lost may be the majority.
      - alert: RaftlockMemberUnreachable
        expr: raftlock_peer_connected{job="raftlock"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no link to node {{ $labels.peer }}."
          description: See refused_by_peer and peer_lost in its log.
      - alert: RaftlockMemberRefused
        expr: increase(raftlock_refused_by_peer_total{job="raftlock"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} does not take the calls of {{ $labels.instance }}."
          description: Another cluster's data directory, a replaced disk, or another version. Its log says which.
      - alert: RaftlockMemberTwice
        expr: sum(increase(raftlock_peer_connections_refused_total{job="raftlock", reason="twice"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: A member runs twice.
          description: >-
            Somebody started a copy of its data directory. It votes twice, and locks may be lost. Stop the copy;
            peer_refused in the others' logs says which node it is, and where the two are.
      - alert: RaftlockMemberRolledBack
        expr: raftlock_member_rolled_back{job="raftlock"} == 1
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.peer }} has lost log entries that it had acknowledged."
          description: It was started on an older copy of its data directory. Remove it, and add it again with an empty one.
      - alert: RaftlockRecoveryWait
        expr: max(raftlock_recovery_wait_seconds{job="raftlock"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "The recovered cluster grants no lock for another {{ $value | humanizeDuration }}."
          description: It waits for the old cluster's leases to end. If you know that they end sooner, use raftlock shorten-wait.
      - alert: RaftlockReloadFailed
        expr: raftlock_reload_failed{job="raftlock"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reload its {{ $labels.files }} files."
          description: The previous ones stay in force, revoked keys included. access_unreadable or tls_unreadable in its log says why.
      - alert: RaftlockCertificateEnds
        expr: raftlock_tls_expiry_timestamp_seconds{job="raftlock"} - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate in {{ $labels.field }} of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}."
          description: After that no new connection can be made, not even between nodes. Replace the file; no restart is needed.
      - alert: RaftlockElections
        expr: sum(increase(raftlock_elections_total{job="raftlock"}[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: Leaders change often.
          description: Slow disks, a network that loses packets, or machines that stall.
      - alert: RaftlockMemberBehind
        expr: raftlock_replication_lag_entries{job="raftlock"} > 10000
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} is {{ $value }} entries behind."
          description: It, its disk or its link is slower than the load.

  - name: raftlock-load
    rules:
      - alert: RaftlockOverloaded
        expr: sum by (instance) (rate(raftlock_refusals_total{job="raftlock", reason="queue"}[1m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses requests: its queues are full."
      - alert: RaftlockTableNearlyFull
        expr: max(raftlock_table_size_bytes{job="raftlock"} / (raftlock_table_size_max_bytes{job="raftlock"} > 0)) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The lock table is at {{ $value | humanizePercentage }} of its limit."
          description: Look for leaked locks with raftlock list, and end them with raftlock force-release --owner, or add memory.
      - alert: RaftlockTableFull
        expr: max(raftlock_table_size_bytes{job="raftlock"} / (raftlock_table_size_max_bytes{job="raftlock"} > 0)) >= 0.99
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The lock table is full: new sessions and acquires are refused."
          description: Look for leaked locks with raftlock list, and end them with raftlock force-release --owner, or add memory.
      - alert: RaftlockLateExpiry
        expr: raftlock_deadline_overdue_seconds{job="raftlock"} > 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: Leases end later than their TTL.
          description: More leases come due than the log takes. They end late, in order of their deadlines, never early.
      - alert: RaftlockStalls
        expr: >-
          histogram_quantile(0.99, sum by (instance, le) (rate(raftlock_loop_stall_seconds_bucket{job="raftlock"}[5m])))
          > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The event loop of {{ $labels.instance }} is late."
          description: The machine has too little CPU, or pauses. Over 50 ms the lease clock stands still.
      - alert: RaftlockConnectionsRefused
        expr: >-
          sum by (instance, reason)
          (rate(raftlock_client_connections_refused_total{job="raftlock", reason=~"limit|unread|version|cluster_id|access_key"}[5m]))
          > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} turns clients away: {{ $labels.reason }}."
      - alert: RaftlockPeerPortAbused
        expr: >-
          sum by (instance, reason)
          (rate(raftlock_peer_connections_refused_total{job="raftlock", reason=~"limit|no_hello|bad_frame|frame_too_large"}[5m]))
          > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Strangers call the peer port of {{ $labels.instance }}: {{ $labels.reason }}."
          description: Without TLS the port is not authenticated. It belongs in a network of its own.
      - alert: RaftlockHttpBug
        # The counter of a code begins with its first answer, at 1: that is no increase.
        expr: >-
          sum by (instance, route) (
          increase(raftlock_http_requests_total{job="raftlock", code="500"}[15m]) > 0
          or raftlock_http_requests_total{job="raftlock", code="500"}
          unless raftlock_http_requests_total{job="raftlock", code="500"} offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "A bug answered {{ $labels.route }} on {{ $labels.instance }} with 500."
          description: The log has http_failed with the traceback and the request's id.

  - name: raftlock-disk
    rules:
      - alert: RaftlockDiskFull
        expr: raftlock_wal_room{job="raftlock"} == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no room for the next part of the log."
          description: New acquires are refused where it leads, and it hands over. Renewals and releases go on for one segment.
      - alert: RaftlockDiskSlow
        expr: >-
          histogram_quantile(0.99, sum by (instance, le) (rate(raftlock_wal_sync_duration_seconds_bucket{job="raftlock"}[5m])))
          > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Syncs of {{ $labels.instance }} take more than 100 ms."
          description: Every acquire waits for a majority's disks. One that outlasts an election timeout costs the leadership.
      - alert: RaftlockAuditBehind
        expr: raftlock_audit_under_way_bytes{job="raftlock"} > 32 * 1024 * 1024
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The audit of {{ $labels.instance }} does not keep up."
          description: At 64 MiB the node applies no more of the log until the audit has caught up.
      - alert: RaftlockAuditGap
        expr: increase(raftlock_audit_segments_finished_total{job="raftlock", kind="gap"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A part of the audit is not on {{ $labels.instance }}."
          description: audit_gap in its log has the entries and the reason. The node fetches them from the others unless they say the same.
      - alert: RaftlockAuditDropped
        expr: increase(raftlock_audit_segments_finished_total{job="raftlock", kind="dropped"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} deleted audit segments that the store lacks."
          description: audit_gap in its log names them. The store is away, audit_full is drop_oldest, and audit_size is reached or the disk is short; another node may still have them.
      - alert: RaftlockAuditFull
        expr: max(raftlock_audit_full{job="raftlock"} * on (instance) raftlock_serving{job="raftlock"}) > 0
        labels: {severity: critical}
        annotations:
          summary: Acquires are refused until the store has more of the audit.
          description: Segments that the store lacks have filled the leader's disk. ship_failed in its log says why. Bring the store back or enlarge the disk.
      - alert: RaftlockAuditFetchRefused
        expr: increase(raftlock_audit_fetch_refused_total{job="raftlock"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A member gave {{ $labels.instance }} audit segments that the chain does not vouch for."
          description: They were thrown away. audit_fetch_refused has the member. Run raftlock audit verify there.
      - alert: RaftlockAuditShipBehind
        expr: max(raftlock_audit_ship_lag_seconds{job="raftlock"}) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Finished segments of the audit wait for the store.
          description: The store is away, slow or refuses. ship_failed in the leader's log says why. Nodes delete by their own limits.
      - alert: RaftlockAuditShipConflict
        expr: >-
          sum by (instance, kind)
          (increase(raftlock_audit_ship_failures_total{job="raftlock", kind=~"conflict|refused|damaged"}[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The shipper of {{ $labels.instance }} cannot go on: {{ $labels.kind }}."
          description: Nothing was overwritten. ship_failed in its log says which object, or what the store refuses.
      - alert: RaftlockAuditShipperDies
        expr: increase(raftlock_audit_ship_restarts_total{job="raftlock"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The shipper of {{ $labels.instance }} dies again and again."
          description: shipper_ended in its log has the code; a segment in memory takes about half a gigabyte.
      - alert: RaftlockAuditShipHole
        expr: max(raftlock_audit_ship_missing_entries{job="raftlock"}) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Entries of the audit are not in the store, and the leader lacks them.
          description: No node that runs has filled the hole. One that is down may have them; else they are lost (raftlock audit give-up).
      - alert: RaftlockClockBehind
        expr: raftlock_wall_clock_behind_seconds{job="raftlock"} > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The wall clock of {{ $labels.instance }} is {{ $value }} s behind the log."
          description: >-
            Or that of an earlier leader was ahead. No lease depends on it. Times that are shown to people do, in
            lists and in the audit, and so does the age at which segments of the audit are deleted.
