/* Schemas and guards: what is asked of them, and the answers. */
#include "api/rest/config/item.h"
#include "api/rest/rest_int.h"
#include "base/check.h"

struct rule_kind {
    enum keys_prefix_id keys;
    const char *member; /* in answers */
    enum err missing;
    bool brief; /* lists have them whole */
};

static const struct rule_kind kinds[] = {
    { KEYS_SCHEMA, "schema", ERR_SCHEMA_NOT_FOUND, false },
    { KEYS_GUARD, "guard", ERR_GUARD_NOT_FOUND, true },
};

static const struct rule_kind *kind_of(const struct rest_call *call)
{
    return &kinds[call->route == ROUTE_GUARDS || call->route == ROUTE_GUARD];
}

/* ---- requests ---- */

static enum err read_name(struct rest_call *c, struct arena *arena, const char **detail)
{
    enum err e = rest_decode_path_param(c, arena, &c->key, detail);
    if (e != ERR_OK)
        return e;
    *detail = "the name is longer than 256 bytes, or has a control character";
    bool good = c->key.len <= CONFIG_KEY_MAX;
    for (size_t i = 0; i < c->key.len; i++)
        good = good && c->key.data[i] >= 0x20 && c->key.data[i] != 0x7f;
    return good ? ERR_OK : ERR_BAD_REQUEST;
}

static enum err read_write(const struct http_request *http, struct rest_call *c, struct span key,
                           struct arena *arena, const char **detail)
{
    struct kv_op op = { .type = KV_OP_DELETE, .del = { .key = key } };
    enum err e = rest_parse_preconditions(http, c, detail);
    if (c->writes) {
        op = (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .type = KV_JSON } };
        op.put.value = arena_copy(arena, http->body);
    }
    struct jdoc *fields;
    struct jdoc_fault fault;
    /* Validation explains what is wrong with any other body. */
    if (c->writes && c->route == ROUTE_GUARD &&
        jdoc_read(op.put.value, arena, &fields, &fault) == ERR_OK && fields->type == JDOC_OBJECT)
        c->fields = fields;
    if (e == ERR_OK)
        rest_build_conditional_txn(c, key, op, arena);
    return e;
}

enum err rest_parse_rules_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    const struct rule_kind *kind = kind_of(c);
    struct query q;
    enum err e = rest_parse_query_and_require_json_body(http, arena, c, &q, detail);
    c->filterable = true;
    c->request.type = REQUEST_RANGE;
    c->request.range = (struct kv_range){ .key = keys_prefix(kind->keys),
                                          .limit = RULES_MAX,
                                          .keys_only = !kind->brief };
    c->request.range.range_end = kv_prefix_end(c->request.range.key, arena);
    return e;
}

enum err rest_parse_rule_request(const struct http_request *http, struct arena *arena,
                                 struct rest_call *c, const char **detail)
{
    struct query q;
    enum err e = rest_parse_query_and_require_json_body(http, arena, c, &q, detail);
    if (e == ERR_OK)
        e = read_name(c, arena, detail);
    if (e != ERR_OK)
        return e;
    struct span key = config_build_schema_or_guard_key(kind_of(c)->keys, c->key, arena);
    if (c->writes || c->deletes)
        return read_write(http, c, key, arena, detail);
    c->request.type = REQUEST_RANGE;
    c->request.range = (struct kv_range){ .key = key };
    if (span_is(http->method, "POST")) { /* whoever may read such a schema may try one */
        c->request.serializable = true;
        return trial_read(http->body, arena, c, detail);
    }
    c->has_tag = http_header_find(http, "if-none-match", &c->tag);
    return ERR_OK;
}

/* Returns `fields` without those that are null, followed by the stored fields that it omits. */
static struct span merge(const struct jdoc *fields, const struct kv_version *stored,
                         struct arena *arena)
{
    struct jdoc *old;
    struct jdoc_fault fault;
    struct buf b;
    struct jsonw w = { .out = &b };
    bool keeps = stored && jdoc_read(kv_value(stored), arena, &old, &fault) == ERR_OK &&
                 old->type == JDOC_OBJECT;
    buf_open(&b, arena->alloc);
    jsonw_object(&w);
    for (uint32_t i = 0; i < fields->n + (keeps ? old->n : 0); i++) {
        const struct jdoc *v = i < fields->n ? &fields->items[i] : &old->items[i - fields->n];
        if (v->type == JDOC_NULL || (i >= fields->n && jdoc_member(fields, v->name)))
            continue;
        jsonw_key(&w, v->name);
        config_write_jdoc_as_json(&w, v);
    }
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

/* The first compare makes the write start again if another has changed the guard meanwhile. */
enum err rest_plan_guard(struct rest_call *c, const struct kv *kv, struct arena *arena,
                         const char **detail)
{
    (void)detail;
    if (!c->fields)
        return ERR_OK;
    struct kv_txn *t = &c->request.txn;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, t->n_success);
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, t->n_compares + 1);
    const struct kv_version *stored = kv_get(kv, t->success->put.key, 0);
    size_t planned = t->n_compares && t->compares->target == KV_IF_MOD;
    memcpy(ops, t->success, t->n_success * sizeof(*ops));
    ops->put.value = merge(c->fields, stored, arena);
    compares[0] = (struct kv_compare){ .key = ops->put.key,
                                       .target = KV_IF_MOD,
                                       .result = KV_IF_EQUAL,
                                       .number = stored ? stored->mod_revision : 0 };
    memcpy(compares + 1, t->compares + planned, (t->n_compares - planned) * sizeof(*compares));
    t->success = ops;
    t->compares = compares;
    t->n_compares += !planned;
    return ERR_OK;
}

/* ---- answers ---- */

static struct span key_of(const struct rule_kind *kind, const struct kv_version *v)
{
    return span_from(kv_key(v), keys_prefix(kind->keys).len);
}

static void item(struct jsonw *w, const struct rule_kind *kind, const struct kv *kv,
                 const struct kv_version *v, bool whole)
{
    struct span by = kv_author(kv, v);
    struct arena arena;
    struct jdoc *any;
    struct jdoc_fault fault;
    jsonw_object(w);
    jsonw_put_text(w, "key", key_of(kind, v));
    if (whole) { /* another door may have put anything there */
        arena_open(&arena, w->out->alloc);
        bool good = jdoc_read(kv_value(v), &arena, &any, &fault) == ERR_OK;
        arena_close(&arena);
        jsonw_put_raw(w, kind->member, good ? kv_value(v) : SPAN("null"));
    }
    jsonw_put_number(w, "version", kv_get_cumulative_version_number(v));
    jsonw_put_number(w, "revision", v->mod_revision);
    jsonw_put_time(w, "updated_at", kv_updated_ms(v));
    jsonw_put_text(w, "updated_by", by.len ? by : SPAN("anonymous"));
}

void rest_build_rules_response(const struct rest_call *call, const struct kv *kv,
                               const struct reply *reply, struct arena *arena,
                               struct http_answer *out)
{
    const struct rule_kind *kind = kind_of(call);
    struct jsonw *w = http_begin_json_response(arena);
    struct rest_page_window *window = rest_page_key_range_open(call, arena);
    for (size_t i = 0; window && i < reply->range.n; i++)
        rest_page_key_range_add_key(window, key_of(kind, reply->range.items[i]));
    jsonw_put_array(w, "items");
    for (size_t i = 0; i < reply->range.n; i++) {
        if (!rest_key_is_within_current_page(window, key_of(kind, reply->range.items[i])))
            continue;
        item(w, kind, kv, reply->range.items[i], kind->brief);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_put_number(w, "revision", reply->revision);
    rest_mark_list_if_acl_filtered(w, call);
    http_finish_json_response(w, 200, arena, out);
}

static void one_answer(const struct rest_call *call, const struct kv *kv,
                       const struct kv_version *v, int status, struct arena *arena,
                       struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    struct span tag = version_tag(kv_get_cumulative_version_number(v), SPAN_NONE, arena);
    if (call->has_tag && (span_equal(call->tag, tag) || span_is(call->tag, "*"))) {
        *out = (struct http_answer){ .status = 304 };
        http_answer_add_header(out, "etag", tag);
        return;
    }
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    item(&w, kind_of(call), kv, v, true);
    if (call->route == ROUTE_SCHEMA && call->writes)
        schema_report_write(call, kv, kv_value(v), arena, &w);
    jsonw_object_end(&w);
    http_answer_set_body(out, status, "application/json", &b, arena);
    http_answer_add_header(out, "etag", tag);
}

static void written_answer(const struct rest_call *call, const struct kv *kv,
                           const struct reply *reply, struct arena *arena, struct http_answer *out)
{
    const struct kv_txn_result *t = &reply->txn;
    if (!t->succeeded) {
        const struct kv_range_result *now = &t->ops[0].range;
        int64_t version = now->n ? kv_get_cumulative_version_number(now->items[0]) : 0;
        bool asked = call->has_version || call->must_exist || call->create_only;
        if (asked)
            http_build_error_with_resource_version(ERR_PRECONDITION, VERSION_NOW, version, arena,
                                                   out);
        else
            http_build_error(kind_of(call)->missing, NULL, arena, out);
    } else if (call->deletes) {
        deletion_answer(call->key, reply->revision, arena, out);
    } else {
        CHECK(t->n_ops == 2 && t->ops[1].range.n == 1);
        const struct kv_version *v = t->ops[1].range.items[0];
        one_answer(call, kv, v, kv_is_creation(v) ? 201 : 200, arena, out);
    }
}

void rest_build_rule_response(const struct rest_call *call, const struct kv *kv,
                              const struct reply *reply, struct arena *arena,
                              struct http_answer *out)
{
    if (reply->type == REQUEST_TXN)
        written_answer(call, kv, reply, arena, out);
    else if (call->trial)
        trial_answer(call, arena, out);
    else if (!reply->range.n)
        http_build_error(kind_of(call)->missing, NULL, arena, out);
    else
        one_answer(call, kv, reply->range.items[0], 200, arena, out);
}
