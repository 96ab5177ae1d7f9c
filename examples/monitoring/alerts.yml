# Alerts for ram clusters. README.md has a runbook for each.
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
          summary: "Cluster {{ $labels.cluster }} has no primary: writes are unavailable"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramnoprimary

      - alert: RamNoQuorum
        expr: max by (cluster) (ramd_raft_quorum) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no quorum: its primary stops, and failover is impossible"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramnoquorum

      - alert: RamWritesWait
        expr: max by (cluster) (ramd_writes_wait) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Commits in cluster {{ $labels.cluster }} are blocked because too few standbys confirm them"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramwriteswait

      - alert: RamSingleZone
        expr: max by (cluster) (ramd_single_zone) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Commits in cluster {{ $labels.cluster }} are stored in only one zone"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramsinglezone

      - alert: RamSlotLost
        expr: max by (cluster, slot) (ramd_slot_lost) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Logical slot {{ $labels.slot }} of cluster {{ $labels.cluster }} is lost"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramslotlost

      - alert: RamSlotNotCopied
        expr: max by (cluster, slot) (ramd_slot_missing_copies) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A standby of cluster {{ $labels.cluster }} has no copy of logical slot {{ $labels.slot }}"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramslotnotcopied

      - alert: RamSlotLag
        expr: max by (cluster, slot) (ramd_slot_lag_bytes) > 2^30
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The consumer of logical slot {{ $labels.slot }} in cluster {{ $labels.cluster }} is more than 1 GB behind"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramslotlag

      - alert: RamSubscriptionFailing
        expr: max by (cluster) (ramd_node_condition{condition="subscription_failing"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A subscription of cluster {{ $labels.cluster }} keeps failing"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramsubscriptionfailing

      - alert: RamdUnreachable
        expr: 'up{job="ram"} == 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape ramd at {{ $labels.instance }}"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramdunreachable

      - alert: RamNodeUnhealthy
        expr: min by (cluster, peer) (ramd_node_healthy) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} of cluster {{ $labels.cluster }} is unhealthy"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramnodeunhealthy

      - alert: RamFailover
        expr: 'time() - max by (cluster) (ramd_last_failover_timestamp_seconds{kind="failover"}) < 900'
        labels: {severity: info}
        annotations:
          summary: "Cluster {{ $labels.cluster }} lost its primary and has failed over"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramfailover

      - alert: RamReplicationLag
        expr: max by (cluster, node) (ramd_postgresql_replication_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Standby {{ $labels.node }} of cluster {{ $labels.cluster }} is {{ $value | humanizeDuration }} behind"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramreplicationlag

      - alert: RamSiteLag
        expr: max by (cluster, site) (ramd_site_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Site {{ $labels.site }} of cluster {{ $labels.cluster }} is {{ $value | humanizeDuration }} behind"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramsitelag

      - alert: RamPaused
        expr: max by (cluster) (ramd_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has been paused for an hour: automatic failover is disabled"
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

      - alert: RamDestinationBehind
        expr: >-
          max by (cluster, destination) (ramd_destination_backlog_seconds) > 300
          or max by (cluster, destination) (ramd_destination_failing_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Destination {{ $labels.destination }} of cluster {{ $labels.cluster }} has lacked WAL for {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramdestinationbehind

      - alert: RamBackupFailed
        expr: max by (cluster) (ramd_backup_failed) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The latest scheduled backup or verification of cluster {{ $labels.cluster }} has failed"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#rambackupfailed

      - alert: RamBackupIncomplete
        expr: max by (cluster) (ramd_backup_incomplete) == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} could not be rebuilt from its repository"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#rambackupincomplete

      - alert: RamBackupOld
        expr: time() - (max by (cluster) (ramd_backup_last_timestamp_seconds) != 0) > 36 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no backup from the last 36 hours"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#rambackupold

      - alert: RamNoBackup
        expr: max by (cluster) (ramd_backup_last_timestamp_seconds) == 0
        for: 36h
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has never been backed up and is at least 36 hours old"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramnobackup

      - alert: RamBackupVerificationOld
        expr: time() - (max by (cluster) (ramd_backup_last_verification_timestamp_seconds) != 0) > 35 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No backup of cluster {{ $labels.cluster }} has been verified by a test restore for 35 days"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#rambackupverificationold

      - alert: RamBackupNeverVerified
        expr: max by (cluster) (ramd_backup_last_verification_timestamp_seconds) == 0
        for: 8d
        labels: {severity: warning}
        annotations:
          summary: "No backup of cluster {{ $labels.cluster }} has ever been verified by a test restore"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#rambackupneververified

      - alert: RamSourceFailed
        expr: max by (cluster) (ramd_source_state{state="failed"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} cannot apply the head of its Git source"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramsourcefailed

      - alert: RamSourceUnreachable
        expr: max by (cluster) (ramd_source_state{state="unreachable"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} cannot fetch its Git source"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramsourceunreachable

      - alert: RamSourceNotSynced
        expr: max by (cluster) (ramd_source_state{state=~"out_of_sync|awaiting_approval|suspended"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has not followed its Git source for an hour"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramsourcenotsynced

      - alert: RamNotifyFailing
        expr: max by (cluster, notify) (ramd_notify_failing) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} cannot deliver notifications to {{ $labels.notify }}"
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
          summary: "The disk with {{ $labels.disk }} of node {{ $labels.node }}, cluster {{ $labels.cluster }}, is filling up"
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

      - alert: RamRetention
        expr: 'max by (cluster, peer) (ramd_node_condition{condition=~"vacuum_held|wal_retained"}) > 0'
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} of cluster {{ $labels.cluster }} holds back VACUUM or retains much WAL"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramretention

      - alert: RamTransactionIDs
        expr: 'max by (cluster) (ramd_node_condition{condition="wraparound"}) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has used more than half of its transaction IDs or multixact IDs"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramtransactionids

      - alert: RamWritesFail
        expr: 'max by (cluster) (ramd_node_condition{condition=~"writes_rejected|wraparound"}) == 2'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The primary of cluster {{ $labels.cluster }} rejects writes, or is about to"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramwritesfail

      - alert: RamStorageFault
        expr: 'max by (cluster, peer) (ramd_node_condition{condition="storage_fault"}) > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.peer }} of cluster {{ $labels.cluster }} has damaged data, I/O errors or a disk that cannot be written"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramstoragefault

      - alert: RamReplayStalled
        expr: 'max by (cluster, peer) (ramd_node_condition{condition="replay_stalled"}) > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Standby {{ $labels.peer }} of cluster {{ $labels.cluster }} makes no progress in replaying WAL"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramreplaystalled

      - alert: RamProcessStopped
        expr: 'max by (cluster, peer) (ramd_node_condition{condition="process_stopped"}) > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A PostgreSQL process on node {{ $labels.peer }} of cluster {{ $labels.cluster }} is stopped by a signal"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramprocessstopped

      - alert: RamUnsafeSetting
        expr: 'max by (cluster) (ramd_node_condition{condition="unsafe_setting"}) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A role or database setting in cluster {{ $labels.cluster }} can lose or damage data"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramunsafesetting

      - alert: RamChecksFailing
        expr: 'max by (cluster, peer) (ramd_node_condition{condition="checks_failing"}) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} of cluster {{ $labels.cluster }} cannot check PostgreSQL for wraparound and damage"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramchecksfailing
