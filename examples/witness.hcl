# Two data nodes and a witness. If the data nodes cannot reach each other, the witness's
# vote decides which side has the majority. Without it, neither side would have one.

cluster "ledger" {
  postgres {
    version = 15

    parameters = {
      max_slot_wal_keep_size = "32GB"
    }

    hba = [
      "hostssl all all 192.0.2.0/24 scram-sha-256",
    ]
  }

  node "a" {
    host = "192.0.2.11"
    zone = "north"
  }

  node "b" {
    host = "192.0.2.12"
    zone = "south"
  }

  # Needs no PostgreSQL. Place it in a third zone. It stores recent WAL, which contains user data.
  node "w" {
    host    = "192.0.2.13"
    zone    = "west"
    witness = true
    wal     = true
  }

  # A commit waits for the standby or the witness, so commits continue while any one node is down.
  replication {
    mode          = "quorum"
    sync_standbys = 1
  }
}
