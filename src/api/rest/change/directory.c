/* Checks the changes of a directory, and records its objects, for a client that writes them
 * itself. */
#include "api/rest/change/directory.h"
#include "api/rest/change/change.h"
#include "base/format.h"
#include "base/text.h"
#include "core/config/change/directory.h"

static bool is_object(struct span s)
{
    const struct span kinds[] = { SPAN("config"),  SPAN("flag"),          SPAN("flagset"),
                                  SPAN("schema"),  SPAN("env"),           SPAN("guard"),
                                  SPAN("policy"),  SPAN("roles"),         SPAN("projects"),
                                  SPAN("members"), SPAN("prefix_quotas"), SPAN("user_quotas") };
    struct span rest = s, kind = span_cut(&rest, '/');
    return s.len <= KEYS_BUFFER_BYTES - KEYS_RESERVED.len && kind.len < s.len &&
           span_list_contains(kinds, sizeof(kinds) / sizeof(*kinds), kind);
}

static bool is_object_list(const struct jdoc *list)
{
    bool good = jdoc_is(list, JDOC_ARRAY);
    for (uint32_t i = 0; good && i < list->n; i++)
        good = list->items[i].type == JDOC_STRING && is_object(list->items[i].text);
    return good;
}

static enum err take_parameter(void *context, struct span name, struct span value)
{
    struct rest_call *c = context;
    return c->writes && span_is(name, "force") ? query_parse_bool(value, &c->directory->forced)
                                               : ERR_BAD_REQUEST;
}

enum err rest_parse_directory_request(const struct http_request *http, struct arena *arena,
                                      struct rest_call *c, const char **detail)
{
    static const char *const fields[] = { "checked_ms", "objects", "changes", NULL };
    static const char *const of_check[] = { "objects", "changes", NULL };
    static const struct jdoc none = { .type = JDOC_ARRAY };
    struct jdoc *body;
    struct directory_request *q = c->directory = ARENA_NEW(arena, struct directory_request);
    *detail = "the only parameter is force, for a PUT";
    enum err e = http_query_each(http->query, arena, take_parameter, c);
    if (e != ERR_OK || (e = rest_decode_path_param(c, arena, &q->name, detail)) != ERR_OK)
        return e;
    if ((*detail = directory_name_error(q->name)) != NULL)
        return ERR_BAD_REQUEST;
    q->changes = (struct change_set){ .list_at = "/changes", .environment = SPAN("default") };
    if ((e = change_body(arena_copy(arena, http->body), arena, &body, detail)) ||
        (e = change_members(body, c->writes ? fields : of_check, arena, detail)) ||
        (e = change_count(body, "checked_ms", arena, &q->checked_ms, detail)))
        return e;
    const struct jdoc *objects = jdoc_get(body, "objects");
    q->changes.list = jdoc_get(body, "changes") ? jdoc_get(body, "changes") : &none;
    bool good =
        jdoc_is(q->changes.list, JDOC_ARRAY) && (objects ? is_object_list(objects) : !c->writes);
    q->has_objects = objects != NULL;
    for (uint32_t i = 0; good && objects && i < objects->n; i++)
        change_set_add_item(&q->defined, arena)->key =
            ARENA_JOIN(arena, KEYS_RESERVED, objects->items[i].text);
    change_set_sort_by_key(&q->defined, arena);
    *detail = "changes must be an array as in /v1/txn; objects must be an array of names "
              "such as config/ENVIRONMENT/KEY, flag/ENVIRONMENT/NAME or schema/NAME";
    return good ? ERR_OK : ERR_BAD_REQUEST;
}

static void write_check(struct jsonw *w, struct directory_request *q, const struct kv *kv,
                        struct span user, struct arena *arena)
{
    struct directory_conflicts all = directory_find_conflicts(q, kv, arena);
    struct draft d;
    jsonw_put_array(w, "conflicts");
    for (size_t i = 0; i < all.n; i++) {
        jsonw_object(w);
        jsonw_put_text(w, "object", span_from(all.items[i].key, KEYS_RESERVED.len));
        jsonw_put_string(w, "reason", all.items[i].reason);
        jsonw_put_string(w, "detail", all.items[i].detail);
        jsonw_put_bool(w, "needs_force", true);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_put_number(w, "checked_ms", q->changes.now_ms);
    if (!q->has_objects || !directory_find_open_draft(q, kv, user, arena, &d))
        return;
    jsonw_put_object(w, "draft");
    jsonw_put_number(w, "id", d.id);
    jsonw_put_number(w, "revision", d.record->mod_revision);
    jsonw_put_bool(w, "same", directory_draft_is_current(q, kv, &d, arena));
    jsonw_object_end(w);
}

enum err rest_run_directory_request(struct rest_call *call, const struct kv *kv, struct span user,
                                    struct arena *arena, struct http_answer *out,
                                    const char **detail)
{
    struct directory_request *q = call->directory;
    struct change_set *c = &q->changes;
    enum err e = ERR_OK;
    c->world = call->world;
    c->now_ms = call->now_ms;
    change_set_parse_items(c, arena);
    for (size_t i = 0; i < c->n && !c->n_faults; i++)
        if (!config_caller_may_read(c->world, c->items[i].key))
            return http_refuse(detail, ERR_PERMISSION_DENIED, NULL);
    /* This completes the values as a write does, from stored ones that the caller may read. */
    if (c->n && !c->n_faults)
        change_set_parse_new_items(c, kv, arena);
    if (c->n_faults)
        return http_refuse(detail, c->faults[0].err, c->faults[0].detail);
    if (call->writes && (e = directory_plan_record(q, kv, arena, &call->request.txn, detail)))
        return e;
    struct jsonw *w = http_begin_json_response(arena);
    if (call->writes)
        jsonw_put_bool(w, "changed", call->request.txn.n_success > 0);
    else
        write_check(w, q, kv, user, arena);
    http_finish_json_response(w, 200, arena, out);
    return ERR_OK;
}
