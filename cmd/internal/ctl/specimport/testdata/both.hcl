# With two nodes, the loss of either host stops writes, even the standby's host. To prevent that, add a node on a third host with witness = true: it votes, and needs about 50 MB of memory and no PostgreSQL. Then writes continue when one host is lost.
# Generated from Patroni's files, because no server responded.
# Left out: tag clonefrom of db-a: ramd chooses the source of a clone
# Left out: callbacks (a.yml:39): ram has no role change callbacks: use a notify block with a command, or GET /primary for load balancers
# Left out: watchdog (a.yml:42): ramd's guard stops PostgreSQL when its lease expires; enable the kernel watchdog with ramd start --watchdog
cluster "orders-db" {
  postgres {
    version = 15
    bin_dir = "/opt/pgsql/bin"
    tls     = "off" # unchanged; without this line ram gives the servers certificates

    parameters = {
      archive_command             = "pgbackrest --stanza=orders archive-push %p" # dynamic.yml:5
      archive_mode                = "on"                                         # dynamic.yml:6
      authentication_timeout      = "1min"                                       # PostgreSQL's default; ram's default is 10s
      listen_addresses            = "127.0.0.1"                                  # a.yml
      log_connections             = "on"                                         # a.yml:37
      max_connections             = 130                                          # dynamic.yml:7
      max_replication_slots       = 10                                           # PostgreSQL's default; ram's default is 32
      max_wal_senders             = 10                                           # PostgreSQL's default; ram's default is 32
      tcp_keepalives_count        = 0                                            # PostgreSQL's default; ram's default is 3
      tcp_keepalives_idle         = 0                                            # PostgreSQL's default; ram's default is 10
      tcp_keepalives_interval     = 0                                            # PostgreSQL's default; ram's default is 5
      unix_socket_directories     = "/var/run/postgresql"                        # a.yml:34
      wal_buffers                 = -1                                           # PostgreSQL's default; ram's default is 16MB
      wal_receiver_timeout        = "1min"                                       # PostgreSQL's default; ram's default is 10s
      wal_retrieve_retry_interval = "5s"                                         # PostgreSQL's default; ram's default is 100ms
      work_mem                    = "8MB"                                        # a.yml:36
    }

    hba = [
      "local all all peer",                          # dynamic.yml:10
      "host replication replicator 10.0.0.0/24 md5", # dynamic.yml:11
      "host all all 10.0.0.0/24 md5",                # dynamic.yml:12
    ]
    hba_first = true # unchanged: these rules precede ram's own client rules
  }

  node "db-a" {
    host     = "10.0.0.11"
    data_dir = "/var/lib/postgresql/15/orders"

    tags = {
      rack = "r1"
    }

    ports {
      postgres = 5433
      health   = 8008
    }
  }

  node "db-b" {
    host     = "10.0.0.12"
    priority = 0
    data_dir = "/var/lib/postgresql/15/orders"

    parameters = {
      work_mem = "64MB" # b.yml:36
    }

    ports {
      postgres = 5433
      health   = 8008
    }
  }

  # Replication is currently asynchronous, because synchronous_mode is off. Without this block it would be synchronous, and a failover would lose no acknowledged write.
  replication {
    mode    = "async"
    max_lag = "1MB"
  }

  slot "barman" {
  }

  slot "cdc" {
    plugin   = "pgoutput"
    database = "shop"
  }

  bootstrap {
    existing {
      system_identifier = ""
      superuser         = "admin"
    }
  }
}
