cluster "trial" {
  postgres {
    version = 15
  }

  node "node1" {
    host = "127.0.0.1"
  }

  node "node2" {
    host = "127.0.0.1"

    ports {
      postgres = 5433
      api      = 8081
      raft     = 7401
      metrics  = 9091
    }
  }

  node "node3" {
    host = "127.0.0.1"

    ports {
      postgres = 5434
      api      = 8082
      raft     = 7402
      metrics  = 9092
    }
  }
}

# [cluster] node_id: the number of this host's node: --node-id or RAMD_NODE_ID
# [cluster] cluster_name: the name of the cluster block, with invalid characters replaced by hyphens
# [cluster] primary_host: host of node1
# [cluster] primary_port: ports.postgres of node1
# [cluster] replica_hosts: host and ports.postgres of the other nodes
# [cluster] data_directory: data_dir of the nodes, unless several are on one host. ram initializes a new cluster there, and does not modify existing data
# [cluster] log_level: --log-level or RAMD_LOG_LEVEL of ramd start
# [api] port: ports.api of the nodes
# [monitoring] prometheus_port: ports.metrics of the nodes
# [security] rate_limit: left out: it must be a number from 10 to 1073741824
# [security] blocked_ips: empty, left out
