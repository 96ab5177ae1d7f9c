# A cluster on three hosts in three zones, with tuning and backups. See also guides/handbook.md.

cluster "orders" {
  postgres {
    version = 15

    # shared_buffers, work_mem and others follow from these, unless parameters sets them.
    resources {
      memory = "32GB"
      cpus   = 8
    }

    parameters = {
      max_connections            = 300
      checkpoint_timeout         = "15min"
      max_wal_size               = "16GB"
      max_slot_wal_keep_size     = "64GB" # limits the WAL that a lost standby retains
      temp_file_limit            = "32GB" # limits the temporary files of one process
      log_min_duration_statement = "500ms"
      log_lock_waits             = true
      shared_preload_libraries   = "pg_stat_statements"

      # Parameters of extensions have a dot in their name.
      "pg_stat_statements.max" = 10000
    }

    hba = [
      "hostssl orders app 10.0.0.0/8 scram-sha-256",
      "hostssl all    all 10.0.9.0/24 scram-sha-256", # operators
    ]
  }

  node "a" {
    host     = "10.0.0.11"
    zone     = "north"
    data_dir = "/var/lib/postgresql/15/orders"
    tags     = { rack = "n1" }
  }

  node "b" {
    host     = "10.0.0.12"
    zone     = "south"
    data_dir = "/var/lib/postgresql/15/orders"
    tags     = { rack = "s1" }
  }

  # Serves reports: it has more memory for sorts, and is the last choice for promotion.
  node "c" {
    host       = "10.0.0.13"
    zone       = "west"
    priority   = 50
    data_dir   = "/var/lib/postgresql/15/orders"
    parameters = { work_mem = "64MB" }
    tags       = { rack = "w1" }
  }

  replication {
    mode          = "quorum" # an acknowledged write survives the loss of any node
    survive       = "zone"   # or of any zone
    sync_standbys = 1
  }

  # A failed primary is replaced automatically. These are the defaults.
  failover {
    automatic = true
    detect    = "1s" # the primary is suspected after being unreachable for this long
    lease     = "5s" # an isolated primary is out of service after this time
  }

  # Credentials come from the environment or from the platform, never from the spec.
  repository "main" {
    url = "s3://backups-of-orders/pg?region=eu-north-1"

    encryption {
      key_file = "/etc/ram/backup.key"
    }
  }

  archive {
    repository = "main"
  }

  backup "nightly" {
    repository = "main"
    schedule   = "30 1 * * *"
    timezone   = "Europe/Stockholm"
    max_rate   = "200MB" # per second, to limit the load on the host

    keep {
      last = 7
      days = 30
    }

    verify {
      schedule = "0 5 * * 0"
    }
  }
}
