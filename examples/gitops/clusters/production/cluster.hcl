module "postgres" {
  source     = "../../modules/postgres"
  path       = "clusters/production"
  branch     = "production"
  backup_url = "s3://example-backups/production?region=eu-north-1"
  resources  = { memory = "32GB", cpus = 8 }
  parameters = { max_wal_size = "16GB" }

  nodes = {
    a = { host = "10.0.0.11", zone = "north" }
    b = { host = "10.0.0.12", zone = "south" }
    c = { host = "10.0.0.13", zone = "west" }
  }
}

cluster "orders" {
  maintenance_window "nightly" {
    schedule = "0 2 * * *"
    duration = "2h"
    timezone = "Europe/Stockholm"
  }
}
