# promtool test rules alerts_test.yml
#
# Time starts at 0 here. An alert that fires is a series called ALERTS.

rule_files: [alerts.yml]
evaluation_interval: 5m # a shorter interval makes the eight-day test slow

tests:
  - name: a cluster is well for ten minutes, then everything breaks
    interval: 1m
    input_series:
      - { series: 'up{job="ram",instance="a:9090"}', values: "1x9 0x120" }
      - { series: 'ramd_build_info{job="ram",instance="b:9090",cluster="orders",node="b"}', values: "1x130" }
      - { series: 'ramd_postgresql_primary{cluster="orders",node="a"}', values: "1x9 stale" }
      - { series: 'ramd_postgresql_primary{cluster="orders",node="b"}', values: "0x130" }
      - { series: 'ramd_raft_quorum{cluster="orders",node="a"}', values: "0x130" }
      - { series: 'ramd_raft_quorum{cluster="orders",node="b"}', values: "1x9 0x120" }
      - { series: 'ramd_condition{cluster="orders",code="node_unreachable",peer="a",severity="error"}', values: "0x9 1x120" }
      - { series: 'ramd_condition{cluster="orders",code="writes_blocked",severity="error"}', values: "_x10 1x120" }
      - { series: 'ramd_condition{cluster="orders",code="run_in_progress",severity="error"}', values: "0x130" }
      - { series: 'ramd_condition{cluster="orders",code="disk_space",peer="b",severity="warning"}', values: "_x10 1x120" }
      - { series: 'ramd_slot_lag_bytes{cluster="orders",slot="cdc"}', values: "1e9x9 2e9x120" }
      - { series: 'ramd_last_failover_timestamp_seconds{cluster="orders",kind="failover"}', values: "_x10 600x120" }
      - { series: 'ramd_site_lag_seconds{cluster="orders",site="west"}', values: "59x9 61x120" }
      - { series: 'ramd_paused{cluster="orders",node="b"}', values: "0x9 1x120" }
      - { series: 'ramd_backup_last_timestamp_seconds{cluster="orders"}', values: "-129000x130" }
      - { series: 'ramd_backup_last_verification_timestamp_seconds{cluster="orders"}', values: "-3023400x130" }
      - { series: 'ramd_source_state{cluster="orders",state="failed"}', values: "0x9 1x120" }
      - { series: 'ramd_source_state{cluster="billing",state="unreachable"}', values: "0x9 1x120" }
      - { series: 'ramd_source_state{cluster="search",state="awaiting_approval"}', values: "0x9 1x120" }
      - { series: 'ramd_source_state{cluster="users",state="awaiting_window"}', values: "1x130" }
      - { series: 'ramd_notify_failing{cluster="orders",notify="chat"}', values: "0x9 1x120" }
      - { series: 'ramd_certificate_expiry_timestamp_seconds{cluster="orders",node="b",use="api"}', values: "700000x9 600000x120" }
      - { series: 'ramd_postgresql_connections_total{job="ram",instance="b:9090",cluster="orders",node="b"}', values: "90x9 91x120" }
      - { series: 'pg_settings_max_connections{job="ram",instance="b:9090"}', values: "100x130" }
      - { series: 'ramd_pooler_longest_wait_seconds{cluster="orders",node="b",port="write"}', values: "2x9 4x120" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
      - expr: ALERTS{alertstate="firing",alertname="RamFailover"}
        eval_time: 11m
        exp_samples:
          - { labels: 'ALERTS{alertname="RamFailover",alertstate="firing",cluster="orders",severity="info"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{alertname="RamNoPrimary"}', value: 1 }
          - { labels: '{alertname="RamNoQuorum"}', value: 1 }
          - { labels: '{alertname="RamConditionError"}', value: 2 }
          - { labels: '{alertname="RamConditionWarning"}', value: 1 }
          - { labels: '{alertname="RamSlotLag"}', value: 1 }
          - { labels: '{alertname="RamdUnreachable"}', value: 1 }
          - { labels: '{alertname="RamSiteLag"}', value: 1 }
          - { labels: '{alertname="RamPaused"}', value: 1 }
          - { labels: '{alertname="RamBackupOld"}', value: 1 }
          - { labels: '{alertname="RamBackupVerificationOld"}', value: 1 }
          - { labels: '{alertname="RamSourceNotSynced"}', value: 1 }
          - { labels: '{alertname="RamNotifyFailing"}', value: 1 }
          - { labels: '{alertname="RamCertificateExpires"}', value: 1 }
          - { labels: '{alertname="RamConnections"}', value: 1 }
          - { labels: '{alertname="RamPoolerWait"}', value: 1 }

  - name: a new cluster has no backup yet
    interval: 4m
    input_series:
      - { series: 'ramd_backup_last_timestamp_seconds{cluster="orders"}', values: "0x2900" }
      - { series: 'ramd_backup_last_verification_timestamp_seconds{cluster="orders"}', values: "0x2900" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 35h
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 37h
        exp_samples:
          - { labels: '{alertname="RamNoBackup"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 193h
        exp_samples:
          - { labels: '{alertname="RamNoBackup"}', value: 1 }
          - { labels: '{alertname="RamBackupNeverVerified"}', value: 1 }
