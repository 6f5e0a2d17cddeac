/* Parses the requests and writes the responses of Consul's kv and txn endpoints. */
#include <stdio.h>
#include "api/consul/decode.h"
#include "wire/json/json.h"

/* ---- requests for one key ---- */

static bool too_large(struct consul_request_parser *r, size_t bytes)
{
    return consul_reject_request(r, 413, "Request body(%zu bytes) too large, max size: %d bytes.",
                                 bytes, CONSUL_VALUE_MAX);
}

static bool read_number(struct consul_request_parser *r, struct span text, uint64_t *out)
{
    return consul_parse_uint(text, out) ||
           consul_reject_request(r, 500, "strconv.ParseUint: parsing \"%.*s\": invalid syntax",
                                 SPAN_ARG(text));
}

static bool read_put(struct consul_request_parser *r, struct consul_kv_op *op)
{
    op->value = r->http->body;
    if (op->value.len > CONSUL_VALUE_MAX)
        return too_large(r, op->value.len);
    if (r->has_flags && !read_number(r, r->flags, &op->flags))
        return false;
    if (r->has_cas + r->has_acquire + r->has_release > 1)
        return consul_reject_request(r, 400, "Conflicting flags: %.*s", SPAN_ARG(r->http->query));
    if (r->has_cas) {
        op->verb = COORDINATE_CAS;
        return read_number(r, r->cas, &op->index);
    }
    if (r->has_acquire || r->has_release) {
        op->verb = r->has_acquire ? COORDINATE_LOCK : COORDINATE_UNLOCK;
        op->session =
            consul_lowercase_session_id(r->has_acquire ? r->acquire : r->release, r->arena);
        return consul_is_uuid(op->session) ||
               consul_reject_request(
                   r, 500, "failed session lookup: index error: UUID must be 36 characters");
    }
    op->verb = COORDINATE_SET;
    return true;
}

static bool read_delete(struct consul_request_parser *r, struct consul_kv_op *op)
{
    if (r->call->recurse && r->has_cas)
        return consul_reject_request(r, 400, "Conflicting flags: %.*s", SPAN_ARG(r->http->query));
    op->verb = r->call->recurse ? COORDINATE_DELETE_TREE
               : r->has_cas     ? COORDINATE_DELETE_CAS
                                : COORDINATE_DELETE;
    return !r->has_cas || read_number(r, r->cas, &op->index);
}

bool consul_parse_kv(struct consul_request_parser *r)
{
    struct consul_call *c = r->call;
    bool get = span_is(r->http->method, "GET"), put = span_is(r->http->method, "PUT");
    if (!c->name.len && (put || (!c->recurse && !c->keys)))
        return consul_reject_request(r, 400, "Missing key name");
    if (get)
        return true;
    struct consul_kv_op *op = ARENA_NEW(r->arena, struct consul_kv_op);
    op->key = c->name;
    c->ops = op;
    c->n_ops = 1;
    return put ? read_put(r, op) : read_delete(r, op);
}

/* ---- transactions ---- */

struct given_op {
    struct span verb, key, value, session;
    uint64_t flags, index;
    const struct jdoc *kv;
};

static const struct member kv_members[] = {
    { "Verb", SHAPE_TEXT, offsetof(struct given_op, verb), NULL },
    { "Key", SHAPE_TEXT, offsetof(struct given_op, key), NULL },
    { "Value", SHAPE_TEXT, offsetof(struct given_op, value), NULL },
    { "Flags", SHAPE_UINT64, offsetof(struct given_op, flags), NULL },
    { "Index", SHAPE_UINT64, offsetof(struct given_op, index), NULL },
    { "Session", SHAPE_TEXT, offsetof(struct given_op, session), NULL },
    { "Namespace", SHAPE_EMPTY, 0, NULL },
    { "Partition", SHAPE_EMPTY, 0, NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

static bool read_kv_op(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    ((struct given_op *)into)->kv = v;
    return consul_decode_object(r, v, "KV", kv_members, into);
}

static const struct member op_members[] = {
    { "KV", SHAPE_CUSTOM, 0, read_kv_op }, { "Node", SHAPE_EMPTY, 0, NULL },
    { "Service", SHAPE_EMPTY, 0, NULL },   { "Check", SHAPE_EMPTY, 0, NULL },
    { "Session", SHAPE_EMPTY, 0, NULL },   { NULL, SHAPE_EMPTY, 0, NULL },
};

static bool decode_value(struct consul_request_parser *r, struct span text, struct span *out)
{
    struct buf b;
    buf_open(&b, r->arena->alloc);
    bool good = base64_decode(text, false, &b);
    *out = arena_take(r->arena, &b);
    if (!good)
        return consul_reject_request(r, 400, "Failed to parse body: illegal base64 data");
    return out->len <= CONSUL_VALUE_MAX || too_large(r, out->len);
}

static bool read_op(struct consul_request_parser *r, const struct jdoc *v, size_t place,
                    struct consul_kv_op *out)
{
    struct given_op g = { .kv = NULL };
    if (!consul_decode_object(r, v, "operation", op_members, &g))
        return false;
    if (!g.kv)
        return consul_reject_request(
            r, 400, "Operation %zu is not a KV operation; only KV operations are supported", place);
    *out = (struct consul_kv_op){ .verb = consul_kv_parse_txn_verb(g.verb),
                                  .key = g.key,
                                  .session = consul_lowercase_session_id(g.session, r->arena),
                                  .flags = g.flags,
                                  .index = g.index };
    if (out->verb == COORDINATE_VERBS) {
        consul_reject_request(
            r, 409,
            "{\"Results\":null,\"Errors\":[{\"OpIndex\":%zu,\"What\":\"unknown KV verb\"}]}",
            place);
        r->refusal->headers[0].value = SPAN("application/json");
        return false;
    }
    return decode_value(r, g.value, &out->value);
}

bool consul_parse_txn(struct consul_request_parser *r)
{
    const struct jdoc *doc = NULL;
    if (!consul_parse_json_body(r, &doc))
        return false;
    if (doc->type != JDOC_ARRAY)
        return consul_reject_wrong_json_type(r, doc, "operations", "api.TxnOps");
    if (doc->n > COORDINATE_OPS_MAX)
        return consul_reject_request(r, 413, "Transaction contains too many operations (%u > %d)",
                                     doc->n, COORDINATE_OPS_MAX);
    struct consul_kv_op *ops = ARENA_ARRAY(r->arena, struct consul_kv_op, doc->n + 1);
    for (uint32_t i = 0; i < doc->n; i++)
        if (!read_op(r, &doc->items[i], i, &ops[i]))
            return false;
    r->call->ops = ops;
    r->call->n_ops = doc->n;
    return true;
}

/* ---- responses ---- */

void consul_build_json_response(struct span body, struct http_answer *out)
{
    consul_build_text_response(200, body, out);
    out->headers[0].value = SPAN("application/json");
}

static void write_uint64(struct jsonw *w, const char *name, uint64_t value)
{
    char text[24];
    int n = snprintf(text, sizeof(text), "%llu", (unsigned long long)value);
    jsonw_put_raw(w, name, span_of(text, (size_t)n));
}

static void write_entry(struct jsonw *w, const struct consul_kv_entry *e, bool with_value,
                        int64_t revision)
{
    jsonw_object(w);
    write_uint64(w, "LockIndex", e->lock_index);
    jsonw_put_text(w, "Key", e->key);
    write_uint64(w, "Flags", e->flags);
    jsonw_put_raw(w, "Value", with_value && e->value.len ? SPAN("\"") : SPAN("null"));
    if (with_value && e->value.len) {
        base64_encode(e->value, false, w->out);
        buf_u8(w->out, '"');
    }
    jsonw_put_text_if_set(w, "Session", e->session);
    jsonw_put_number(w, "CreateIndex", e->created ? e->created : revision);
    jsonw_put_number(w, "ModifyIndex", e->modified ? e->modified : revision);
    jsonw_object_end(w);
}

/* Writes the key names for GET /v1/kv?keys. With ?separator=/ and the prefix "a/", the keys "a/b/c"
 * and "a/b/d" are listed once, as "a/b/". */
static void write_names(struct jsonw *w, const struct consul_call *c,
                        const struct consul_kv_entry *entries, size_t n)
{
    struct span last = SPAN_NONE;
    for (size_t i = 0; i < n; i++) {
        struct span key = entries[i].key, rest = span_from(key, c->name.len);
        const uint8_t *at = c->separator.len && rest.len
                                ? memmem(rest.data, rest.len, c->separator.data, c->separator.len)
                                : NULL;
        if (at)
            key.len = (size_t)(at - key.data) + c->separator.len;
        if (!i || !span_equal(key, last))
            jsonw_text(w, key);
        last = key;
    }
}

void consul_build_kv_response(const struct consul_call *c, const struct consul_kv_entry *entries,
                              size_t n, struct arena *arena, struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    /* Answer 404 if nothing was found, except that ?keys with an empty prefix gets an empty
     * list. */
    if (!n && (!c->keys || c->name.len)) {
        *out = (struct http_answer){ .status = 404 };
        return;
    }
    if (c->raw && !c->recurse && !c->keys) {
        consul_build_text_response(200, entries[0].value, out);
        return;
    }
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_array(&w);
    if (c->keys)
        write_names(&w, c, entries, n);
    for (size_t i = 0; !c->keys && i < n; i++)
        write_entry(&w, &entries[i], true, 0);
    jsonw_array_end(&w);
    consul_build_json_response(arena_take(arena, &b), out);
}

static void write_results(struct jsonw *w, const struct consul_kv_plan *plan, int64_t revision)
{
    jsonw_put_array(w, "Results");
    for (size_t i = 0; i < plan->n_results; i++) {
        jsonw_object(w);
        jsonw_name(w, "KV");
        write_entry(w, &plan->results[i].entry, plan->results[i].with_value,
                    plan->results[i].absent ? 0 : revision);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void write_errors(struct jsonw *w, const struct consul_kv_plan *plan)
{
    jsonw_put_array(w, "Errors");
    for (size_t i = 0; i < plan->n_errors; i++) {
        jsonw_object(w);
        jsonw_put_number(w, "OpIndex", (int64_t)plan->errors[i].op);
        jsonw_put_string(w, "What", plan->errors[i].what);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

void consul_build_txn_response(const struct consul_kv_plan *plan, int64_t revision,
                               struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    if (plan->n_errors) {
        jsonw_put_raw(w, "Results", SPAN("null"));
        write_errors(w, plan);
    } else {
        write_results(w, plan, revision);
        jsonw_put_raw(w, "Errors", SPAN("null"));
    }
    http_finish_json_response(w, plan->n_errors ? 409 : 200, arena, out);
}
