module "postgres" {
  source     = "../../modules/postgres"
  path       = "clusters/production"
  branch     = "production"
  backup_url = "s3://example-backups/production?region=eu-north-1"
  parameters = { shared_buffers = "8GB" }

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
