# The spec of the cluster in compose.yaml. Changes are applied when you save this file.

cluster "demo" {
  postgres {
    version = 17

    parameters = {
      shared_buffers = "64MB"
    }

    # The load balancer and other containers on the same network.
    hba = [
      "host all all samenet scram-sha-256",
    ]
  }

  # The hosts are Compose service names, because a container may restart with another address.
  node "a" {
    host = "a"
  }

  node "b" {
    host = "b"
  }

  node "c" {
    host = "c"
  }
}
