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

      - alert: RamConditionError
        expr: max by (cluster, code, peer) (ramd_condition{severity="error"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has the error {{ $labels.code }}{{ with $labels.peer }} on node {{ . }}{{ end }}"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramconditionerror

      - alert: RamConditionWarning
        expr: max by (cluster, code, peer) (ramd_condition{severity="warning"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has the warning {{ $labels.code }}{{ with $labels.peer }} on node {{ . }}{{ end }}"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramconditionwarning

      - alert: RamSlotLag
        expr: max by (cluster, slot) (ramd_slot_lag_bytes) > 2^30
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The consumer of logical slot {{ $labels.slot }} in cluster {{ $labels.cluster }} is more than 1 GB behind"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramslotlag

      - alert: RamdUnreachable
        expr: 'up{job="ram"} == 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape ramd at {{ $labels.instance }}"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramdunreachable

      - alert: RamFailover
        expr: 'time() - max by (cluster) (ramd_last_failover_timestamp_seconds{kind="failover"}) < 900'
        labels: {severity: info}
        annotations:
          summary: "Cluster {{ $labels.cluster }} lost its primary and has failed over"
          runbook_url: https://github.com/ramhq/ram/blob/main/examples/monitoring/README.md#ramfailover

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
