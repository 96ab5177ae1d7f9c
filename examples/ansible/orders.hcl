# The spec that playbook.yml installs. Each host of inventory.yml is one node.

cluster "orders" {
  postgres {
    version = 15
    hba     = ["hostssl all all 10.0.0.0/8 scram-sha-256"]

    parameters = {
      shared_buffers         = "256MB"
      max_slot_wal_keep_size = "64GB" # limits the WAL that a lost standby retains
    }
  }

  node "a" {
    host = "10.0.0.11"
    zone = "north" # hosts that can fail together have the same zone
  }

  node "b" {
    host = "10.0.0.12"
    zone = "south"
  }

  node "c" {
    host = "10.0.0.13"
    zone = "west"
  }

  # For backups, enable these blocks, and set the URL to a directory that all hosts mount, or to a bucket.
  #
  # repository "main" {
  #   url = "file:///mnt/backups/orders"
  #
  #   encryption {
  #     key_file = "/etc/ram/backup.key" # the playbook generates it
  #   }
  # }
  #
  # archive {
  #   repository = "main"
  # }
  #
  # backup "nightly" {
  #   repository = "main"
  #   schedule   = "0 2 * * *"
  #
  #   keep {
  #     last = 7
  #   }
  #
  #   verify {
  #     schedule = "0 5 * * 0"
  #   }
  # }
}
