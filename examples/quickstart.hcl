# Three nodes on this machine, for evaluating ram:
#
#   ramctrl dev up examples/quickstart.hcl
#
# Every block and attribute that is omitted has a default; production.hcl
# shows more of them.

cluster "demo" {
  postgres {
    version = 15 # the major version that is installed

    # postgresql.conf. Change a value and apply again.
    parameters = {
      max_connections = 100
      shared_buffers  = "32MB"
      work_mem        = "8MB"
    }

    # Client authentication, as in pg_hba.conf.
    hba = [
      "host all all 127.0.0.0/8 scram-sha-256",
    ]
  }

  # One node becomes the primary, and the others replicate from it.
  node "a" {
    host = "127.0.0.11"
  }

  node "b" {
    host = "127.0.0.12"
  }

  node "c" {
    host = "127.0.0.13"
  }
}
