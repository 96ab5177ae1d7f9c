loop_wait: 10
maximum_lag_on_failover: 1048576
postgresql:
  parameters:
    archive_command: pgbackrest --stanza=orders archive-push %p
    archive_mode: 'on'
    max_connections: 130
    wal_level: logical
  pg_hba:
  - local all all peer
  - host replication replicator 10.0.0.0/24 md5
  - host all all 10.0.0.0/24   md5
  use_pg_rewind: true
retry_timeout: 10
slots:
  barman:
    type: physical
  cdc:
    database: shop
    plugin: pgoutput
    type: logical
ttl: 30
