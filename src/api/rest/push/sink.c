/* REST API for sinks: /v1/sinks, and the change feed that sinks read at /v1/changes. */
#include "core/sink/sink.h"
#include "api/rest/rest_int.h"

/* ---- the change feed ---- */

struct query_parser {
    struct sink_query *query;
    struct span environments[FEED_ENVIRONMENTS_MAX];
    size_t n_environments;
    bool flags;
    const char **detail;
};

static bool *boolean_param(struct query_parser *r, struct span name)
{
    if (span_is(name, "flags"))
        return &r->flags;
    if (span_is(name, "created"))
        return &r->query->created;
    return span_is(name, "deletions") ? &r->query->deletions : NULL;
}

static enum err parse_query_param(void *context, struct span name, struct span value)
{
    struct query_parser *r = context;
    bool good = false, *boolean = boolean_param(r, name);
    *r->detail = "known parameters are after, at, from, environment, prefix, flags, created and "
                 "deletions";
    if (span_is(name, "after") || span_is(name, "at")) {
        *r->detail = "after and at must be the cursor of a page";
        r->query->snapshot = span_is(name, "at");
        good = feed_cursor_parse(value, &r->query->cursor);
    } else if (span_is(name, "from")) {
        r->query->from = value;
        good = true;
    } else if (span_is(name, "prefix")) {
        *r->detail = "the prefix is longer than 256 bytes";
        r->query->prefix = value;
        good = value.len <= CONFIG_KEY_MAX;
    } else if (boolean) {
        *r->detail = "flags, created and deletions must be true or false";
        *boolean = span_is(value, "true");
        good = *boolean || span_is(value, "false");
    } else if (span_is(name, "environment")) {
        *r->detail = ENVIRONMENT_RULE ", and at most 16 can be named";
        good = environment_name_is_valid(value) && r->n_environments < FEED_ENVIRONMENTS_MAX;
        if (good)
            r->environments[r->n_environments++] = value;
    }
    return good ? ERR_OK : ERR_BAD_REQUEST;
}

static struct kv_range count_range(struct span prefix, struct arena *arena)
{
    return (struct kv_range){ .key = prefix,
                              .range_end = kv_prefix_end(prefix, arena),
                              .count_only = true };
}

/* Parses a request for the change feed. Also builds a count-only read of each requested prefix, so
 * that the pipeline checks the caller's permissions and waits for a read index. */
enum err rest_parse_feed_request(const struct http_request *http, struct arena *arena,
                                 struct rest_call *c, const char **detail)
{
    struct sink_query *q = c->changes = ARENA_NEW(arena, struct sink_query);
    struct query_parser r = { .query = q, .flags = true, .detail = detail };
    q->snapshot = true;
    enum err e = http_query_each(http->query, arena, parse_query_param, &r);
    if (e != ERR_OK)
        return e;
    for (size_t i = 0; i == 0 || i < r.n_environments; i++)
        sink_query_add_environment(q, r.environments[i], r.flags, arena);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, q->n_scopes);
    for (size_t i = 0; i < q->n_scopes; i++)
        ops[i] = (struct kv_op){ .type = KV_OP_RANGE, .range = count_range(q->scopes[i], arena) };
    c->request.type = REQUEST_TXN;
    c->request.txn = (struct kv_txn){ .success = ops, .n_success = q->n_scopes };
    return ERR_OK;
}

void rest_build_feed_response(const struct rest_call *c, const struct kv *kv,
                              const struct reply *reply, struct arena *arena,
                              struct http_answer *out)
{
    struct buf b;
    (void)reply;
    buf_open(&b, arena->alloc);
    enum err e = sink_encode_change_feed_page(kv, c->changes, arena, &b);
    if (e == ERR_OK) {
        http_answer_set_body(out, 200, "application/octet-stream", &b, arena);
        return;
    }
    buf_close(&b);
    http_build_error(e, "the cursor was compacted, or the store was restored; read a snapshot",
                     arena, out);
}

/* ---- listing sinks ---- */

enum err rest_parse_sinks_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    c->request.type = REQUEST_RANGE;
    c->request.range = count_range(keys_prefix(KEYS_SINK), arena);
    *detail = "this route has no parameters";
    return http->query.len ? ERR_BAD_REQUEST : ERR_OK;
}

static void write_status(struct jsonw *w, const struct sink_status *s)
{
    static const char *const reported[] = { "type",     "target",  "revision",  "error",
                                            "changes",  "retries", "snapshots", "skipped",
                                            "repaired", "extra" };
    jsonw_object(w);
    jsonw_put_text(w, "name", s->name);
    jsonw_put_text(w, "state", s->state);
    jsonw_put_text(w, "runner", s->runner);
    for (size_t i = 0; i < sizeof(reported) / sizeof(*reported); i++) {
        const struct jdoc *v = jdoc_member(s->report, span_text(reported[i]));
        if (v) {
            jsonw_name(w, reported[i]);
            config_write_jdoc_as_json(w, v);
        }
    }
    jsonw_put_bool(w, "unchecked", s->unchecked);
    jsonw_put_number(w, "lag_revisions", s->lag_revisions);
    jsonw_put_number(w, "lag_ms", s->lag_ms);
    jsonw_put_bool(w, "needs_snapshot", s->lost);
    jsonw_put_time(w, "reported_at", s->reported_ms);
    jsonw_object_end(w);
}

void rest_build_sinks_response(const struct rest_call *c, const struct kv *kv,
                               const struct reply *reply, struct arena *arena,
                               struct http_answer *out)
{
    struct sink_status all[SINKS_MAX];
    size_t n = sink_list_statuses(kv, c->now_ms, arena, all);
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_number(w, "revision", reply->revision);
    jsonw_put_array(w, "items");
    for (size_t i = 0; i < n; i++)
        write_status(w, &all[i]);
    jsonw_array_end(w);
    http_finish_json_response(w, 200, arena, out);
}

/* ---- deleting a sink ---- */

enum err rest_parse_sink_request(const struct http_request *http, struct arena *arena,
                                 struct rest_call *c, const char **detail)
{
    if (http->query.len)
        return http_refuse(detail, ERR_BAD_REQUEST, "this route has no parameters");
    if (!feed_sink_name_is_valid(c->part))
        return http_refuse(detail, ERR_BAD_REQUEST, FEED_NAME_RULE);
    struct kv_compare *idle = ARENA_NEW(arena, struct kv_compare);
    struct kv_op *op = ARENA_NEW(arena, struct kv_op);
    c->key = arena_copy(arena, c->part);
    *idle = (struct kv_compare){ .key = sink_build_store_key(c->key, FEED_RUNNER, arena),
                                 .target = KV_IF_MOD };
    *op = (struct kv_op){ .type = KV_OP_DELETE,
                          .del.key = sink_build_store_key(c->key, FEED_STATUS, arena) };
    c->request.type = REQUEST_TXN;
    c->request.txn =
        (struct kv_txn){ .compares = idle, .n_compares = 1, .success = op, .n_success = 1 };
    return ERR_OK;
}

void rest_build_sink_response(const struct rest_call *c, const struct kv *kv,
                              const struct reply *reply, struct arena *arena,
                              struct http_answer *out)
{
    (void)kv;
    if (!reply->txn.succeeded)
        http_build_error(ERR_CONFLICT, "the sink is running; stop it, or remove its file", arena,
                         out);
    else if (!reply->txn.ops[0].del.deleted)
        http_build_error(ERR_NOT_FOUND, "there is no such sink", arena, out);
    else
        deletion_answer(c->key, reply->revision, arena, out);
}
