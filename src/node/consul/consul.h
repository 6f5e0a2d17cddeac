/* consul: the HashiCorp Consul API (api/consul), served on its own listeners.
 *
 * Catalog reads are served from this member's state, after a read index unless the client opts out.
 * A blocking query waits until its result may have changed. Queries that wait for the same result
 * form a group, called a topic. A catalog change wakes only the topics that it affects, so
 * unrelated queries cost nothing. A response is encoded once for all identical queries. */
#pragma once
#include "base/err.h"
#include "base/span.h"

struct subsystem;

extern const struct subsystem consul_subsystem;

struct call;
struct http_request;
/* Runs a request that another region has forwarded, or fails it if `refusal` is not ERR_OK. */
void consul_run_forwarded_request(struct call *call, const struct http_request *r,
                                  enum err refusal);

struct node;
/* Returns true if the Consul key is below --consul-config-prefix. It then sets the environment and
 * key of the config, or an empty *key if the Consul key does not name a single config. */
bool consul_map_key_to_config(const struct node *n, struct span consul_key,
                              struct span *environment, struct span *key);
