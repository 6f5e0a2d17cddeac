/* Consul's prepared queries (core/prepared): their definitions, and their execution by HTTP. */
#include "base/format.h"
#include "core/txn/txn.h"
#include "node/consul/consul_int.h"

void consul_query_set_resources(struct consul_query *q)
{
    /* Require no specific permission here, only an authenticated user for writes. The key on which
     * the caller needs permission depends on the prepared query, so each handler checks the
     * permission after it has looked up the query. */
    q->request.writes = !span_is(q->owner->http.method, "GET");
    q->resource =
        call_acl_resource_for_key(q->request.writes ? CALL_USER : CALL_ANYONE, SPAN(PREPARED_KEYS));
    if (q->request.writes)
        q->request.consistency = CALL_STRICT;
}

static enum err authorize(struct consul_query *q, enum call_verb verb, struct span name)
{
    return call_authorize_list_item(
        &q->request,
        call_acl_resource_for_key(verb, prepared_query_key(name, &q->owner->node->turn)));
}

/* Applies the rate limits for the store key of the prepared query `name`. At admission the name was
 * still unknown, so only the limits for the common prefix of all prepared queries were applied. */
static enum err rate_limit(struct consul_query *q, struct span name)
{
    const struct request counted = { .type = REQUEST_RANGE, .range.key = SPAN(PREPARED_KEYS) };
    struct span key = prepared_query_key(name, &q->owner->node->turn);
    return q->request.conflicts ? ERR_OK : call_rate_limit_keys(q->owner, &counted, &key, 1);
}

static void respond_with_text(struct consul_query *q, int status, struct span text)
{
    struct http_answer a;
    consul_build_text_response(status, text, &a);
    consul_respond(q->owner, &a);
}

/* ---- executing ---- */

/* Returns the other regions that a prepared query can fail over to, or NULL. If our copy of a
 * region's catalog is staler than the request allows, that region's `catalog` is NULL in the
 * result. ?leader and ?consistent allow an age of CATALOG_AWAY_MS. */
static const struct catalog_regions *usable_regions(const struct consul_query *q)
{
    struct node *n = q->owner->node;
    const struct catalog_regions *all = registry_remote_catalogs(n);
    int64_t max_ms =
        q->call.consistency == CONSUL_CONSISTENT ? CATALOG_AWAY_MS : q->call.max_stale_ms;
    if (!all || !max_ms)
        return all;
    struct catalog_regions *usable = ARENA_NEW(&n->turn, struct catalog_regions);
    *usable = *all;
    usable->items = ARENA_ARRAY(&n->turn, struct catalog_region, all->n + 1);
    for (size_t i = 0; i < all->n; i++) {
        usable->items[i] = all->items[i];
        if (registry_remote_staleness_ms(n, all->items[i].name) > max_ms)
            usable->items[i].catalog = NULL;
    }
    return usable;
}

void consul_execute_prepared_query(struct consul_query *q, const struct catalog *local)
{
    struct node *n = q->owner->node;
    struct http_answer a;
    struct arena scratch;
    struct prepared_query found;
    struct buf body;
    if (!prepared_query_resolve(n->machine.kv, q->call.name, &n->turn, &found)) {
        respond_with_text(q, 404, SPAN("Query not found"));
        return;
    }
    /* Fail over to other regions only if the caller may read the service. Otherwise the response
     * would reveal which region runs it. */
    bool readable = registry_authorize_read(&q->request, SPAN(CATALOG_NS),
                                            catalog_escape_name(found.service, &n->turn));
    arena_open(&scratch, &n->alloc);
    struct prepared_result r =
        prepared_query_choose_region(&found, local, readable ? usable_regions(q) : NULL, &scratch);
    arena_close(&scratch);
    n->metrics.consul_queries++;
    if (r.failovers && registry_is_loading_remote_catalogs(n)) {
        consul_respond_error(q->owner, ERR_UNHEALTHY);
        return;
    }
    if (r.skipped && !r.service) {
        respond_with_text(q, 500,
                          SPAN("No path to datacenter: the copy of a failover region is too old "
                               "for ?max_stale, ?leader or ?consistent"));
        return;
    }
    n->metrics.consul_query_failovers += r.region && r.service;
    q->call.query = &found;
    q->call.failovers = r.failovers;
    q->call.seed = prng_next(&n->state.consul->prng);
    if (r.region)
        q->call.datacenter = arena_copy(&q->owner->arena, r.region->name);
    buf_open(&body, &n->alloc);
    consul_encode_catalog_response(q, r.region ? r.region->catalog : local, &body, &a);
    q->call.query = NULL;
    consul_add_meta_headers(q, (uint64_t)kv_revision(n->machine.kv), &a);
    consul_respond(q->owner, &a);
    buf_close(&body);
}

/* ---- reading definitions ---- */

/* Responds with the JSON in `body`, and closes `body`. */
static void respond_with_json(struct consul_query *q, struct buf *body)
{
    struct http_answer a;
    enum err e = consul_reserve_response_memory(q, body->len);
    consul_build_json_response(buf_all(body), &a);
    consul_add_meta_headers(q, (uint64_t)kv_revision(q->owner->node->machine.kv), &a);
    if (e == ERR_OK)
        consul_respond(q->owner, &a);
    else
        consul_respond_error(q->owner, e);
    buf_close(body);
}

static void read_one(struct consul_query *q)
{
    struct node *n = q->owner->node;
    bool explains = q->call.op == CONSUL_QUERY_EXPLAIN;
    struct prepared_query found;
    struct buf b;
    if (!(explains ? prepared_query_resolve
                   : prepared_query_find_by_id)(n->machine.kv, q->call.name, &n->turn, &found)) {
        respond_with_text(q, 404, SPAN("Query not found"));
        return;
    }
    enum err e = authorize(q, CALL_READ, found.name);
    if (e == ERR_OK)
        e = rate_limit(q, found.name);
    if (e != ERR_OK) {
        consul_respond_error(q->owner, e);
        return;
    }
    buf_open(&b, &n->alloc);
    buf_text(&b, explains ? "{\"Query\":" : "[");
    consul_write_prepared_query_json(&found, &b);
    buf_text(&b, explains ? "}" : "]");
    respond_with_json(q, &b);
}

static void read_all(struct consul_query *q)
{
    struct node *n = q->owner->node;
    struct kv_range_result all;
    struct arena scratch;
    struct prepared_query one;
    struct buf b;
    prepared_query_list(n->machine.kv, &n->turn, &all);
    consul_keep_only_readable_keys(q, &all, PREPARED_QUERIES_MAX);
    arena_open(&scratch, &n->alloc);
    buf_open(&b, &n->alloc);
    buf_u8(&b, '[');
    for (size_t i = 0; i < all.n; i++) {
        arena_reset(&scratch);
        if (!prepared_query_decode(all.items[i], &scratch, &one))
            continue;
        buf_text(&b, b.len > 1 ? "," : "");
        consul_write_prepared_query_json(&one, &b);
    }
    buf_u8(&b, ']');
    arena_close(&scratch);
    respond_with_json(q, &b);
}

/* True if this is a blocking request that must wait, because no prepared query has changed since
 * the client's index. */
static bool must_wait(struct consul_query *q)
{
    struct node *n = q->owner->node;
    struct kv_range_result all;
    if (!q->call.blocks || q->request.timed_out || q->call.op == CONSUL_QUERY_EXPLAIN ||
        q->call.index > (uint64_t)kv_revision(n->machine.kv))
        return false;
    prepared_query_list(n->machine.kv, &n->turn, &all);
    for (size_t i = 0; i < all.n; i++)
        if (all.items[i]->mod_revision > (int64_t)q->call.index)
            return false;
    return !consul_key_may_have_been_deleted_since(n, CONSUL_OF_TREE, SPAN(PREPARED_KEYS),
                                                   (int64_t)q->call.index);
}

/* ---- writing definitions ---- */

static void on_written(struct consul_query *q, const struct reply *reply)
{
    struct http_answer a;
    (void)reply;
    if (q->call.op == CONSUL_QUERIES)
        consul_build_json_response(
            ARENA_JOIN(&q->owner->arena, SPAN("{\"ID\":\""), q->call.id, SPAN("\"}")), &a);
    else
        consul_build_empty_response(&a);
    consul_respond(q->owner, &a);
}

/* Replaces the stored query `old` by the definition in the request. `old` is NULL for a new query,
 * and an empty definition deletes the query. */
static void commit(struct consul_query *q, const struct prepared_query *old)
{
    struct node *n = q->owner->node;
    struct txn t = { .arena = &n->turn };
    struct span key = prepared_query_key(q->call.query_name, &n->turn);
    struct span old_key = old ? prepared_query_key(old->name, &n->turn) : SPAN_NONE;
    /* Fail if any prepared query has been written meanwhile, because the checks of the name, the ID
     * and the number of queries depended on all of them. */
    txn_require_no_put_in_prefix(&t, n->machine.kv, SPAN(PREPARED_KEYS));
    if (old)
        txn_require_mod_revision(&t, old_key, old->modified);
    if (old && (!q->call.definition.len || !span_equal(key, old_key)))
        txn_delete(&t, old_key, SPAN_NONE);
    if (q->call.definition.len) {
        struct span value = consul_encode_prepared_query_record(old ? old->id : q->call.id,
                                                                q->call.definition, &n->turn);
        t.ops[t.n_ops++] =
            (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .value = value } };
    }
    struct request r = txn_to_request(&t, false);
    consul_propose(q, &r, on_written);
}

/* Returns why the definition cannot be stored, or NULL. */
static const char *find_conflict(struct consul_query *q, const struct prepared_query *old)
{
    struct node *n = q->owner->node;
    const struct kv *kv = n->machine.kv;
    const struct kv_version *v = kv_get(kv, prepared_query_key(q->call.query_name, &n->turn), 0);
    struct prepared_query other;
    if (v && prepared_query_decode(v, &n->turn, &other) && (!old || !span_equal(other.id, old->id)))
        return arena_format(&n->turn, "name '%.*s' aliases an existing query name",
                            SPAN_ARG(q->call.query_name));
    if (old)
        return NULL;
    if (prepared_query_find_by_id(kv, q->call.id, &n->turn, &other))
        return "A prepared query with this ID exists";
    if (kv_count(kv, SPAN(PREPARED_KEYS), kv_prefix_end(SPAN(PREPARED_KEYS), &n->turn)) <
            PREPARED_QUERIES_MAX &&
        !consul_caller_reached_key_quota(q, SPAN(PREPARED_KEYS), PREPARED_QUERIES_MAX))
        return NULL;
    n->metrics.consul_queries_full++;
    return "There are too many prepared queries: delete some, or use a template";
}

static void write_definition(struct consul_query *q)
{
    struct node *n = q->owner->node;
    struct prepared_query found, *old = q->call.op == CONSUL_QUERY ? &found : NULL;
    if (old && !prepared_query_find_by_id(n->machine.kv, q->call.name, &n->turn, old)) {
        respond_with_text(q, 500,
                          arena_format_span(&n->turn,
                                            "Cannot modify non-existent prepared query: '%.*s'",
                                            SPAN_ARG(q->call.name)));
        return;
    }
    if (!old && !q->call.id.len)
        q->call.id = consul_generate_uuid(&q->owner->arena);
    enum err e = old ? authorize(q, CALL_DELETE, old->name) : ERR_OK;
    if (e == ERR_OK && q->call.definition.len)
        e = authorize(q, CALL_PUT, q->call.query_name);
    if (e == ERR_OK)
        e = rate_limit(q, old && !q->call.definition.len ? old->name : q->call.query_name);
    const char *conflict = e == ERR_OK && q->call.definition.len ? find_conflict(q, old) : NULL;
    if (e != ERR_OK)
        consul_respond_error(q->owner, e);
    else if (conflict)
        respond_with_text(q, 500, span_text(conflict));
    else
        commit(q, old);
}

void consul_handle_prepared_query_crud(struct consul_query *q)
{
    if (q->request.writes)
        write_definition(q);
    else if (must_wait(q))
        consul_suspend_blocking_query(q, CONSUL_OF_TREE, SPAN_NONE, SPAN(PREPARED_KEYS),
                                      consul_remaining_blocking_wait_ms(q));
    else if (q->call.op == CONSUL_QUERIES)
        read_all(q);
    else
        read_one(q);
}
