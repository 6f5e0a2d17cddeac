/* REST watches: parses the request and encodes events for SSE and WebSocket. */
#include "api/rest/config/item.h"
#include "api/rest/push/watch.h"
#include "api/rest/rest_int.h"
#include "base/check.h"

enum err rest_parse_watch_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    struct watch_request *w = &c->request.watch;
    struct query q;
    struct span seen;
    enum err e = rest_parse_query(http, arena, c, &q, detail);
    if (e != ERR_OK)
        return e;
    c->request.type = REQUEST_WATCH_ADD;
    *detail = "give either key or prefix (an empty prefix is everything)";
    if (q.has_key == q.has_prefix)
        return ERR_BAD_REQUEST;
    *detail = "last-event-id must be a revision";
    if (http_header_find(http, "last-event-id", &seen)) {
        q.has_revision = true;
        if (!watch_parse_resume_token(seen, &c->token_region, &q.revision))
            return ERR_BAD_REQUEST;
    }
    *w = (struct watch_request){ .progress = true };
    w->key = config_build_store_key(arena, c->environment, q.has_key ? q.key : q.prefix);
    if (q.has_prefix)
        w->range_end = kv_prefix_end(w->key, arena);
    w->start_revision = q.has_revision ? q.revision + 1 : 0;
    *detail = q.has_key ? config_key_validation_error(q.key) : NULL;
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}

/* ---- events ---- */

/* Encodes one event as an SSE block with JSON data, or as a WebSocket message, which also has the
 * fields "type" and "revision". */
static struct span event_text(const char *type, int64_t revision, const struct kv *kv,
                              const struct kv_version *v, enum rest_watch_form form,
                              struct arena *arena)
{
    struct buf b;
    struct jsonw w;
    if (form == REST_REFETCH)
        return v ? flag_refetch(revision, arena) : SPAN(": nothing new\n\n");
    buf_open(&b, arena->alloc);
    if (form == REST_SSE)
        buf_format(&b, "id: %lld\nevent: %s\ndata: ", (long long)revision, type);
    jsonw_open(&w, &b);
    /* In SSE, the data of a change event is the item itself. All other events are wrapped in an
     * object with the field "revision". */
    bool is_enclosed = !v || form == REST_WEBSOCKET;
    if (is_enclosed) {
        jsonw_object(&w);
        if (form == REST_WEBSOCKET)
            jsonw_put_string(&w, "type", type);
        jsonw_put_number(&w, "revision", revision);
        if (v)
            jsonw_name(&w, "item");
    }
    if (v && v->tombstone) {
        struct span environment, key;
        config_split_key(kv_key(v), &environment, &key);
        jsonw_object(&w);
        jsonw_put_text(&w, "key", key);
        jsonw_put_text(&w, "environment", environment);
        jsonw_put_number(&w, "revision", revision);
        jsonw_object_end(&w);
    } else if (v) {
        config_item_load_and_encode_json(&w, kv, NULL, v, SPAN_NONE);
    }
    if (is_enclosed)
        jsonw_object_end(&w);
    if (form == REST_SSE)
        buf_text(&b, "\n\n");
    return arena_take(arena, &b);
}

static struct span encode_change(const struct kv *kv, const struct kv_version *v,
                                 enum rest_watch_form form, struct map *cache, struct arena *arena)
{
    const char *type = v->tombstone ? "delete" : "put";
    if (!cache || form == REST_REFETCH)
        return event_text(type, v->mod_revision, kv, v, form, arena);
    /* The cache key is the version's address plus `form`. Two keys cannot collide, because the
     * addresses of two versions differ by more than the largest value of `form`. */
    uint64_t key = (uintptr_t)v + form;
    struct span *text = map_get(cache, key);
    if (!text) {
        text = ARENA_NEW(arena, struct span);
        *text = event_text(type, v->mod_revision, kv, v, form, arena);
        map_set(cache, key, text);
    }
    return *text;
}

void rest_watch_encode_events(const struct kv *kv, const struct watch_batch *batch,
                              enum rest_watch_form form, struct map *cache, struct arena *arena,
                              void (*emit)(void *, struct span), void *context)
{
    for (size_t i = 0; i < batch->n; i++)
        if (form != REST_REFETCH || i + 1 == batch->n) /* One "refetch" event covers the batch. */
            emit(context, encode_change(kv, batch->changes[i]->now, form, cache, arena));
}

struct span rest_watch_encode_ready_event(int64_t revision, enum rest_watch_form form,
                                          struct arena *arena)
{
    return event_text("ready", revision, NULL, NULL, form, arena);
}

struct span rest_watch_encode_progress_event(int64_t revision, enum rest_watch_form form,
                                             struct arena *arena)
{
    return event_text("progress", revision, NULL, NULL, form, arena);
}

struct span rest_watch_encode_compacted_event(int64_t compact_revision, enum rest_watch_form form,
                                              struct arena *arena)
{
    if (form == REST_REFETCH)
        return flag_refetch(compact_revision, arena);
    return event_text("compacted", compact_revision, NULL, NULL, form, arena);
}

struct span rest_watch_encode_denied_event(int64_t revision, enum rest_watch_form form,
                                           struct arena *arena)
{
    return event_text("denied", revision, NULL, NULL, form, arena);
}
