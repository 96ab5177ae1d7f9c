# The spec that playbook.yml installs. Each host of inventory.yml is one node.

cluster "orders" {
  postgres {
    version    = 15
    parameters = { shared_buffers = "256MB" }
    hba        = ["host all all 10.0.0.0/8 scram-sha-256"]
  }

  node "a" {
    host = "10.0.0.11"
  }

  node "b" {
    host = "10.0.0.12"
  }

  node "c" {
    host = "10.0.0.13"
  }
}
