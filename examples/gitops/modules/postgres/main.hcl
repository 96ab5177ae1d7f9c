# Configuration shared by all clusters. A change reaches staging when it is merged, and production when it is promoted.

cluster {
  source "git" {
    url          = "ssh://git@git.example.org/ops/databases.git"
    branch       = var.branch
    path         = var.path
    ssh_key_file = "/etc/ram/deploy.key"
  }

  postgres {
    version = 17
    hba     = ["hostssl all all 10.0.0.0/8 scram-sha-256"]

    resources {
      memory = var.resources.memory
      cpus   = var.resources.cpus
    }

    parameters = merge({
      max_connections            = 200
      max_slot_wal_keep_size     = "32GB"
      temp_file_limit            = "16GB"
      log_min_duration_statement = "500ms"
    }, var.parameters)
  }

  node {
    for_each = var.nodes
    host     = each.value.host
    zone     = each.value.zone
  }

  repository "main" {
    url = var.backup_url

    encryption {
      key_file = "/etc/ram/backup.key"
    }
  }

  archive {
    repository = "main"
  }

  backup "nightly" {
    repository = "main"
    schedule   = "30 0 * * *"

    verify {
      schedule = "0 5 * * 0"
    }
  }

  # Empty hosts restore the latest backup, and initialize a new cluster only if the repository has none.
  bootstrap {
    restore {
      repository = "main"
      if_exists  = true
    }
  }
}
