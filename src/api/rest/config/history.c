/* History: the versions of one config that the store still has, newest first. */
#include "api/rest/config/item.h"
#include "api/rest/change/change.h"
#include "core/config/change/origin.h"

enum { PAGE_BYTES = 4 << 20 }; /* of values: a page ends behind the one that reaches it */

enum err rest_parse_history_request(const struct http_request *http, struct arena *arena,
                                    struct rest_call *c, const char **detail)
{
    struct query q;
    enum err e = rest_parse_query(http, arena, c, &q, detail);
    if (e == ERR_OK)
        e = rest_parse_config_key(c, arena, detail);
    c->limit = q.limit ? q.limit : REST_PAGE_DEFAULT;
    c->revision = q.revision;
    c->request.type = REQUEST_RANGE; /* asks whether it may be read */
    c->request.range =
        (struct kv_range){ .key = config_build_store_key(arena, c->environment, c->key),
                           .revision = c->revision,
                           .kept = true };
    return e;
}

static void deletion_write(struct jsonw *w, const struct kv *kv, const struct kv_version *v)
{
    struct span by = kv_author(kv, v), why = change_log_get_message_for_key_version(kv, v),
                environment, key;
    config_split_key(kv_key(v), &environment, &key);
    jsonw_put_text(w, "key", key);
    jsonw_put_text(w, "environment", environment);
    jsonw_put_bool(w, "deleted", true);
    jsonw_put_number(w, "revision", v->mod_revision);
    jsonw_put_time(w, "updated_at", kv_updated_ms(v));
    jsonw_put_text(w, "updated_by", by.len ? by : SPAN("anonymous"));
    jsonw_put_text_if_set(w, "change_log", why);
}

/* The request has read the key, which proves the right to it; the same right covers its past. */
void rest_build_history_response(const struct rest_call *call, const struct kv *kv,
                                 const struct reply *reply, struct arena *arena,
                                 struct http_answer *out)
{
    struct span key = config_build_store_key(arena, call->environment, call->key);
    size_t limit = (size_t)call->limit;
    const struct kv_version **items = ARENA_ARRAY(arena, const struct kv_version *, limit + 1);
    size_t n = kv_distinct_versions(kv, key, call->revision, items, limit + 1);
    size_t end = 0, bytes = 0;
    struct origins origins;
    (void)reply;
    while (end < n && end < limit && bytes < PAGE_BYTES)
        bytes += items[end++]->value_size;
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_array(w, "items");
    origins_open_drafts(&origins, kv, arena);
    for (size_t i = 0; i < end; i++) {
        struct config_item item;
        jsonw_object(w);
        if (items[i]->tombstone) {
            deletion_write(w, kv, items[i]);
        } else {
            config_item_load(kv, NULL, items[i], SPAN_NONE, &item);
            config_item_write_fields(w, &item);
        }
        origin_write_json(w, origins_find(&origins, items[i]), kv, arena);
        jsonw_object_end(w);
    }
    origins_close(&origins);
    jsonw_array_end(w);
    jsonw_put_number(w, "compact_revision",
                     kv_compact_revision(kv) < 0 ? 0 : kv_compact_revision(kv));
    if (end < n)
        jsonw_put_number(w, "next_revision", items[end]->mod_revision);
    http_finish_json_response(w, 200, arena, out);
}
