cluster "orders" {
  postgres {
    version = 16
    bin_dir = "/usr/lib/postgresql/16/bin"
  }

  node "node1" {
    host     = "db1.example.com"
    data_dir = "/srv/postgresql/orders"

    ports {
      api     = 8008
      metrics = 9091
    }
  }

  node "node2" {
    host     = "db2.example.com"
    data_dir = "/srv/postgresql/orders"

    ports {
      api     = 8008
      metrics = 9091
    }
  }

  node "node3" {
    host     = "db3.example.com"
    data_dir = "/srv/postgresql/orders"

    ports {
      api     = 8008
      metrics = 9091
    }
  }

  replication {
    sync_standbys = 2
  }

  failover {
    automatic = false
  }

  api {
    rate_limit = 100
  }
}

# node_id: the number of this host's node: --node-id or RAMD_NODE_ID
# hostname: host of the node, if the file names no other servers
# cluster_name: the name of the cluster block, with invalid characters replaced by hyphens
# cluster_size: not needed: the node blocks are counted
# postgresql_port: ports.postgres of the node, if the file names no other servers
# postgresql_data_dir: data_dir of the nodes, unless several are on one host. ram initializes a new cluster there, and does not modify existing data
# postgresql_bin_dir: postgres.bin_dir
# database_name: not needed: ramd uses its own roles
# database_user: not needed: ramd uses its own roles
# postgresql_user: not needed: ramd uses its own roles
# replication_user: not needed: ramd uses its own roles
# postgresql_password: left out, because a spec has no secrets: ramd generates its passwords
# http_bind_address: not needed: ramd listens on the host of its node
# http_port: ports.api of the nodes
# http_auth_enabled: not needed: every request needs a token, except health checks
# http_auth_token: left out, because a spec has no secrets: ramd issues tokens, see ramctrl secrets token create
# monitor_interval_ms: left out: failover.detect sets the failure detection time, 1 s by default
# health_check_timeout_ms: left out: failover.detect sets the failure detection time, 1 s by default
# failover_timeout_ms: left out: failover.detect sets the failure detection time, 1 s by default
# auto_failover_enabled: failover.automatic
# synchronous_replication: replication.mode
# num_sync_standbys: replication.sync_standbys, if replication is synchronous
# log_level: --log-level or RAMD_LOG_LEVEL of ramd start
# log_to_console: not needed: ramd writes to standard error, which systemd keeps
# log_to_syslog: not needed: ramd writes to standard error, which systemd keeps
# log_file: --log-file or RAMD_LOG_FILE of ramd start
# log_rotation_size_mb: not needed: logrotate does it, with SIGHUP for ramd
# log_rotation_count: not needed: logrotate does it, with SIGHUP for ramd
# rale_port: left out: ports.raft is another protocol's port, 7400 by default
# dstore_port: left out: ports.raft is another protocol's port, 7400 by default
# ssl_enabled: not needed: ramd always offers TLS
# rate_limit_requests_per_minute: api.rate_limit, in requests per second
# backup_tool: left out: write a repository and a backup block, see the handbook
# backup_repository: left out: write a repository and a backup block, see the handbook
# maintenance_mode_enabled: not needed: see ramctrl pause and ramctrl switchover
# prometheus_enabled: not needed: ramd always serves metrics
# prometheus_port: ports.metrics of the nodes
# daemonize: not needed: systemd or ramd start --daemonize does it
# pid_file: not needed: systemd or ramd start --daemonize does it
# node_1_hostname: host of node1
# node_1_port: ports.postgres of node1
# node_1_role: not needed: the cluster chooses its primary
# node_2_hostname: host of node2
# node_2_port: ports.postgres of node2
# node_2_role: not needed: the cluster chooses its primary
# node_3_hostname: host of node3
# node_3_port: ports.postgres of node3
# node_3_role: not needed: the cluster chooses its primary
