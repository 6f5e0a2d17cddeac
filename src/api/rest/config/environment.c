/* Environments: what is asked of them, and the answers. */
#include "api/rest/rest_int.h"
#include "api/rest/change/change.h"
#include "api/rest/config/item.h"
#include "core/env/own.h"
#include "core/keys/keys.h"

/* ---- requests ---- */

static enum err read_body(struct span body, struct arena *arena, struct rest_call *call,
                          const char **detail)
{
    struct jdoc *fields;
    enum err e = change_body(arena_copy(arena, body), arena, &fields, detail);
    if (e != ERR_OK)
        return e;
    call->fields = fields;
    *detail = "the body must be an object: {\"parent\": \"name of an environment\"}, or {}";
    if (fields->type != JDOC_OBJECT)
        return ERR_BAD_REQUEST;
    for (const struct jdoc *v = fields->items; v < fields->items + fields->n; v++) {
        const char *why = environment_update_field(v, &(struct environment_record){ 0 });
        if (why)
            e = member_fault(&call->faults, arena_text(arena, v->name), why, arena, detail);
    }
    return e;
}

enum err rest_parse_environments_request(const struct http_request *http, struct arena *arena,
                                         struct rest_call *c, const char **detail)
{
    struct query q;
    c->filterable = true;
    return rest_parse_query_and_require_json_body(http, arena, c, &q, detail);
}

enum err rest_parse_environment_request(const struct http_request *http, struct arena *arena,
                                        struct rest_call *c, const char **detail)
{
    struct query q;
    enum err e = rest_parse_query_and_require_json_body(http, arena, c, &q, detail);
    if (e == ERR_OK)
        e = rest_decode_path_param(c, arena, &c->key, detail);
    if (e != ERR_OK)
        return e;
    *detail = ENVIRONMENT_RULE;
    if (!environment_name_is_valid(c->key))
        return ERR_BAD_REQUEST;
    return c->writes ? read_body(http->body, arena, c, detail) : ERR_OK;
}

enum err rest_plan_environments(struct rest_call *c, const struct kv *kv, struct arena *arena,
                                const char **detail)
{
    (void)kv, (void)detail;
    c->request.type = REQUEST_RANGE;
    c->request.range = environment_key_range(arena);
    return ERR_OK;
}

enum err rest_plan_environment(struct rest_call *c, const struct kv *kv, struct arena *arena,
                               const char **detail)
{
    struct request *r = &c->request;
    if (!c->writes && !c->deletes) {
        r->type = REQUEST_RANGE;
        r->range = (struct kv_range){ .key = environment_record_key(arena, c->key) };
        return ERR_OK;
    }
    const struct kv_version *stored = kv_get(kv, environment_record_key(arena, c->key), 0);
    struct environment_record record =
        environment_parse_record(stored ? kv_value(stored) : SPAN("{}"), arena);
    if (c->writes)
        (void)environment_update_record(c->fields, &record);
    r->type = REQUEST_TXN;
    enum err e = c->writes ? environment_build_put_txn(c->world->links, kv, c->key, record, arena,
                                                       &r->txn, detail)
                           : environment_build_delete_txn(c->world, kv, c->key, c->consent.forced,
                                                          arena, &r->txn, detail);
    /* These errors describe other environments, so only an authorized caller gets them. */
    enum err denial = e == ERR_OK ? ERR_OK : config_authorize(c->world, r);
    return denial == ERR_OK ? e : http_refuse(detail, denial, NULL);
}

/* ---- answers ---- */

static void record_write(struct jsonw *w, const struct kv_version *v, struct arena *arena)
{
    struct environment_record record = environment_parse_record(kv_value(v), arena);
    struct span parent = record.parent;
    jsonw_object(w);
    jsonw_put_text(w, "name", span_from(kv_key(v), keys_prefix(KEYS_ENV).len));
    jsonw_name(w, "parent");
    if (parent.len)
        jsonw_text(w, parent);
    else
        jsonw_raw(w, SPAN("null"));
    jsonw_put_number(w, "version", kv_get_cumulative_version_number(v));
    jsonw_put_number(w, "revision", v->mod_revision);
    jsonw_put_bool_if_set(w, "spring_reads_default", record.spring_reads_default);
    jsonw_put_bool_if_set(w, "spring_old_precedence", record.spring_old_precedence);
    jsonw_object_end(w);
}

static void write_without_record(struct jsonw *w, struct span name)
{
    jsonw_object(w);
    jsonw_put_text(w, "name", name);
    jsonw_put_raw(w, "parent", SPAN("null"));
    jsonw_object_end(w);
}

/* Iterates over the environments that have keys below `root`. *from is the cursor. */
static bool next_environment(const struct kv *kv, struct span root, struct span *from,
                             struct arena *arena, struct span *name)
{
    struct kv_range range = {
        .key = *from, .range_end = kv_prefix_end(root, arena), .limit = 1, .page = true
    };
    struct kv_range_result found;
    if (kv_range(kv, &range, arena, &found) != ERR_OK || !found.n)
        return false;
    struct span rest = span_from(kv_key(found.items[0]), root.len);
    *name = span_cut(&rest, '/');
    *from = kv_prefix_end(ARENA_JOIN(arena, root, *name, SPAN("/")), arena);
    return true;
}

static bool has_keys(const struct kv *kv, enum keys_prefix_id kind, struct span name,
                     struct arena *arena)
{
    struct span found, from = ARENA_JOIN(arena, keys_prefix(kind), name, SPAN("/"));
    return next_environment(kv, keys_prefix(kind), &from, arena, &found) && span_equal(found, name);
}

enum { LOOKED_AT_MAX = 5000 };

/* Writes the environments that have no record but configs, or that have only flags. Returns false
 * if there are more than are looked at. */
static bool others_write(struct jsonw *w, const struct rest_call *call, const struct kv *kv,
                         enum keys_prefix_id kind, struct arena *arena)
{
    struct span name, from = keys_prefix(kind);
    for (int i = 0; next_environment(kv, keys_prefix(kind), &from, arena, &name);) {
        if (own_environment_exists(kv, name)) /* Its project lists it. */
            continue;
        if (i++ == LOOKED_AT_MAX)
            return false;
        struct span key = environment_record_key(arena, name);
        if (!environment_name_is_valid(name) || kv_get(kv, key, 0) ||
            (kind == KEYS_FLAG && has_keys(kv, KEYS_CONFIG, name, arena)) ||
            !rest_caller_may_read_listed_key(call, key))
            continue;
        write_without_record(w, name);
    }
    return true;
}

void rest_build_environments_response(const struct rest_call *call, const struct kv *kv,
                                      const struct reply *reply, struct arena *arena,
                                      struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_array(&w, "items");
    for (size_t i = 0; i < reply->range.n; i++)
        record_write(&w, reply->range.items[i], arena);
    bool all = others_write(&w, call, kv, KEYS_CONFIG, arena) &&
               others_write(&w, call, kv, KEYS_FLAG, arena);
    jsonw_array_end(&w);
    if (!all)
        jsonw_put_bool(&w, "more", true);
    rest_mark_list_if_acl_filtered(&w, call);
    jsonw_object_end(&w);
    http_answer_set_body(out, 200, "application/json", &b, arena);
}

/* ERR_CONFLICT: records have changed since the write was planned. */
static enum err find_outcome(const struct rest_call *call, const struct reply *reply)
{
    const struct kv_txn_result *t = &reply->txn;
    if (!call->writes && !call->deletes)
        return reply->range.n ? ERR_OK : ERR_NOT_FOUND;
    if (!t->succeeded)
        return ERR_CONFLICT;
    return call->writes || t->ops[0].del.deleted ? ERR_OK : ERR_NOT_FOUND;
}

void rest_build_environment_response(const struct rest_call *call, const struct kv *kv,
                                     const struct reply *reply, struct arena *arena,
                                     struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    enum err e = find_outcome(call, reply);
    bool implicit =
        e == ERR_NOT_FOUND && !call->deletes && !own_environment_exists(kv, call->key) &&
        (has_keys(kv, KEYS_CONFIG, call->key, arena) || has_keys(kv, KEYS_FLAG, call->key, arena));
    if (e != ERR_OK && !implicit) {
        const char *missing = call->deletes
                                  ? "there is no such environment, or it has no parent setting"
                                  : "there is no such environment";
        http_build_error(e, e == ERR_NOT_FOUND ? missing : NULL, arena, out);
        return;
    }
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    if (call->deletes) {
        jsonw_raw(&w, SPAN("{\"deleted\":true}"));
    } else if (implicit) {
        write_without_record(&w, call->key);
    } else if (call->writes) {
        record_write(&w, reply->txn.ops[1].range.items[0], arena);
    } else {
        record_write(&w, reply->range.items[0], arena);
    }
    http_answer_set_body(out, 200, "application/json", &b, arena);
}
