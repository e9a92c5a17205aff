# promtool test rules tests/unit/deploy/alerts_test.yml: alerts on made series. What a real node shows is tested in tests/e2e.
rule_files:
  - ../../../deploy/alerts.yml
evaluation_interval: 10s
tests:
  - name: a leader is lost for twenty seconds, and comes back
    interval: 10s
    input_series:
      - series: 'raftlock_serving{job="raftlock", instance="a"}'
        values: "1 1 0 0 0 0 0 0"
      - series: 'raftlock_serving{job="raftlock", instance="b"}'
        values: "0 0 0 0 0 1 1 1"
    alert_rule_test:
      - {eval_time: 10s, alertname: RaftlockNoLeader}
      - eval_time: 40s
        alertname: RaftlockNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "The cluster has no leader."
              description: "No lock is granted or renewed. Holders keep their locks until their leases run out. A majority of the nodes must be running and able to reach each other's peer ports."
      - {eval_time: 60s, alertname: RaftlockNoLeader}
      - {eval_time: 60s, alertname: RaftlockTwoLeaders}

  - name: a principal stays near its quota through a failover and then releases, another only peaks
    interval: 30s
    input_series:
      - series: 'raftlock_quota_usage_ratio{job="raftlock", instance="a", shard="1", quota="locks"}'
        values: "0.85x5 stale"
      - series: 'raftlock_quota_usage_ratio{job="raftlock", instance="b", shard="1", quota="locks"}'
        values: "_x7 0.9x5 stale"
      - series: 'raftlock_quota_usage_ratio{job="raftlock", instance="a", shard="1", quota="waiters"}'
        values: "1 1 stale"
    alert_rule_test:
      - {eval_time: 4m, alertname: RaftlockPrincipalNearQuota}
      - eval_time: 5m30s
        alertname: RaftlockPrincipalNearQuota
        exp_alerts:
          - exp_labels: {severity: warning, shard: "1", quota: locks}
            exp_annotations:
              summary: "Shard 1: A principal is at 90% of its quota of locks."
              description: "At the quota, its requests for more are refused. raftlock top names it: look for a leak, or raise the quota in the access file."
      - {eval_time: 9m, alertname: RaftlockPrincipalNearQuota}

  - name: all nodes are dead, so that none says that it does not serve
    interval: 10s
    input_series:
      - series: 'raftlock_serving{job="raftlock", instance="a"}'
        values: "1 1 stale _ _ _"
      - series: 'raftlock_serving{job="raftlock", instance="b"}'
        values: "0 0 stale _ _ _"
      - series: 'up{job="raftlock", instance="a"}'
        values: "1 1 0 0 0 0"
      - series: 'up{job="raftlock", instance="b"}'
        values: "1 1 0 0 0 0"
    alert_rule_test:
      - {eval_time: 10s, alertname: RaftlockNoLeader}
      - eval_time: 40s
        alertname: RaftlockNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "The cluster has no leader."
              description: "No lock is granted or renewed. Holders keep their locks until their leases run out. A majority of the nodes must be running and able to reach each other's peer ports."

  - name: a first 500 and a second one an hour later; a route's counter is there from its first answer on
    interval: 1m
    input_series:
      - series: 'raftlock_http_requests_total{job="raftlock", instance="a", route="/r", code="500"}'
        values: "_x10 1x60 2x60"
      - series: 'raftlock_http_requests_total{job="raftlock", instance="a", route="/r", code="200"}'
        values: "1x130"
    alert_rule_test:
      - {eval_time: 9m, alertname: RaftlockHttpBug}
      - eval_time: 15m
        alertname: RaftlockHttpBug
        exp_alerts: &bug
          - exp_labels: {severity: warning, instance: a, route: /r}
            exp_annotations:
              summary: "a answered /r with status 500."
              description: "This is a bug. http_failed in the log has the traceback and the request ID."
      - {eval_time: 40m, alertname: RaftlockHttpBug}
      - {eval_time: 80m, alertname: RaftlockHttpBug, exp_alerts: *bug}
      - {eval_time: 110m, alertname: RaftlockHttpBug}

  - name: a certificate that ends in 13 days, and one that ends in 15
    interval: 1m
    input_series:
      - series: 'raftlock_tls_expiry_timestamp_seconds{job="raftlock", instance="a", field="tls_cert"}'
        values: "1123260"
      - series: 'raftlock_tls_expiry_timestamp_seconds{job="raftlock", instance="a", field="tls_ca"}'
        values: "1296060"
    alert_rule_test:
      - eval_time: 1m
        alertname: RaftlockCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: raftlock, instance: a, field: tls_cert}
            exp_annotations:
              summary: "A certificate in tls_cert of a expires in 13d 0h 0m 0s."
              description: "New connections will then fail, including those between nodes. Replace the file; no restart is needed."

  - name: a full disk
    interval: 10s
    input_series:
      - series: 'raftlock_wal_room{job="raftlock", instance="a"}'
        values: "1 0 1"
    alert_rule_test:
      - {eval_time: 0s, alertname: RaftlockDiskFull}
      - eval_time: 10s
        alertname: RaftlockDiskFull
        exp_alerts:
          - exp_labels: {severity: critical, job: raftlock, instance: a}
            exp_annotations:
              summary: "a has no space for the next WAL segment."
              description: "A leader refuses new acquires and transfers leadership. Renewals and releases continue for one more segment."
      - {eval_time: 20s, alertname: RaftlockDiskFull}

  - name: strangers on the peer port, and a member that is only not there yet
    interval: 30s
    input_series:
      - series: 'raftlock_peer_connections_refused_total{job="raftlock", instance="a", reason="bad_frame"}'
        values: "0+60x40"
      - series: 'raftlock_peer_connections_refused_total{job="raftlock", instance="a", reason="silent"}'
        values: "0+60x40"
    alert_rule_test:
      - {eval_time: 2m, alertname: RaftlockPeerPortAbused}
      - eval_time: 15m
        alertname: RaftlockPeerPortAbused
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, reason: bad_frame}
            exp_annotations:
              summary: "Unknown hosts connect to the peer port of a: bad_frame."
              description: "Keep the peer port on a private network. Without TLS it is not authenticated."

  - name: a slow disk
    interval: 30s
    input_series:
      - series: 'raftlock_wal_sync_duration_seconds_bucket{job="raftlock", instance="a", le="0.1"}'
        values: "0+10x40"
      - series: 'raftlock_wal_sync_duration_seconds_bucket{job="raftlock", instance="a", le="0.25"}'
        values: "0+100x40"
      - series: 'raftlock_wal_sync_duration_seconds_bucket{job="raftlock", instance="a", le="+Inf"}'
        values: "0+100x40"
      - series: 'raftlock_wal_sync_duration_seconds_bucket{job="raftlock", instance="b", le="0.1"}'
        values: "0+100x40"
      - series: 'raftlock_wal_sync_duration_seconds_bucket{job="raftlock", instance="b", le="+Inf"}'
        values: "0+100x40"
    alert_rule_test:
      - eval_time: 15m
        alertname: RaftlockDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "The p99 fsync time of a exceeds 100 ms."
              description: "Every acquire waits for fsync on a majority. A leader whose write outlasts the election timeout transfers leadership."

  - name: a file that fails to reload
    interval: 30s
    input_series:
      - series: 'raftlock_reload_failed{job="raftlock", instance="a", files="access"}'
        values: "0 1 1 1 1"
      - series: 'raftlock_reload_failed{job="raftlock", instance="a", files="tls"}'
        values: "0 1 0 0 0"
    alert_rule_test:
      - eval_time: 2m
        alertname: RaftlockReloadFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: raftlock, instance: a, files: access}
            exp_annotations:
              summary: "a cannot reload its access files."
              description: "The previous files stay in force, revoked keys included. access_unreadable or tls_unreadable in its log says why."

  - name: an issuer's keys that cannot be fetched
    interval: 1m
    input_series:
      - series: 'raftlock_jwks_failed{job="raftlock", instance="a", issuer="k8s"}'
        values: "0 1 1 1 1 1 1 1"
      - series: 'raftlock_jwks_failed{job="raftlock", instance="a", issuer="api"}'
        values: "0 1 1 0 0 0 1 1"
    alert_rule_test:
      - eval_time: 7m
        alertname: RaftlockJwksFetchFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: raftlock, instance: a, issuer: k8s}
            exp_annotations:
              summary: "a cannot load the keys of the token issuer k8s."
              description: "Its last good keys stay in use, so tokens with a new key are refused, and after a restart all are. jwks_failed in its log says why."

  - name: a member on an older copy, and the wait after a recovery
    interval: 1m
    input_series:
      - series: 'raftlock_member_rolled_back{job="raftlock", instance="a", peer="2"}'
        values: "0 1 0"
      - series: 'raftlock_recovery_wait_seconds{job="raftlock", instance="a"}'
        values: "120 60 0"
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftlockMemberRolledBack}
      - eval_time: 1m
        alertname: RaftlockMemberRolledBack
        exp_alerts:
          - exp_labels: {severity: critical, job: raftlock, instance: a, peer: "2"}
            exp_annotations:
              summary: "Node 2 has lost log entries that it had acknowledged."
              description: "It was started on an older copy of its data directory. Remove it, and add it again with an empty one."
      - eval_time: 1m
        alertname: RaftlockRecoveryWait
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "The recovered cluster grants no lock for another 1m 0s."
              description: "It waits for the old cluster's leases to expire. If you know that they expire sooner, use raftlock shorten-wait."
      - {eval_time: 2m, alertname: RaftlockRecoveryWait}

  - name: a table that fills up, and one without a limit
    interval: 10m
    input_series:
      - series: 'raftlock_table_size_bytes{job="raftlock", instance="a"}'
        values: "50 90 100"
      - series: 'raftlock_table_size_max_bytes{job="raftlock", instance="a"}'
        values: "0 100 100"
    alert_rule_test:
      - {eval_time: 4m, alertname: RaftlockTableFull}
      - {eval_time: 14m, alertname: RaftlockTableFull}
      - eval_time: 15m
        alertname: RaftlockTableNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The lock table is at 90% of its limit."
              description: "Find leaked locks with raftlock list and end them with raftlock force-release --owner, or add memory."
      - eval_time: 22m
        alertname: RaftlockTableFull
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "The lock table is full: new sessions and acquires are refused."
              description: "Find leaked locks with raftlock list and end them with raftlock force-release --owner, or add memory."

  - name: a key space and its leases near their quotas
    interval: 5m
    input_series:
      - series: 'raftlock_key_space_size_bytes{job="raftlock", instance="a"}'
        values: "70 70 90 90 90"
      - series: 'raftlock_key_space_size_max_bytes{job="raftlock", instance="a"}'
        values: "100x4"
      - series: 'raftlock_key_leases{job="raftlock", instance="a"}'
        values: "1 1 1 17 17"
      - series: 'raftlock_key_leases_max{job="raftlock", instance="a"}'
        values: "20x4"
    alert_rule_test:
      - {eval_time: 14m, alertname: RaftlockKeySpaceNearlyFull}
      - eval_time: 16m
        alertname: RaftlockKeySpaceNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The etcd key space is at 90% of its quota."
              description: "From the quota on, the principals that store most can add no data and take no etcd locks. Delete keys with etcdctl del, or raise the setting key_space_size_max."
      - {eval_time: 19m, alertname: RaftlockKeyLeasesNearlyFull}
      - eval_time: 21m
        alertname: RaftlockKeyLeasesNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "etcd leases are at 85% of their quota."
              description: "Some clients take a lease for every attempt to lock and never revoke it. Shorten their TTL, or let them retry less often."

  - name: gateways that keep dying, lose a link or cannot reload
    interval: 1m
    input_series:
      - series: 'raftlock_gateway_restarts_total{job="raftlock-gateway", instance="g", worker="1"}'
        values: "0 1 2 4 6"
      - series: 'raftlock_gateway_restarts_total{job="raftlock", instance="with-etcd"}'
        values: "0 1 2 4 6"
      - series: 'raftlock_etcd_gateway_up{job="raftlock", instance="with-etcd"}'
        values: "1x4"
      - series: 'raftlock_gateway_link_up{job="raftlock-gateway", instance="g", to_shard="2"}'
        values: "1 1 0 0 0"
      - series: 'raftlock_gateway_link_up{job="raftlock", instance="new", to_shard="0"}'
        values: "0x4"
      - series: 'raftlock_has_cluster{job="raftlock", instance="new"}'
        values: "0x4"
      - series: 'raftlock_gateway_reload_failed{job="raftlock", instance="a", files="tls"}'
        values: "1x4"
    alert_rule_test:
      - {eval_time: 1m, alertname: RaftlockGatewayDies}
      - {eval_time: 3m, alertname: RaftlockGatewayCutOff}
      - eval_time: 4m
        alertname: RaftlockGatewayDies
        exp_alerts:
          - exp_labels: {severity: warning, job: raftlock-gateway, instance: g, worker: "1"}
            exp_annotations:
              summary: "The gateway of g keeps crashing."
              description: "gateway_ended in the log has the exit code. Each crash disconnects its HTTP clients."
      - eval_time: 4m
        alertname: RaftlockGatewayCutOff
        exp_alerts:
          - exp_labels: {severity: warning, job: raftlock-gateway, instance: g, to_shard: "2"}
            exp_annotations:
              summary: "The gateway of g has no link to shard 2."
              description: "shard_unreachable or cluster_unreachable in the log says why."
      - eval_time: 4m
        alertname: RaftlockReloadFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: raftlock, instance: a, files: tls}
            exp_annotations:
              summary: "a cannot reload its tls files."
              description: "The previous files stay in force, revoked keys included. access_unreadable or tls_unreadable in its log says why."

  - name: a gateway in trouble beside healthy ones
    interval: 1m
    input_series:
      - series: 'up{job="raftlock-gateway", instance="bad"}'
        values: "0x40"
      - series: 'up{job="raftlock-gateway", instance="good"}'
        values: "1 0 1x38"
      - series: 'raftlock_gateway_cpu_seconds_total{job="raftlock-gateway", instance="bad", worker="0"}'
        values: "0+54x40"
      - series: 'raftlock_gateway_cpu_seconds_total{job="raftlock-gateway", instance="good", worker="0"}'
        values: "0+48x40"
      - series: 'raftlock_http_requests_total{job="raftlock-gateway", instance="bad", route="/api/v1/locks/release", code="200"}'
        values: "0+950x40"
      - series: 'raftlock_http_requests_total{job="raftlock-gateway", instance="bad", route="/api/v1/locks/release", code="503"}'
        values: "0+50x40"
      - series: 'raftlock_http_requests_total{job="raftlock-gateway", instance="good", route="/api/v1/locks/release", code="200"}'
        values: "0+995x40"
      - series: 'raftlock_http_requests_total{job="raftlock-gateway", instance="good", route="/api/v1/locks/release", code="503"}'
        values: "0+5x40"
      - series: 'raftlock_http_requests_total{job="raftlock-gateway", instance="good", route="/readyz", code="503"}'
        values: "0+50x40"
      - series: 'raftlock_http_request_duration_seconds_bucket{job="raftlock-gateway", instance="bad", route="/api/v1/locks/release", le="0.25"}'
        values: "0+90x40"
      - series: 'raftlock_http_request_duration_seconds_bucket{job="raftlock-gateway", instance="bad", route="/api/v1/locks/release", le="1.0"}'
        values: "0+100x40"
      - series: 'raftlock_http_request_duration_seconds_bucket{job="raftlock-gateway", instance="bad", route="/api/v1/locks/release", le="+Inf"}'
        values: "0+100x40"
      - series: 'raftlock_http_request_duration_seconds_bucket{job="raftlock-gateway", instance="good", route="/api/v1/locks/release", le="0.25"}'
        values: "0+100x40"
      - series: 'raftlock_http_request_duration_seconds_bucket{job="raftlock-gateway", instance="good", route="/api/v1/locks/release", le="1.0"}'
        values: "0+100x40"
      - series: 'raftlock_http_request_duration_seconds_bucket{job="raftlock-gateway", instance="good", route="/api/v1/locks/release", le="+Inf"}'
        values: "0+100x40"
      - series: 'raftlock_http_request_duration_seconds_bucket{job="raftlock-gateway", instance="good", route="/api/v1/locks/acquire", le="0.25"}'
        values: "0+0x40"
      - series: 'raftlock_http_request_duration_seconds_bucket{job="raftlock-gateway", instance="good", route="/api/v1/locks/acquire", le="1.0"}'
        values: "0+100x40"
      - series: 'raftlock_http_request_duration_seconds_bucket{job="raftlock-gateway", instance="good", route="/api/v1/locks/acquire", le="+Inf"}'
        values: "0+100x40"
      - series: 'raftlock_jwts_accepted_total{job="raftlock-gateway", instance="bad", worker="0", how="verified"}'
        values: "0+12000x40"
      - series: 'raftlock_jwts_accepted_total{job="raftlock-gateway", instance="bad", worker="0", how="cached"}'
        values: "0+6000x40"
      - series: 'raftlock_jwts_accepted_total{job="raftlock-gateway", instance="good", worker="0", how="verified"}'
        values: "0+12000x40"
      - series: 'raftlock_jwts_accepted_total{job="raftlock-gateway", instance="good", worker="0", how="cached"}'
        values: "0+60000x40"
      - series: 'raftlock_jwts_accepted_total{job="raftlock-gateway", instance="idle", worker="0", how="verified"}'
        values: "0+600x40"
      - series: 'raftlock_jwts_accepted_total{job="raftlock-gateway", instance="idle", worker="0", how="cached"}'
        values: "0+0x40"
    alert_rule_test:
      - {eval_time: 1m, alertname: RaftlockGatewayDown}
      - eval_time: 40m
        alertname: RaftlockGatewayDown
        exp_alerts:
          - exp_labels: {severity: warning, job: raftlock-gateway, instance: bad}
            exp_annotations:
              summary: "The gateway bad is down."
              description: "The last line of its log says why it exited. The other gateways carry its load."
      - {eval_time: 9m, alertname: RaftlockGatewayBusy}
      - eval_time: 40m
        alertname: RaftlockGatewayBusy
        exp_alerts:
          - exp_labels: {severity: warning, job: raftlock-gateway, worker: "0", instance: bad}
            exp_annotations:
              summary: "A gateway worker of bad uses 90% of a core."
              description: "It can use only one, and latency rises steeply near that. Add gateways, or raise the autoscaler's maximum."
      - {eval_time: 9m, alertname: RaftlockHttpUnavailable}
      - eval_time: 40m
        alertname: RaftlockHttpUnavailable
        exp_alerts:
          - exp_labels: {severity: warning, instance: bad}
            exp_annotations:
              summary: "bad answers 5% of HTTP requests with 503."
              description: "A shard has no leader, the gateway or a leader is overloaded, or JWTs cannot be verified in time."
      - {eval_time: 9m, alertname: RaftlockHttpSlow}
      - eval_time: 40m
        alertname: RaftlockHttpSlow
        exp_alerts:
          - exp_labels: {severity: warning, instance: bad}
            exp_annotations:
              summary: "The p99 time of HTTP renewals and releases on bad exceeds 250 ms."
              description: "If only this gateway is slow, look at its CPU. Otherwise look at the leaders' write latency."
      - {eval_time: 29m, alertname: RaftlockJwtCacheMisses}
      - eval_time: 40m
        alertname: RaftlockJwtCacheMisses
        exp_alerts:
          - exp_labels: {severity: warning, job: raftlock-gateway, worker: "0", instance: bad}
            exp_annotations:
              summary: "bad verifies most JWTs anew, which costs CPU time."
              description: "Balance by a hash of the Authorization header, run one worker in each gateway, and let callers reuse their tokens."

  - name: a gateway that restarts once, and later keeps dying
    interval: 1m
    input_series:
      - series: 'raftlock_etcd_gateway_up{job="raftlock", instance="a"}'
        values: "1 0 1 1 1 0 0 0 0"
      - series: 'raftlock_etcd_gateway_restarts_total{job="raftlock", instance="a"}'
        values: "0 1 1 1 1 2 4 6 8"
    alert_rule_test:
      - {eval_time: 4m, alertname: RaftlockEtcdGatewayDies}
      - {eval_time: 6m, alertname: RaftlockEtcdGatewayDown}
      - eval_time: 8m
        alertname: RaftlockEtcdGatewayDown
        exp_alerts:
          - exp_labels: {severity: warning, job: raftlock, instance: a}
            exp_annotations:
              summary: "a does not serve etcd's clients."
              description: "gateway_failed in the log says why. The native ports are not affected."
      - eval_time: 8m
        alertname: RaftlockEtcdGatewayDies
        exp_alerts:
          - exp_labels: {severity: warning, job: raftlock, instance: a}
            exp_annotations:
              summary: "The etcd gateway of a keeps crashing."
              description: "gateway_ended in the log has the exit code. Each crash disconnects the etcd clients of that node."
