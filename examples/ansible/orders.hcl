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
}
