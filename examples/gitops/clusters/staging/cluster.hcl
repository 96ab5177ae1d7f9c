module "postgres" {
  source     = "../../modules/postgres"
  path       = "clusters/staging"
  branch     = "main"
  backup_url = "s3://example-backups/staging?region=eu-north-1"
  resources  = { memory = "4GB", cpus = 2 }

  nodes = {
    a = { host = "10.1.0.11" }
    b = { host = "10.1.0.12" }
    c = { host = "10.1.0.13" }
  }
}

cluster "orders-staging" {}
