terraform {
  required_providers {
    vault = { source = "registry.terraform.io/hashicorp/vault" }
  }
}

variable "round" { type = number }

resource "vault_mount" "ca" {
  for_each              = toset(["root", "issuing"])
  path                  = "pki-${each.key}"
  type                  = "pki"
  max_lease_ttl_seconds = 86400 * 365
}

resource "vault_pki_secret_backend_root_cert" "root" {
  backend      = vault_mount.ca["root"].path
  type         = "internal"
  common_name  = "Example Root"
  organization = "Example"
  issuer_name  = "first"
  ttl          = "8000h"
}

resource "vault_pki_secret_backend_intermediate_cert_request" "issuing" {
  backend     = vault_mount.ca["issuing"].path
  type        = "internal"
  common_name = "Example Issuing CA"
  key_type    = "ec"
  key_bits    = 256
}

resource "vault_pki_secret_backend_root_sign_intermediate" "issuing" {
  backend               = vault_pki_secret_backend_root_cert.root.backend
  csr                   = vault_pki_secret_backend_intermediate_cert_request.issuing.csr
  common_name           = "Example Issuing CA"
  permitted_dns_domains = ["example.com"]
  ttl                   = "4000h"
  revoke                = true
}

resource "vault_pki_secret_backend_intermediate_set_signed" "issuing" {
  backend     = vault_mount.ca["issuing"].path
  certificate = vault_pki_secret_backend_root_sign_intermediate.issuing.certificate_bundle
}

resource "vault_pki_secret_backend_config_urls" "issuing" {
  backend                 = vault_pki_secret_backend_intermediate_set_signed.issuing.backend
  issuing_certificates    = ["http://ca.example.com/ca"]
  crl_distribution_points = ["http://ca.example.com/crl/${var.round}"]
}

resource "vault_pki_secret_backend_role" "web" {
  backend          = vault_pki_secret_backend_config_urls.issuing.backend
  name             = "web"
  allowed_domains  = ["example.com"]
  allow_subdomains = true
  max_ttl          = 7200 * var.round
}

resource "vault_pki_secret_backend_cert" "web" {
  backend     = vault_pki_secret_backend_role.web.backend
  name        = vault_pki_secret_backend_role.web.name
  common_name = "web${var.round}.example.com"
  ttl         = "1h"
  revoke      = true
}

output "issued" {
  value = {
    certificate = vault_pki_secret_backend_cert.web.certificate
    chain       = vault_pki_secret_backend_cert.web.ca_chain
    serial      = vault_pki_secret_backend_cert.web.serial_number
    root        = vault_pki_secret_backend_root_cert.root.certificate
  }
}
