# Input of vault_database_clients.py. Each resource that can change depends on `round`.
terraform {
  required_providers {
    vault = { source = "registry.terraform.io/hashicorp/vault" }
  }
}
provider "vault" {}
variable "round" { type = number }
variable "url" {}
variable "user" {}
variable "password" {}

resource "vault_mount" "database" {
  path = "database"
  type = "database"
}

resource "vault_database_secret_backend_connection" "db" {
  backend       = vault_mount.database.path
  name          = "db"
  allowed_roles = ["app", "s", "round-${var.round}"]
  postgresql {
    connection_url = var.url
    username       = var.user
    password       = var.password
  }
}

resource "vault_database_secret_backend_role" "app" {
  backend             = vault_mount.database.path
  name                = "app"
  db_name             = vault_database_secret_backend_connection.db.name
  default_ttl         = 3600 * var.round
  creation_statements = ["CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'"]
}

resource "vault_database_secret_backend_static_role" "s" {
  backend         = vault_mount.database.path
  name            = "s"
  db_name         = vault_database_secret_backend_connection.db.name
  username        = "static"
  rotation_period = 3600 * var.round
}
