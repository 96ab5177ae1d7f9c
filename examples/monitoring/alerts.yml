# Alerts for clusters of ram. README.md says of each what it means, what to look at and what to do.
#
# promtool test rules alerts_test.yml shows each of them firing; run it after a change.

groups:
  - name: ram
    rules:
      - alert: RamNoPrimary
        expr: max by (cluster) (max_over_time(ramd_postgresql_primary[1d])) unless sum by (cluster) (ramd_postgresql_primary) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no primary: nobody can write"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramnoprimary

      - alert: RamNoQuorum
        expr: max by (cluster) (ramd_raft_quorum) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no quorum: its primary stops, and no other can take over"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramnoquorum

      - alert: RamWritesWait
        expr: max by (cluster) (ramd_sync_standbys_replicating) < max by (cluster) (ramd_sync_standbys_needed)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Commits in cluster {{ $labels.cluster }} wait, because too few standbys replicate"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramwriteswait

      - alert: RamdUnreachable
        expr: 'up{job="ram"} == 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus gets no answer from ramd at {{ $labels.instance }}"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramdunreachable

      - alert: RamNodeUnhealthy
        expr: min by (cluster, peer) (ramd_node_healthy) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} of cluster {{ $labels.cluster }} does not do its job"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramnodeunhealthy

      - alert: RamFailover
        expr: 'time() - max by (cluster) (ramd_last_failover_timestamp_seconds{kind="failover"}) < 900'
        labels: {severity: info}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has lost its primary, and another node took over"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramfailover

      - alert: RamReplicationLag
        expr: max by (cluster, node) (ramd_postgresql_replication_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Standby {{ $labels.node }} of cluster {{ $labels.cluster }} is {{ $value | humanizeDuration }} behind"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramreplicationlag

      - alert: RamPaused
        expr: max by (cluster) (ramd_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has been paused for an hour: no failover happens"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#rampaused

      - alert: RamDrift
        expr: max by (cluster, peer) (ramd_node_reported_drift) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} of cluster {{ $labels.cluster }} has had manual changes for an hour that are not in the spec"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramdrift

      - alert: RamArchiveBehind
        expr: max by (cluster, node) (ramd_archive_backlog_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "WAL of node {{ $labels.node }}, cluster {{ $labels.cluster }}, has waited for {{ $value | humanizeDuration }} to be archived"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramarchivebehind

      - alert: RamBackupFailed
        expr: max by (cluster) (ramd_backup_failed) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The latest scheduled backup or proof of cluster {{ $labels.cluster }} has failed"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#rambackupfailed

      - alert: RamBackupOld
        expr: time() - (max by (cluster) (ramd_backup_last_timestamp_seconds) != 0) > 36 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no backup of the last 36 hours"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#rambackupold

      - alert: RamNoBackup
        expr: max by (cluster) (ramd_backup_last_timestamp_seconds) == 0
        for: 36h
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has had no backup for 36 hours, and never one before"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramnobackup

      - alert: RamProofOld
        expr: time() - (max by (cluster) (ramd_backup_last_proof_timestamp_seconds) != 0) > 35 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No backup of cluster {{ $labels.cluster }} was restored as a test for 35 days"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramproofold

      - alert: RamNoProof
        expr: max by (cluster) (ramd_backup_last_proof_timestamp_seconds) == 0
        for: 8d
        labels: {severity: warning}
        annotations:
          summary: "No backup of cluster {{ $labels.cluster }} was ever restored as a test"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramnoproof

      - alert: RamNotifyFailing
        expr: max by (cluster, notify) (ramd_notify_failing) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} cannot reach {{ $labels.notify }}, whom it should tell what happens"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramnotifyfailing

      - alert: RamCertificateExpires
        expr: min by (cluster, node, use) (ramd_certificate_expiry_timestamp_seconds) - time() < 7 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of node {{ $labels.node }}, cluster {{ $labels.cluster }}, expires in {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramcertificateexpires

      - alert: RamDiskFillsUp
        expr: min by (cluster, node, disk) (ramd_disk_free_bytes - ramd_disk_min_free_bytes) < 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk with {{ $labels.disk }} of node {{ $labels.node }}, cluster {{ $labels.cluster }}, fills up"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramdiskfillsup

      - alert: RamConnections
        expr: ramd_postgresql_connections_total / on (job, instance) group_left () pg_settings_max_connections > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL on node {{ $labels.node }} of cluster {{ $labels.cluster }} has {{ $value | humanizePercentage }} of max_connections in use"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramconnections

      - alert: RamPoolerWait
        expr: max by (cluster, node, port) (ramd_pooler_longest_wait_seconds) > 3
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Clients of the pooler of node {{ $labels.node }}, cluster {{ $labels.cluster }}, wait {{ $value | humanizeDuration }} for a connection to PostgreSQL"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#rampoolerwait

      - alert: RamTransactionIDs
        expr: max by (cluster, datname) (pg_database_wraparound_age_datfrozenxid_seconds * on (job, instance) group_left (cluster) ramd_build_info) > 1e9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Database {{ $labels.datname }} of cluster {{ $labels.cluster }} runs out of transaction IDs: vacuum has not frozen the oldest {{ $value | humanize }}"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramtransactionids
