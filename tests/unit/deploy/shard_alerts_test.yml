# promtool test rules tests/unit/deploy/shard_alerts_test.yml: the alerts on a set of two shards.
rule_files:
  - ../../../deploy/alerts.yml
evaluation_interval: 10s
tests:
  - name: a healthy set, in which each shard has had two elections, raises nothing
    interval: 1m
    input_series:
      - {series: 'up{job="raftlock", instance="a", shard="0"}', values: 1x10}
      - {series: 'up{job="raftlock", instance="b", shard="1"}', values: 1x10}
      - {series: 'raftlock_serving{job="raftlock", instance="a", shard="0"}', values: 1x10}
      - {series: 'raftlock_serving{job="raftlock", instance="b", shard="1"}', values: 1x10}
      - {series: 'raftlock_elections_total{job="raftlock", instance="a", shard="0"}', values: 0 1 2x8}
      - {series: 'raftlock_elections_total{job="raftlock", instance="b", shard="1"}', values: 0 1 2x8}
      - {series: 'raftlock_shard_joined{job="raftlock", instance="a", shard="0"}', values: 0 1x9}
      - {series: 'raftlock_shard_info{job="raftlock", instance="a", shard="0", exported_shard="0", set_id="x"}', values: 1x10}
      - {series: 'raftlock_shard_info{job="raftlock", instance="b", shard="1", exported_shard="1", set_id="x"}', values: 1x10}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 10m, exp_samples: []}

  - name: shard 1 is down, and shard 0's leader does not hide it
    interval: 10s
    input_series:
      - {series: 'up{job="raftlock", instance="a", shard="0"}', values: 1x5}
      - {series: 'up{job="raftlock", instance="b", shard="1"}', values: 1 0x4}
      - {series: 'raftlock_serving{job="raftlock", instance="a", shard="0"}', values: 1x5}
      - {series: 'raftlock_serving{job="raftlock", instance="b", shard="1"}', values: 1 stale}
    alert_rule_test:
      - eval_time: 40s
        alertname: RaftlockNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, shard: "1"}
            exp_annotations:
              summary: "Shard 1: The cluster has no leader."
              description: "No lock is granted or renewed. Holders keep their locks until their leases run out. A majority of the nodes must be running and able to reach each other's peer ports."

  - name: shard 1 has not joined, and its empty set ID is no second set
    interval: 1m
    input_series:
      - {series: 'raftlock_shard_joined{job="raftlock", instance="a", shard="0"}', values: 1x5}
      - {series: 'raftlock_shard_joined{job="raftlock", instance="b", shard="1"}', values: 0x5}
      - {series: 'up{job="raftlock", instance="a", shard="0"}', values: 1x5}
      - {series: 'up{job="raftlock", instance="b", shard="1"}', values: 1x5}
      - {series: 'raftlock_serving{job="raftlock", instance="a", shard="0"}', values: 1x5}
      - {series: 'raftlock_serving{job="raftlock", instance="b", shard="1"}', values: 1x5}
      - {series: 'raftlock_shard_info{job="raftlock", instance="a", shard="0", exported_shard="0", set_id="x"}', values: 1x5}
      - {series: 'raftlock_shard_info{job="raftlock", instance="b", shard="1", exported_shard="1"}', values: 1x5}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 1m, exp_samples: []}
      - expr: count by (alertname, shard) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="RaftlockShardNotJoined", shard="1"}', value: 1}

  - name: one target has no label, another the wrong one, and they are in different sets
    interval: 1m
    input_series:
      - {series: 'up{job="raftlock", instance="a"}', values: 1x5}
      - {series: 'up{job="raftlock", instance="b", shard="0"}', values: 1x5}
      - {series: 'raftlock_shard_info{job="raftlock", instance="a", shard="0", set_id="x"}', values: 1x5}
      - {series: 'raftlock_shard_info{job="raftlock", instance="b", shard="0", exported_shard="1", set_id="y"}', values: 1x5}
    promql_expr_test:
      - expr: count by (alertname, instance, shard) (ALERTS{alertstate="firing", alertname!="RaftlockNoLeader"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="RaftlockShardLabelWrong", instance="a", shard="0"}', value: 1}
          - {labels: '{alertname="RaftlockShardLabelWrong", instance="b", shard="1"}', value: 1}
          - {labels: '{alertname="RaftlockTwoSets"}', value: 1}
