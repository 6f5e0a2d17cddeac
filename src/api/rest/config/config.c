/* REST API for a single config: parsing the request, finding the config, and writing the
 * response. */
#include "api/rest/config/item.h"
#include "api/rest/change/change.h"
#include "base/check.h"
#include "base/hash.h"

/* ---- requests ---- */

static enum err read_put(const struct http_request *http, struct arena *arena, struct rest_call *c,
                         struct span key, const char **detail)
{
    struct kv_op put = { .type = KV_OP_PUT };
    if (!http_body_is_json(http))
        return ERR_MEDIA_TYPE;
    enum err e = rest_parse_preconditions(http, c, detail);
    if (e == ERR_OK)
        e = value_read(http->body, arena, &put.put.value, &put.put.type, c, detail);
    if (e != ERR_OK)
        return e;
    put.put.key = key;
    rest_build_conditional_txn(c, key, put, arena);
    return ERR_OK;
}

static enum err read_delete(const struct http_request *http, struct arena *arena,
                            struct rest_call *c, struct span key, const char **detail)
{
    struct kv_op del = { .type = KV_OP_DELETE, .del = { .key = key } };
    enum err e = rest_parse_preconditions(http, c, detail);
    struct jdoc_fault fault;
    struct jdoc *body;
    if (e == ERR_OK && http->body.len && jdoc_read(http->body, arena, &body, &fault) == ERR_OK)
        e = value_read_reason(body, &c->why, &c->faults, arena, detail);
    if (e == ERR_OK)
        rest_build_conditional_txn(c, key, del, arena);
    return e;
}

enum err rest_parse_config_key(struct rest_call *c, struct arena *arena, const char **detail)
{
    enum err e = rest_decode_path_param(c, arena, &c->key, detail);
    if (e != ERR_OK)
        return e;
    *detail = config_key_validation_error(c->key);
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}

enum err rest_parse_config_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct query q;
    enum err e = rest_parse_query(http, arena, c, &q, detail);
    if (e == ERR_OK)
        e = rest_parse_config_key(c, arena, detail);
    if (e != ERR_OK)
        return e;
    if (c->writes || c->deletes) {
        struct span key = config_build_store_key(arena, c->environment, c->key);
        return c->writes ? read_put(http, arena, c, key, detail)
                         : read_delete(http, arena, c, key, detail);
    }
    c->revision = q.revision;
    c->has_tag = http_header_find(http, "if-none-match", &c->tag);
    return rest_parse_client_labels(http, arena, c, detail);
}

/* ---- lookup with inheritance ---- */

size_t rest_load_environment_chain(struct rest_call *c, const struct kv *kv, struct arena *arena)
{
    c->chain[0] = c->environment;
    return c->own ? 1 : environment_load_ancestry(kv, c->environment, c->revision, arena, c->chain);
}

/* Returns why the write is refused, or NULL. */
static const char *keep_type(struct rest_call *c, const struct kv *kv, struct arena *arena)
{
    struct kv_txn *t = &c->request.txn;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, t->n_success);
    memcpy(ops, t->success, t->n_success * sizeof(*ops));
    struct change x = { .key = ops->put.key, .value = ops->put.value, .type = ops->put.type };
    const char *refusal = config_keep_type(c->world, kv, &x, arena);
    if (refusal && !c->consent.forced)
        return refusal;
    ops->put.value = x.value;
    ops->put.type = x.type;
    t->success = ops;
    return NULL;
}

/* Plans the read of a config from the first environment in the inheritance chain that has it. If
 * none has it, the requested environment is read, so that the result is "not found". The read fails
 * with ERR_COMPACTED if an environment's history at the requested revision is compacted. */
enum err rest_plan_config(struct rest_call *c, const struct kv *kv, struct arena *arena,
                          const char **detail)
{
    if (c->untyped && (*detail = keep_type(c, kv, arena)) != NULL)
        return ERR_TYPE_CHANGE;
    if (c->writes || c->deletes)
        return ERR_OK;
    struct span own = config_build_store_key(arena, c->environment, c->key), key = own;
    const struct kv_version *v;
    enum err e = kv_get_from_retained_history(kv, own, c->revision, &v);
    const struct rollout_view *view = rest_get_active_rollouts_for_caller(c, kv, arena);
    v = rollout_select_key_version_for_client(view, own, v);
    size_t levels = e != ERR_OK || v ? 1 : rest_load_environment_chain(c, kv, arena);
    if (c->revision && !c->own && e == ERR_OK && !v &&
        !environment_ancestry_is_retained(kv, c->revision, arena, c->chain, levels))
        return ERR_COMPACTED;
    for (size_t i = 1; i < levels && e == ERR_OK && !v; i++) {
        key = config_build_store_key(arena, c->chain[i], c->key);
        e = kv_get_from_retained_history(kv, key, c->revision, &v);
        v = rollout_select_key_version_for_client(view, key, v);
    }
    c->request.type = REQUEST_RANGE;
    c->request.range = (struct kv_range){ .key = e == ERR_OK && !v ? own : key,
                                          .revision = c->revision,
                                          .kept = true };
    return ERR_OK;
}

/* ---- responses ---- */

static void item_answer(const struct rest_call *call, const struct kv *kv,
                        const struct rollout_view *view, const struct kv_version *v,
                        struct span environment, struct span tag, int status, struct arena *arena,
                        struct http_answer *out)
{
    struct config_items *x = config_items_alloc(call, 1, arena);
    config_item_load(kv, view, v, environment, &x->items[0]);
    x->items[0].warning = call->warning;
    config_items_build_http_response(call, x, status, arena, out);
    http_answer_add_header(out, "etag", tag);
}

/* Responds with a config whose references are resolved. The value then depends on other configs, so
 * the ETag is a hash of the response instead of a version. A response that contains a secret has no
 * ETag. */
static void resolved_answer(const struct rest_call *call, const struct kv *kv,
                            const struct rollout_view *view, const struct kv_version *v,
                            struct arena *arena, struct http_answer *out)
{
    struct resolve_context r = { .world = call->world,
                                 .kv = kv,
                                 .arena = arena,
                                 .revision = call->revision,
                                 .view = view,
                                 .secrets = true };
    struct buf b, tag;
    struct jsonw w;
    struct config_item item;
    config_item_load(kv, view, v, call->environment, &item);
    enum err e = resolve(&r, item.mark.key, call->environment, kv_value(v), v->type, &item.value);
    if (e != ERR_OK) {
        http_build_error(e, r.detail, arena, out);
        return;
    }
    item.secret = r.revealed;
    buf_open(&b, arena->alloc);
    buf_open(&tag, arena->alloc);
    jsonw_open(&w, &b);
    config_item_write_json(&w, &item);
    buf_format(&tag, "\"%016llx\"", (unsigned long long)hash_bytes(buf_all(&b), 0));
    struct span etag = arena_take(arena, &tag);
    if (call->has_tag && !r.revealed && span_equal(call->tag, etag)) {
        buf_close(&b);
        *out = (struct http_answer){ .status = 304 };
    } else {
        http_answer_set_body(out, 200, "application/json", &b, arena);
    }
    if (r.revealed)
        http_answer_add_header(out, "cache-control", SPAN("no-store"));
    else
        http_answer_add_header(out, "etag", etag);
}

static void read_answer(const struct rest_call *call, const struct kv *kv,
                        const struct kv_range_result *r, struct arena *arena,
                        struct http_answer *out)
{
    const struct rollout_view *view = rest_get_active_rollouts_for_caller(call, kv, arena);
    const struct kv_version *v = rollout_select_key_version_for_client(
        view, call->request.range.key, r->n ? r->items[0] : NULL);
    if (!v) {
        http_build_error(ERR_CONFIG_NOT_FOUND, NULL, arena, out);
        return;
    }
    struct span from, key;
    if (call->resolve) {
        resolved_answer(call, kv, view, v, arena, out);
        return;
    }
    struct rollout_version_info mark = rollout_get_served_version_info(view, v);
    config_split_key(mark.key, &from, &key);
    from = span_equal(from, call->environment) ? SPAN_NONE : from;
    struct span tag = served_tag(mark, from, arena);
    if (call->has_tag && (span_equal(call->tag, tag) || span_is(call->tag, "*"))) {
        *out = (struct http_answer){ .status = 304 };
        http_answer_add_header(out, "etag", tag);
        return;
    }
    item_answer(call, kv, view, v, call->environment, tag, 200, arena, out);
}

/* Responds to a write whose precondition failed, with the key's current version. */
static void refused_answer(const struct rest_call *call, const struct kv_range_result *now,
                           struct arena *arena, struct http_answer *out)
{
    int64_t version = now->n ? kv_get_cumulative_version_number(now->items[0]) : 0;
    bool conditional = call->has_version || call->must_exist || call->create_only;
    /* If the request has no precondition, the only write that can fail here is the deletion of a
     * missing config. */
    if (!conditional) {
        http_build_error(ERR_CONFIG_NOT_FOUND, NULL, arena, out);
        return;
    }
    http_build_error_with_resource_version(ERR_PRECONDITION, VERSION_NOW, version, arena, out);
    http_answer_add_header(out, "etag", version_tag(version, SPAN_NONE, arena));
}

static void written_answer(const struct rest_call *call, const struct kv *kv,
                           const struct reply *reply, struct arena *arena, struct http_answer *out)
{
    const struct kv_txn_result *t = &reply->txn;
    if (!t->succeeded) {
        refused_answer(call, &t->ops[0].range, arena, out);
        return;
    }
    if (call->writes) {
        CHECK(t->n_ops >= 2 && t->ops[1].range.n == 1);
        const struct kv_version *v = t->ops[1].range.items[0];
        item_answer(call, kv, NULL, v, SPAN_NONE,
                    version_tag(kv_get_cumulative_version_number(v), SPAN_NONE, arena),
                    kv_is_creation(v) ? 201 : 200, arena, out);
        return;
    }
    deletion_answer(call->key, reply->revision, arena, out);
}

void rest_build_config_response(const struct rest_call *call, const struct kv *kv,
                                const struct reply *reply, struct arena *arena,
                                struct http_answer *out)
{
    if (reply->type == REQUEST_TXN)
        written_answer(call, kv, reply, arena, out);
    else
        read_answer(call, kv, &reply->range, arena, out);
}

enum err rest_validate_author(const struct rest_call *c, struct span author)
{
    bool config = c->route == ROUTE_CONFIG && c->writes;
    return config && author.len > CONFIG_AUTHOR_MAX ? ERR_AUTHOR_LONG : ERR_OK;
}
