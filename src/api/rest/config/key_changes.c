/* POST /v1/keys: writes and deletes plain keys, whose names and values may be any bytes, as one
 * revision.
 *
 * Each change names the write that its caller has read, by its version and its time. The version
 * alone starts at 1 again when a key is recreated, and each region counts its own revisions. */
#include "api/rest/rest_int.h"
#include "api/rest/admin/region.h"
#include "api/rest/config/key.h"
#include "base/format.h"
#include "base/text.h"
#include "base/time.h"
#include "wire/jdoc/jdoc.h"

struct key_condition {
    int64_t version, updated_ms;
};

static bool read_base64(const struct jdoc *text, struct arena *arena, struct span *out)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    bool valid = jdoc_is(text, JDOC_STRING) && base64_decode(text->text, false, &b);
    *out = arena_take(arena, &b);
    return valid;
}

/* Returns what is wrong with the change's condition, or NULL. */
static const char *read_condition(const struct jdoc *change, struct key_condition *out)
{
    const struct jdoc *version = jdoc_get(change, "if_version");
    if (!version || !jdoc_to_uint(version, &out->version))
        return "if_version must be the key's version, or 0 if the key must not exist";
    if (!out->version)
        return jdoc_get(change, "if_updated_at") ? "if_updated_at needs an if_version above 0"
                                                 : NULL;
    return rfc3339_parse(jdoc_get_text(change, "if_updated_at"), &out->updated_ms)
               ? NULL
               : "if_updated_at must be the key's updated_at";
}

/* Returns what is wrong with the change's write, or NULL. */
static const char *read_write(const struct jdoc *change, struct arena *arena, struct kv_op *out)
{
    struct span key;
    if (!read_base64(jdoc_get(change, "key_base64"), arena, &key) || !key.len)
        return "key_base64 must be the key, in base64";
    const char *reserved = key_reserved_error(key);
    if (reserved)
        return reserved;
    const struct jdoc *value = jdoc_get(change, "value_base64"), *lease = jdoc_get(change, "lease");
    if (span_is(jdoc_get_text(change, "op"), "delete")) {
        *out = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = key } };
        return value || lease ? "a deletion has no value_base64 and no lease" : NULL;
    }
    *out = (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key } };
    if (jdoc_get(change, "op") && !span_is(jdoc_get_text(change, "op"), "set"))
        return "op must be set or delete";
    if (lease && !key_parse_lease(jdoc_get_text(change, "lease"), &out->put.lease))
        return "lease must be the ID of a lease";
    return read_base64(value, arena, &out->put.value) ? NULL
                                                      : "value_base64 must be the value, in base64";
}

static bool has_only_known_fields(const struct jdoc *change)
{
    static const char *const fields[] = { "op",    "key_base64", "value_base64",
                                          "lease", "if_version", "if_updated_at" };
    uint32_t known = 0;
    for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++)
        known += jdoc_get(change, fields[i]) != NULL;
    return jdoc_is(change, JDOC_OBJECT) && known == change->n;
}

enum err key_parse_changes(const struct http_request *http, struct arena *arena,
                           struct rest_call *c, const char **detail)
{
    struct jdoc *body;
    struct jdoc_fault fault;
    c->writes = true;
    if (http->query.len || c->consent.now)
        return http_refuse(
            detail, ERR_BAD_REQUEST,
            "this request takes only consistency and confirm_deletions in its query");
    if (!http_body_is_json(http))
        return ERR_MEDIA_TYPE;
    enum err e = jdoc_read(http->body, arena, &body, &fault);
    if (e != ERR_OK)
        return http_refuse(detail, e, fault.why);
    const struct jdoc *list = jdoc_get_typed(body, "changes", JDOC_ARRAY);
    if (!list || body->n != 1 || !list->n || list->n > KV_OPS_MAX)
        return http_refuse(
            detail, ERR_BAD_REQUEST,
            arena_format(arena, "the body must have only changes, a list of 1 to %d", KV_OPS_MAX));
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, list->n);
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, list->n);
    struct key_condition *conditions = ARENA_ARRAY(arena, struct key_condition, list->n);
    for (uint32_t i = 0; i < list->n; i++) {
        const struct jdoc *change = &list->items[i];
        const char *why = has_only_known_fields(change)
                              ? read_write(change, arena, &ops[i])
                              : "a change has only op, key_base64, value_base64, lease, if_version "
                                "and if_updated_at";
        why = why ? why : read_condition(change, &conditions[i]);
        if (why)
            return http_refuse(detail, ERR_BAD_REQUEST,
                               arena_format(arena, "/changes/%u: %s", i, why));
        compares[i] =
            (struct kv_compare){ .key = ops[i].type == KV_OP_PUT ? ops[i].put.key : ops[i].del.key,
                                 .target = KV_IF_MOD };
    }
    c->key_conditions = conditions;
    c->request.type = REQUEST_TXN;
    c->request.txn = (struct kv_txn){
        .compares = compares, .n_compares = list->n, .success = ops, .n_success = list->n
    };
    return ERR_OK;
}

/* A transaction cannot compare a time. So each condition is checked here, and becomes a compare on
 * the key's revision. If the condition fails, no key has that revision. */
enum err rest_plan_keys(struct rest_call *c, const struct kv *kv, struct arena *arena,
                        const char **detail)
{
    struct kv_txn *t = &c->request.txn;
    (void)detail;
    if (!c->writes)
        return ERR_OK;
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, t->n_compares);
    memcpy(compares, t->compares, t->n_compares * sizeof(*compares));
    for (size_t i = 0; i < t->n_success; i++) {
        struct key_condition seen = c->key_conditions[i];
        const struct kv_version *v = kv_get(kv, compares[i].key, 0);
        bool same =
            v && rest_key_version(c, v) == seen.version && kv_updated_ms(v) == seen.updated_ms;
        compares[i].number = !seen.version ? 0 : same ? v->mod_revision : INT64_MAX;
    }
    t->compares = compares;
    return ERR_OK;
}

void key_build_changes_response(const struct reply *reply, struct arena *arena,
                                struct http_answer *out)
{
    if (!reply->txn.succeeded) {
        http_build_error(ERR_PRECONDITION,
                         "a key has changed since it was read, so nothing was written", arena, out);
        return;
    }
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_number(w, "revision", reply->revision);
    http_finish_json_response(w, 200, arena, out);
}
