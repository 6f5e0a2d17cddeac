# Input of consul_terraform.py. Each resource that can change depends on `round`.
terraform {
  required_providers {
    consul = { source = "registry.terraform.io/hashicorp/consul" }
  }
  backend "consul" { path = "states/billing" }
}
provider "consul" {}
variable "round" { type = number }
variable "target" { type = string }

# ---- keys ----
resource "consul_keys" "mail" {
  key {
    path   = "billing/mail/port"
    value  = 586 + var.round
    flags  = var.round
    delete = true
  }
  key {
    path   = "billing/mail/only in round ${var.round}"
    value  = "Grüße\n"
    delete = true
  }
  key {
    path  = "billing/mail/kept"
    value = "after destroy"
  }
}
resource "consul_key_prefix" "rates" {
  path_prefix = "billing/rates/"
  subkeys     = { "eur/vat" = 18 + var.round, "round-${var.round}" = "yes", empty = "" }
  subkey {
    path  = "usd"
    value = "7"
    flags = 40 + var.round
  }
}
data "consul_keys" "mail" {
  depends_on = [consul_keys.mail]
  key {
    name = "port"
    path = "billing/mail/port"
  }
  key {
    name    = "host"
    path    = "billing/mail/host"
    default = "none"
  }
}
data "consul_key_prefix" "rates" {
  path_prefix = consul_key_prefix.rates.path_prefix
  depends_on  = [consul_key_prefix.rates]
}

# ---- catalog ----
resource "consul_node" "ledger" {
  name    = "ledger-1"
  address = "127.0.0.1" # confman runs the checks below against this address
  meta    = { shelf = "s${var.round}" }
}
resource "consul_service" "ledger" {
  name                = "ledger"
  service_id          = "ledger-a"
  node                = consul_node.ledger.name
  address             = "192.0.2.1${var.round}"
  port                = 7000 + var.round
  tags                = ["primary", "round-${var.round}"]
  meta                = { schema = var.round }
  enable_tag_override = var.round > 1
  weights             = { passing = 5 * var.round, warning = 2 }
}
resource "consul_service" "checked" {
  name = "checked"
  node = consul_node.ledger.name
  port = 7100
  check {
    check_id                          = "page"
    name                              = "Page, round ${var.round}"
    notes                             = "Asks for the leader"
    status                            = "passing"
    http                              = "http://${var.target}/v1/status/leader"
    tls_skip_verify                   = true
    interval                          = "${30 + var.round}s"
    timeout                           = "20s"
    deregister_critical_service_after = "1h0m0s"
    header {
      name  = "X-Round"
      value = ["any", var.round]
    }
  }
  check {
    check_id = "port"
    name     = "Port"
    status   = "passing"
    tcp      = var.target
    interval = "45s"
    timeout  = "20s"
  }
}
resource "consul_catalog_entry" "archive" {
  node    = "archive-1"
  address = "192.0.2.2"
  service {
    id      = "archive"
    name    = "archive"
    address = "192.0.2.2"
    port    = 7200 + var.round
    tags    = ["cold"]
  }
}
resource "consul_agent_service" "local" {
  name    = "local"
  address = "192.0.2.3"
  port    = 7300 + var.round
  tags    = ["near"]
}
data "consul_service" "ledger" {
  name       = "ledger"
  tag        = "primary"
  depends_on = [consul_service.ledger]
}
data "consul_service_health" "ledger" {
  name       = "ledger"
  node_meta  = consul_node.ledger.meta
  filter     = "Service.Meta.schema == \"${var.round}\""
  depends_on = [consul_service.ledger]
}
data "consul_services" "all" {
  depends_on = [consul_service.ledger, consul_service.checked, consul_catalog_entry.archive]
}
data "consul_nodes" "all" { depends_on = [consul_node.ledger, consul_catalog_entry.archive] }
data "consul_datacenters" "all" {}
data "consul_agent_config" "own" {}

# ---- prepared queries ----
resource "consul_prepared_query" "ledger" {
  name         = "books"
  service      = consul_service.ledger.name
  tags         = ["primary", "!round-${var.round - 1}"]
  only_passing = var.round > 1
  node_meta    = consul_node.ledger.meta
  service_meta = { schema = var.round }
  failover {
    nearest_n   = var.round
    datacenters = ["west"]
  }
  dns { ttl = "${var.round}0s" }
}
resource "consul_prepared_query" "any" {
  name    = "any-"
  service = "$${name.suffix}"
  template {
    type              = "name_prefix_match"
    regexp            = ""
    remove_empty_tags = var.round > 1
  }
}

output "read" {
  value = {
    keys        = data.consul_keys.mail.var
    rates       = data.consul_key_prefix.rates.subkeys
    instances   = data.consul_service.ledger.service
    healthy     = data.consul_service_health.ledger.results
    tags        = data.consul_services.all.tags["cold"]
    nodes       = setintersection(data.consul_nodes.all.node_names, ["ledger-1", "archive-1"])
    datacenters = data.consul_datacenters.all.datacenters
    datacenter  = data.consul_agent_config.own.datacenter
  }
}
