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
      - { series: 'ramd_writes_wait{cluster="orders"}', values: "0x9 1x120" }
      - { series: 'ramd_single_zone{cluster="orders"}', values: "0x9 1x120" }
      - { series: 'ramd_slot_lost{cluster="orders",slot="cdc"}', values: "0x9 1x120" }
      - { series: 'ramd_slot_missing_copies{cluster="orders",slot="cdc"}', values: "0x9 1x120" }
      - { series: 'ramd_slot_lag_bytes{cluster="orders",slot="cdc"}', values: "1e9x9 2e9x120" }
      - { series: 'ramd_node_condition{cluster="orders",peer="b",condition="subscription_failing"}', values: "0x9 1x120" }
      - { series: 'ramd_node_healthy{cluster="orders",peer="a"}', values: "1x9 0x120" }
      - { series: 'ramd_node_healthy{cluster="orders",peer="b"}', values: "1x130" }
      - { series: 'ramd_last_failover_timestamp_seconds{cluster="orders",kind="failover"}', values: "_x10 600x120" }
      - { series: 'ramd_postgresql_replication_lag_seconds{cluster="orders",node="b"}', values: "59x9 61x120" }
      - { series: 'ramd_site_lag_seconds{cluster="orders",site="west"}', values: "59x9 61x120" }
      - { series: 'ramd_node_reported_drift{cluster="orders",peer="b"}', values: "0x9 1x120" }
      - { series: 'ramd_paused{cluster="orders",node="b"}', values: "0x9 1x120" }
      - { series: 'ramd_archive_backlog_seconds{cluster="orders",node="b"}', values: "299x9 301x120" }
      - { series: 'ramd_destination_backlog_seconds{cluster="orders",node="b",destination="offsite"}', values: "299x9 301x120" }
      - { series: 'ramd_destination_failing_seconds{cluster="orders",node="b",destination="archive_command"}', values: "299x9 301x120" }
      - { series: 'ramd_backup_failed{cluster="orders"}', values: "0x9 1x120" }
      - { series: 'ramd_backup_incomplete{cluster="orders"}', values: "0x9 1x120" }
      - { series: 'ramd_backup_last_timestamp_seconds{cluster="orders"}', values: "-129000x130" }
      - { series: 'ramd_backup_last_verification_timestamp_seconds{cluster="orders"}', values: "-3023400x130" }
      - { series: 'ramd_source_state{cluster="orders",state="failed"}', values: "0x9 1x120" }
      - { series: 'ramd_source_state{cluster="billing",state="unreachable"}', values: "0x9 1x120" }
      - { series: 'ramd_source_state{cluster="search",state="awaiting_approval"}', values: "0x9 1x120" }
      - { series: 'ramd_source_state{cluster="users",state="awaiting_window"}', values: "1x130" }
      - { series: 'ramd_notify_failing{cluster="orders",notify="chat"}', values: "0x9 1x120" }
      - { series: 'ramd_certificate_expiry_timestamp_seconds{cluster="orders",node="b",use="api"}', values: "700000x9 600000x120" }
      - { series: 'ramd_disk_free_bytes{cluster="orders",node="b",disk="data, WAL"}', values: "21e9x9 19e9x120" }
      - { series: 'ramd_disk_min_free_bytes{cluster="orders",node="b",disk="data, WAL"}', values: "20e9x130" }
      - { series: 'ramd_postgresql_connections_total{job="ram",instance="b:9090",cluster="orders",node="b"}', values: "90x9 91x120" }
      - { series: 'pg_settings_max_connections{job="ram",instance="b:9090"}', values: "100x130" }
      - { series: 'ramd_pooler_longest_wait_seconds{cluster="orders",node="b",port="write"}', values: "2x9 4x120" }
      - { series: 'ramd_node_condition{cluster="orders",peer="b",condition="vacuum_held"}', values: "0x9 1x120" }
      - { series: 'ramd_node_condition{cluster="orders",peer="b",condition="wraparound"}', values: "0x9 1x120" }
      - { series: 'ramd_node_condition{cluster="orders",peer="b",condition="writes_rejected"}', values: "1x9 2x120" }
      - { series: 'ramd_node_condition{cluster="orders",peer="b",condition="storage_fault"}', values: "0x9 1x120" }
      - { series: 'ramd_node_condition{cluster="orders",peer="b",condition="replay_stalled"}', values: "0x9 1x120" }
      - { series: 'ramd_node_condition{cluster="orders",peer="b",condition="process_stopped"}', values: "0x9 1x120" }
      - { series: 'ramd_node_condition{cluster="orders",peer="b",condition="unsafe_setting"}', values: "0x9 1x120" }
      - { series: 'ramd_node_condition{cluster="orders",peer="b",condition="checks_failing"}', values: "0x9 1x120" }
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
          - { labels: '{alertname="RamWritesWait"}', value: 1 }
          - { labels: '{alertname="RamSingleZone"}', value: 1 }
          - { labels: '{alertname="RamSlotLost"}', value: 1 }
          - { labels: '{alertname="RamSlotNotCopied"}', value: 1 }
          - { labels: '{alertname="RamSlotLag"}', value: 1 }
          - { labels: '{alertname="RamSubscriptionFailing"}', value: 1 }
          - { labels: '{alertname="RamdUnreachable"}', value: 1 }
          - { labels: '{alertname="RamNodeUnhealthy"}', value: 1 }
          - { labels: '{alertname="RamReplicationLag"}', value: 1 }
          - { labels: '{alertname="RamSiteLag"}', value: 1 }
          - { labels: '{alertname="RamPaused"}', value: 1 }
          - { labels: '{alertname="RamDrift"}', value: 1 }
          - { labels: '{alertname="RamArchiveBehind"}', value: 1 }
          - { labels: '{alertname="RamDestinationBehind"}', value: 2 }
          - { labels: '{alertname="RamBackupFailed"}', value: 1 }
          - { labels: '{alertname="RamBackupIncomplete"}', value: 1 }
          - { labels: '{alertname="RamBackupOld"}', value: 1 }
          - { labels: '{alertname="RamBackupVerificationOld"}', value: 1 }
          - { labels: '{alertname="RamSourceFailed"}', value: 1 }
          - { labels: '{alertname="RamSourceUnreachable"}', value: 1 }
          - { labels: '{alertname="RamSourceNotSynced"}', value: 1 }
          - { labels: '{alertname="RamNotifyFailing"}', value: 1 }
          - { labels: '{alertname="RamCertificateExpires"}', value: 1 }
          - { labels: '{alertname="RamDiskFillsUp"}', value: 1 }
          - { labels: '{alertname="RamConnections"}', value: 1 }
          - { labels: '{alertname="RamPoolerWait"}', value: 1 }
          - { labels: '{alertname="RamRetention"}', value: 1 }
          - { labels: '{alertname="RamTransactionIDs"}', value: 1 }
          - { labels: '{alertname="RamWritesFail"}', value: 1 }
          - { labels: '{alertname="RamStorageFault"}', value: 1 }
          - { labels: '{alertname="RamReplayStalled"}', value: 1 }
          - { labels: '{alertname="RamProcessStopped"}', value: 1 }
          - { labels: '{alertname="RamUnsafeSetting"}', value: 1 }
          - { labels: '{alertname="RamChecksFailing"}', value: 1 }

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
