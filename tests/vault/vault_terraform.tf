# Input of vault_terraform.py. Each resource that can change depends on `round`.
terraform {
  required_providers {
    vault = { source = "registry.terraform.io/hashicorp/vault" }
  }
}
provider "vault" {}
variable "round" { type = number }
variable "public_key" { type = string }
variable "certificate" { type = string }
variable "kubernetes" { type = string }

# ---- secrets ----
resource "vault_mount" "billing" {
  path                  = "units/billing"
  type                  = "kv-v2"
  description           = "Billing, round ${var.round}"
  max_lease_ttl_seconds = 7200 * var.round
}
resource "vault_kv_secret_backend_v2" "billing" {
  mount                = vault_mount.billing.path
  max_versions         = 3 * var.round
  delete_version_after = 86400
}
resource "vault_kv_secret_v2" "smtp" {
  mount      = vault_mount.billing.path
  name       = "mail/smtp"
  data_json  = jsonencode({ login = "postmaster", port = 586 + var.round })
  depends_on = [vault_kv_secret_backend_v2.billing]
  custom_metadata {
    max_versions = 2
    data         = { round = var.round }
  }
}
data "vault_kv_secrets_list_v2" "mail" {
  mount = vault_mount.billing.path
  name  = dirname(vault_kv_secret_v2.smtp.name)
}
resource "vault_mount" "legacy" {
  path    = "legacy"
  type    = "kv"
  options = { version = "1" }
}
resource "vault_kv_secret" "licence" {
  path      = "${vault_mount.legacy.path}/licence"
  data_json = jsonencode({ seats = "${var.round}0" })
}

# ---- transit ----
resource "vault_mount" "keys" {
  path = "keys"
  type = "transit"
}
resource "vault_transit_secret_backend_key" "key" {
  for_each           = toset(["aes256-gcm96", "chacha20-poly1305", "ed25519", "ecdsa-p256", "rsa-2048"])
  backend            = vault_mount.keys.path
  name               = each.key
  type               = each.key
  exportable         = var.round > 1
  deletion_allowed   = true
  auto_rotate_period = 604800 * var.round
}
resource "vault_transit_secret_backend_key" "tenant" {
  backend               = vault_mount.keys.path
  name                  = "tenant"
  derived               = true
  convergent_encryption = true
  deletion_allowed      = true
}
resource "vault_transit_secret_backend_key" "digest" {
  backend          = vault_mount.keys.path
  name             = "digest"
  type             = "hmac"
  key_size         = 64
  deletion_allowed = true
}

# ---- policies and tokens ----
resource "vault_policy" "mailer" {
  name   = "mailer"
  policy = "path \"units/billing/data/mail/${var.round}/*\" { capabilities = [\"read\"] }"
}
resource "vault_password_policy" "pin" {
  name   = "pin"
  policy = "length = ${5 + var.round}\nrule \"charset\" { charset = \"0123456789\" }\n"
}
resource "vault_token_auth_backend_role" "nightly" {
  role_name              = "nightly"
  allowed_policies       = [vault_policy.mailer.name]
  disallowed_policies    = ["admin"]
  token_explicit_max_ttl = 3600 * var.round
}
resource "vault_token" "cron" {
  policies     = [vault_policy.mailer.name]
  display_name = "cron"
  no_parent    = true
  ttl          = "12h"
  metadata     = { job = "invoices" }
}

# ---- logins ----
resource "vault_auth_backend" "machines" {
  type = "approle"
  path = "machines"
  tune {
    default_lease_ttl = "${5 * var.round}m"
    max_lease_ttl     = "2h"
  }
}
resource "vault_approle_auth_backend_role" "mailer" {
  backend           = vault_auth_backend.machines.path
  role_name         = "mailer"
  role_id           = "mailer-${var.round}"
  token_policies    = [vault_policy.mailer.name]
  token_bound_cidrs = ["127.0.0.0/8"]
  alias_metadata    = { round = var.round }
  token_num_uses    = 10 * var.round
}
resource "vault_approle_auth_backend_role_secret_id" "mailer" {
  backend   = vault_auth_backend.machines.path
  role_name = vault_approle_auth_backend_role.mailer.role_name
  metadata  = jsonencode({ host = "mx1" })
}
resource "vault_auth_backend" "staff" {
  type        = "userpass"
  path        = "staff"
  description = "Staff, round ${var.round}"
}
resource "vault_generic_endpoint" "kim" {
  path                 = "auth/${vault_auth_backend.staff.path}/users/kim"
  ignore_absent_fields = true
  data_json            = jsonencode({ password = "correct horse", token_ttl = 900 * var.round })
}
resource "vault_jwt_auth_backend" "pipelines" {
  path                   = "pipelines"
  bound_issuer           = "https://round${var.round}.example"
  jwt_validation_pubkeys = [var.public_key]
  tune {
    max_lease_ttl      = "30m"
    listing_visibility = "unauth"
  }
}
resource "vault_jwt_auth_backend_role" "deploy" {
  backend         = vault_jwt_auth_backend.pipelines.path
  role_name       = "deploy"
  role_type       = "jwt"
  user_claim      = "actor"
  bound_audiences = ["billing"]
  bound_claims    = { ref = "release-${var.round},main" }
  claim_mappings  = { project = "project" }
  token_policies  = [vault_policy.mailer.name]
}
resource "vault_auth_backend" "pods" {
  type = "kubernetes"
  path = "clusters/east"
}
resource "vault_kubernetes_auth_backend_config" "pods" {
  backend              = vault_auth_backend.pods.path
  kubernetes_host      = var.kubernetes
  kubernetes_ca_cert   = var.certificate
  disable_local_ca_jwt = true
}
resource "vault_kubernetes_auth_backend_role" "mailer" {
  backend                          = vault_auth_backend.pods.path
  role_name                        = "mailer"
  bound_service_account_names      = ["mailer"]
  bound_service_account_namespaces = ["billing", "billing-${var.round}"]
  token_policies                   = [vault_policy.mailer.name]
}
