# Two regions with three zones each. The cluster starts in east, and west is its copy for
# disaster recovery. See guides/sites.md.

cluster "orders" {
  postgres {
    version = 15

    parameters = {
      max_slot_wal_keep_size = "64GB" # a site that is further behind catches up from the archive
    }

    hba = [
      "hostssl orders app 10.0.0.0/8 scram-sha-256",
    ]
  }

  node "east-1" {
    host = "10.0.0.11"
    site = "east"
    zone = "east-a"
  }

  node "east-2" {
    host = "10.0.0.12"
    site = "east"
    zone = "east-b"
  }

  node "east-3" {
    host = "10.0.0.13"
    site = "east"
    zone = "east-c"
  }

  node "west-1" {
    host = "10.1.0.11"
    site = "west"
    zone = "west-a"
  }

  node "west-2" {
    host = "10.1.0.12"
    site = "west"
    zone = "west-b"
  }

  node "west-3" {
    host = "10.1.0.13"
    site = "west"
    zone = "west-c"
  }

  # Commits wait for a standby in another zone of the active site, never for the other site.
  replication {
    mode    = "quorum"
    survive = "zone"
  }

  # The bucket must outlast either site, so it is in a third region.
  repository "main" {
    url = "s3://backups-of-orders/pg?region=eu-north-1"

    encryption {
      key_file = "/etc/ram/backup.key"
    }
  }

  archive {
    repository = "main"
  }

  # Taken from a standby of the active site.
  backup "nightly" {
    repository = "main"
    schedule   = "30 1 * * *"

    verify {
      schedule = "0 5 * * 0"
    }
  }
}
