# One cluster in several files: the settings that all environments share are here, the nodes are in nodes.hcl, and the
# differences are in variables. Apply it with
#
#   ramctrl apply --var-file examples/split/staging.vars examples/split

cluster "billing" {
  postgres {
    version    = 15
    parameters = merge(local.parameters, var.parameters)

    # One line for each network; the file is read relative to this one.
    hba = concat(
      [for network in var.networks : "hostssl billing app ${network} scram-sha-256"],
      split("\n", trimspace(file("operators.hba"))),
    )
  }
}

locals {
  parameters = {
    max_connections        = 200
    max_slot_wal_keep_size = "32GB"
    log_connections        = true
  }
}
