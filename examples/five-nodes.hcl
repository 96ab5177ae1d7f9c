# Five nodes with computed addresses. Two standbys confirm each commit, so two nodes
# can fail simultaneously without the loss of an acknowledged write.

variable "version" {
  type        = number
  default     = 15
  description = "major version of PostgreSQL"
}

variable "network" {
  type        = string
  default     = "10.1.0.0/24"
  description = "network of the nodes and the clients"
}

locals {
  first = 11 # node n1 is the eleventh address of the network
}

cluster "warehouse" {
  postgres {
    version = var.version

    parameters = {
      max_connections        = 400
      max_parallel_workers   = 8
      max_slot_wal_keep_size = "32GB"
      shared_buffers         = "4GB"
    }

    hba = [
      for database in ["stock", "orders"] : "hostssl ${database} app ${var.network} scram-sha-256"
    ]
  }

  node "n1" {
    host = cidrhost(var.network, local.first)
    zone = "north"
  }

  node "n2" {
    host = cidrhost(var.network, local.first + 1)
    zone = "north"
  }

  node "n3" {
    host = cidrhost(var.network, local.first + 2)
    zone = "south"
  }

  node "n4" {
    host = cidrhost(var.network, local.first + 3)
    zone = "south"
  }

  # The last choice for promotion. With it, two standbys remain after the loss of any zone.
  node "n5" {
    host     = cidrhost(var.network, local.first + 4)
    zone     = "west"
    priority = 10
  }

  replication {
    sync_standbys = 2
  }
}
