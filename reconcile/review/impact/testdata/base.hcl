cluster "orders" {
  postgres {
    version = 16
    parameters = {
      max_slot_wal_keep_size = "10GB"
      #parameters
    }
    hba = [
      "hostssl orders app 10.1.0.0/16 scram-sha-256",
      #hba
    ]
    #postgres
  }
  node "a" { host = "10.0.0.1" }
  node "b" { host = "10.0.0.2" }
  node "c" {
    host = "10.0.0.3"
    #node
  }
  endpoint {
    names   = ["db.example.org"]
    address = "10.0.0.10"
  }
  pooler {
    #pooler
  }
  slot "cdc" {}
  repository "main" {
    url = "s3://bucket/a?region=eu-north-1"
    encryption { key_file = "/key" }
  }
  repository "plain" { url = "file:///plain" }
  archive {
    repository = "main"
    #archive
  }
  backup "nightly" {
    repository = "main" #backup
    schedule   = "0 1 * * *"
  }
  role "staff" {}
  role "app" {
    login = true

    member_of = ["staff"]
    #role
  }
  database "orders" {
    schema "sales" {}
    extension "hstore" {}
    grant {
      role       = "app"
      on         = "tables"
      schema     = "sales"
      privileges = ["select", "insert"]
      #grant
    }
    #database
  }
  #cluster
}
