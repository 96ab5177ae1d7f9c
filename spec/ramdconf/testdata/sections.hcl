cluster "shop-db" {
  postgres {
    version = 15
  }

  node "node1" {
    host     = "10.1.0.1"
    data_dir = "/srv/pg/shop"

    ports {
      api     = 8090
      metrics = 9190
    }
  }

  node "node2" {
    host     = "10.1.0.2"
    data_dir = "/srv/pg/shop"

    ports {
      api     = 8090
      metrics = 9190
    }
  }

  node "node3" {
    host     = "10.1.0.3"
    data_dir = "/srv/pg/shop"

    ports {
      postgres = 5433
      api      = 8090
      metrics  = 9190
    }
  }

  api {
    block           = ["192.0.2.0/24", "198.51.100.7"]
    rate_limit      = 300
    max_connections = 800
    tls_cert_file   = "/etc/ram/shop.crt"
    tls_key_file    = "/etc/ram/shop.key"
  }
}

# [cluster] node_id: the number of this host's node: --node-id or RAMD_NODE_ID
# [cluster] cluster_name: the name of the cluster block, with invalid characters replaced by hyphens
# [cluster] primary_host: host of node1
# [cluster] primary_port: ports.postgres of node1
# [cluster] replica_hosts: host and ports.postgres of the other nodes
# [cluster] data_directory: data_dir of the nodes, unless several are on one host. ram initializes a new cluster there, and does not modify existing data
# [cluster] log_level: --log-level or RAMD_LOG_LEVEL of ramd start
# [api] host: not needed: ramd listens on the host of its node
# [api] port: ports.api of the nodes
# [api] ssl_enabled: not needed: ramd always offers TLS
# [api] auth_token: left out, because a spec has no secrets: ramd issues tokens, see ramctrl secrets token create
# [postgresql] host: host of the node, if the file names no other servers
# [postgresql] port: ports.postgres of the node, if the file names no other servers
# [postgresql] user: not needed: ramd uses its own roles
# [postgresql] password: left out, because a spec has no secrets: ramd generates its passwords
# [postgresql] database: not needed: ramd uses its own roles
# [postgresql] ssl_mode: not needed: ramd uses its own roles
# [monitoring] prometheus_enabled: not needed: ramd always serves metrics
# [monitoring] prometheus_port: ports.metrics of the nodes
# [monitoring] metrics_interval: not needed: Prometheus sets the scrape interval
# [security] rate_limit: api.rate_limit, in requests per second
# [security] max_connections: api.max_connections
# [security] blocked_ips: api.block
# [security] ssl_cert: api.tls_cert_file, if there is a key too
# [security] ssl_key: api.tls_key_file, if there is a certificate too
