/* Quotas: what prefixes of keys and users may use (core/limit), as JSON. */
#include "api/rest/change/change.h"
#include "api/rest/rest_int.h"
#include "base/check.h"

static const struct {
    const char *name;
    size_t offset;
} members[] = { { "max_keys", offsetof(struct limit_rule, keys_max) },
                { "max_bytes", offsetof(struct limit_rule, bytes_max) },
                { "rate", offsetof(struct limit_rule, rate) },
                { "burst", offsetof(struct limit_rule, burst) } };
enum { MEMBERS = sizeof(members) / sizeof(members[0]) };

/* Sets the limit that the field names; null means none. Returns an error, or NULL. */
static const char *read_member(const struct jdoc *field, struct limit_rule *out)
{
    for (size_t i = 0; i < MEMBERS; i++) {
        int64_t *limit = (int64_t *)(void *)((uint8_t *)out + members[i].offset);
        if (!span_is(field->name, members[i].name))
            continue;
        *limit = 0;
        return field->type == JDOC_NULL || jdoc_to_uint(field, limit)
                   ? NULL
                   : "must be a whole number, 0 or more";
    }
    return "unknown member; known are max_keys, max_bytes, rate and burst";
}

static enum err read_body(struct span body, struct arena *arena, struct rest_call *c,
                          const char **detail)
{
    struct jdoc *fields;
    enum err e = change_body(arena_copy(arena, body), arena, &fields, detail);
    if (e != ERR_OK)
        return e;
    if (fields->type != JDOC_OBJECT)
        return http_refuse(
            detail, ERR_BAD_REQUEST,
            "the body must be an object of whole numbers: max_keys, max_bytes, rate, "
            "burst");
    c->fields = fields;
    for (const struct jdoc *v = fields->items; v < fields->items + fields->n; v++) {
        const char *wrong = read_member(v, &c->request.limit);
        if (wrong)
            e = member_fault(&c->faults, arena_text(arena, v->name), wrong, arena, detail);
    }
    return e;
}

enum err rest_parse_quotas_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct query q;
    enum err e = rest_parse_query(http, arena, c, &q, detail);
    c->request.type = REQUEST_LIMIT_LIST;
    c->request.serializable = true; /* as this node sees it */
    return e;
}

static enum err read_quota(const struct http_request *http, struct arena *arena,
                           struct rest_call *c, enum limit_kind kind, const char **detail)
{
    struct limit_rule *r = &c->request.limit;
    struct query q;
    enum err e = rest_parse_query_and_require_json_body(http, arena, c, &q, detail);
    *r = (struct limit_rule){ .kind = (uint8_t)kind };
    if (e == ERR_OK)
        e = rest_decode_path_param(c, arena, &r->name, detail);
    if (e != ERR_OK)
        return e;
    *detail = "the name is longer than 1024 bytes";
    if (r->name.len > LIMIT_NAME_MAX)
        return ERR_BAD_REQUEST;
    c->request.type = c->writes ? REQUEST_LIMIT_SET : REQUEST_LIMIT_DELETE;
    if (c->deletes)
        return ERR_OK;
    if (kind == LIMIT_PREFIX && r->name.len && r->name.data[r->name.len - 1] == '*')
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "* is not a wildcard; write the prefix without it, as in app/");
    return read_body(http->body, arena, c, detail);
}

enum err rest_plan_quota(struct rest_call *c, const struct kv *kv, struct arena *arena,
                         const char **detail)
{
    (void)kv, (void)arena;
    struct limit_rule *r = &c->request.limit;
    if (!c->writes)
        return ERR_OK;
    const struct limit *stored = limit_find(c->world->machine->limit, r->kind, r->name);
    struct span name = r->name;
    if (stored)
        *r = stored->rule;
    r->name = name;
    for (uint32_t i = 0; i < c->fields->n; i++)
        (void)read_member(&c->fields->items[i], r);
    *detail = "a quota needs a limit: rate, or for a prefix also max_keys or max_bytes; burst "
              "requires rate";
    return limit_check(r);
}

enum err rest_parse_quota_prefix_request(const struct http_request *http, struct arena *arena,
                                         struct rest_call *c, const char **detail)
{
    return read_quota(http, arena, c, LIMIT_PREFIX, detail);
}

enum err rest_parse_quota_user_request(const struct http_request *http, struct arena *arena,
                                       struct rest_call *c, const char **detail)
{
    return read_quota(http, arena, c, LIMIT_USER, detail);
}

/* ---- answers ---- */

static void rule_write(struct jsonw *w, const struct limit_rule *r)
{
    jsonw_name(w, r->kind == LIMIT_USER ? "user" : "prefix");
    if (utf8_valid(r->name)) {
        jsonw_text(w, r->name);
    } else {
        struct buf b;
        buf_open(&b, w->out->alloc);
        base64_encode(r->name, false, &b);
        jsonw_object(w);
        jsonw_put_text(w, "base64", buf_all(&b));
        jsonw_object_end(w);
        buf_close(&b);
    }
    for (size_t i = r->kind == LIMIT_USER ? 2 : 0; i < MEMBERS; i++) {
        const uint8_t *at = (const uint8_t *)r + members[i].offset;
        jsonw_put_number(w, members[i].name, *(const int64_t *)(const void *)at);
    }
}

static void list_write(struct jsonw *w, const struct limit_table *limits)
{
    jsonw_put_array(w, "quotas");
    for (size_t i = 0; i < limit_count(limits); i++) {
        const struct limit *l = limit_at(limits, i);
        jsonw_object(w);
        rule_write(w, &l->rule);
        if (l->rule.kind == LIMIT_PREFIX) {
            jsonw_put_number(w, "keys", l->keys);
            jsonw_put_number(w, "bytes", l->bytes);
        }
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

void rest_build_quota_response(const struct rest_call *call, const struct kv *kv,
                               const struct reply *reply, struct arena *arena,
                               struct http_answer *out)
{
    (void)kv;
    struct jsonw *w = http_begin_json_response(arena);
    if (reply->type == REQUEST_LIMIT_LIST) {
        list_write(w, reply->limits);
    } else if (reply->type == REQUEST_LIMIT_SET) {
        rule_write(w, &call->request.limit);
    } else {
        CHECK(reply->type == REQUEST_LIMIT_DELETE);
        jsonw_put_bool(w, "deleted", true);
    }
    http_finish_json_response(w, 200, arena, out);
}
