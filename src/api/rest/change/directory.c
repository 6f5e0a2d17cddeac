/* Lists, checks, records and forgets directories. */
#include "api/rest/change/directory.h"
#include "api/rest/change/change.h"
#include "base/text.h"
#include "core/config/change/directory.h"

static bool is_name(struct span s)
{
    for (size_t i = 0; i < s.len; i++)
        if (s.data[i] < 0x20 || s.data[i] == 0x7f)
            return false;
    return s.len && s.len <= DIRECTORY_NAME_MAX && utf8_valid(s);
}

static bool is_object(struct span s)
{
    struct span rest = s, kind = span_cut(&rest, '/');
    return is_name(s) && kind.len < s.len &&
           (span_is(kind, "config") || span_is(kind, "flag") || span_is(kind, "flagset") ||
            span_is(kind, "schema"));
}

#define OBJECT_RULE                                                                                \
    "config/ENVIRONMENT/KEY, flag/ENVIRONMENT/NAME, flagset/ENVIRONMENT or schema/NAME"

static enum err take_parameter(void *context, struct span name, struct span value)
{
    struct rest_call *c = context;
    if (c->writes && span_is(name, "force"))
        return query_parse_bool(value, &c->directory->forced);
    c->key = value;
    return c->route == ROUTE_DIRECTORIES && span_is(name, "object") && is_object(value)
               ? ERR_OK
               : ERR_BAD_REQUEST;
}

enum err rest_parse_directories_request(const struct http_request *http, struct arena *arena,
                                        struct rest_call *c, const char **detail)
{
    c->directory = ARENA_NEW(arena, struct directory_request);
    *detail = "a PUT takes force, and the list takes object, which is " OBJECT_RULE;
    enum err e = http_query_each(http->query, arena, take_parameter, c);
    c->directory->object = c->key.len ? ARENA_JOIN(arena, KEYS_RESERVED, c->key) : SPAN_NONE;
    return e;
}

enum err rest_parse_directory_request(const struct http_request *http, struct arena *arena,
                                      struct rest_call *c, const char **detail)
{
    static const char *const fields[] = { "objects", "checked_ms", "changes", NULL };
    static const struct jdoc none = { .type = JDOC_ARRAY };
    struct jdoc *body;
    enum err e = rest_parse_directories_request(http, arena, c, detail);
    struct directory_request *q = c->directory;
    if (e != ERR_OK || (e = rest_decode_path_param(c, arena, &q->name, detail)) != ERR_OK)
        return e;
    if (!is_name(q->name))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "a directory's name has 1 to 400 bytes of text");
    q->changes = (struct change_set){ .list = &none, .list_at = "/changes" };
    q->changes.environment = SPAN("default");
    if (c->deletes || (e = change_body(arena_copy(arena, http->body), arena, &body, detail)) ||
        (e = change_members(body, c->writes ? fields : fields + 2, arena, detail)) ||
        (e = change_count(body, "checked_ms", arena, &q->checked_ms, detail)))
        return e;
    q->objects = jdoc_get_typed(body, "objects", JDOC_ARRAY);
    q->changes.list = jdoc_get(body, "changes") ? jdoc_get(body, "changes") : &none;
    bool good = jdoc_is(q->changes.list, JDOC_ARRAY) && (q->objects || !c->writes);
    for (uint32_t i = 0; good && q->objects && i < q->objects->n; i++)
        good = q->objects->items[i].type == JDOC_STRING && is_object(q->objects->items[i].text);
    *detail = "changes must be an array as in /v1/txn, and objects an array of " OBJECT_RULE;
    return good ? ERR_OK : ERR_BAD_REQUEST;
}

static void write_list(struct jsonw *w, const struct directory_request *q, const struct kv *kv,
                       struct arena *arena)
{
    struct kv_range_result all = directory_list(kv, arena);
    jsonw_put_array(w, "items");
    for (size_t i = 0; i < all.n; i++) {
        if (!directory_is_visible(q, all.items[i]))
            continue;
        jsonw_object(w);
        jsonw_put_text(w, "name", span_from(kv_key(all.items[i]), keys_prefix(KEYS_DIRECTORY).len));
        jsonw_put_text(w, "updated_by", kv_author(kv, all.items[i]));
        jsonw_put_time(w, "updated_at", kv_updated_ms(all.items[i]));
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

enum err rest_run_directory_request(struct rest_call *call, const struct kv *kv, struct span user,
                                    struct arena *arena, struct http_answer *out,
                                    const char **detail)
{
    struct directory_request *q = call->directory;
    struct change_set *c = &q->changes;
    bool modifies = call->writes || call->deletes;
    enum err e = ERR_OK;
    c->world = call->world;
    c->now_ms = call->now_ms;
    if (c->list)
        change_set_parse_items(c, arena);
    for (size_t i = 0; i < c->n && !c->n_faults; i++)
        if (!config_caller_may_read(c->world, c->items[i].key))
            return http_refuse(detail, ERR_PERMISSION_DENIED, NULL);
    /* This completes the values as a write does, from stored ones that the caller may read. */
    if (c->n && !c->n_faults)
        change_set_parse_new_items(c, kv, arena);
    if (c->n_faults)
        return http_refuse(detail, c->faults[0].err, c->faults[0].detail);
    if (modifies && (e = directory_plan_record(q, kv, arena, &call->request.txn, detail)))
        return e;
    struct jsonw *w = http_begin_json_response(arena);
    if (modifies)
        jsonw_put_bool(w, call->deletes ? "deleted" : "changed", call->request.txn.n_success > 0);
    else if (c->list)
        directory_write_check(w, q, kv, user, arena);
    else
        write_list(w, q, kv, arena);
    http_finish_json_response(w, 200, arena, out);
    return ERR_OK;
}
