/* consul: the HashiCorp Consul API (api/consul), served on its own listeners.
 *
 * Catalog reads are served from this member's state, after a read index unless the client opts out.
 * A blocking query waits until its result may have changed. Queries for the same result wait on one
 * topic, and each catalog change names the topics that it affects, so unrelated queries cost
 * nothing. A response is encoded once for all identical queries. */
#pragma once

struct subsystem;

extern const struct subsystem consul_subsystem;
