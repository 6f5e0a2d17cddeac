/* snapshot: writes a large list from a copy of the catalog, so that a worker thread can encode it.
 * It supports:
 * - health/state and catalog/nodes;
 * - catalog/services with ?filter;
 * - health/service, health/checks and catalog/service;
 * - the services or checks of one node. */
#pragma once
#include "api/consul/consul.h"

enum {
    /* A list of nodes, checks or services counts as large if building it examines more than this
     * number of instances or nodes. */
    CONSUL_LARGE_LIST_ITEMS = 4096,
    /* Any list counts as large if its estimated size exceeds this many bytes. Writing and
     * compressing that much takes the core thread about 8 ms. */
    CONSUL_LARGE_LIST_BYTES = 2 << 20,
};

struct consul_snapshot;

/* True if the requested list exceeds CONSUL_LARGE_LIST_ITEMS or CONSUL_LARGE_LIST_BYTES. */
bool consul_request_is_for_large_list(const struct consul_call *c, const struct consul_view *view);
/* Copies the request, and the part of the catalog that the caller may read, into the arena. */
const struct consul_snapshot *consul_snapshot_create_from_catalog(const struct consul_call *c,
                                                                  const struct consul_view *view,
                                                                  struct arena *arena);
/* Writes the response that consul_build_read_response would have written when the snapshot was
 * taken. A body above bytes_max is refused. This function may run on any thread. */
void consul_snapshot_write_list_response(const struct consul_snapshot *s, size_t bytes_max,
                                         struct buf *body, struct arena *arena,
                                         struct http_answer *out);
