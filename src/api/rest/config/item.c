/* Encodes a config as JSON. Its metadata is collected first, so that a network thread can encode it
 * without accessing the store's index. */
#include "api/rest/config/item.h"
#include "base/check.h"
#include "base/format.h"
#include "base/time.h"

enum {
    ITEM_BYTES = 320,  /* maximum size of an encoded item, excluding its strings and value */
    PAGE_BYTES = 96,   /* maximum size of the JSON fields around a page of items */
    ESCAPED_BYTES = 6, /* maximum size of one byte after JSON escaping */
};

void config_item_load_value(const struct rollout_view *view, const struct kv_version *v,
                            struct span environment, struct config_item *out)
{
    CHECK(v->type < KV_TYPE_COUNT && !v->tombstone);
    *out = (struct config_item){ .version = v,
                                 .mark = rollout_get_served_version_info(view, v),
                                 .environment = environment,
                                 .value = kv_value(v),
                                 .type = v->type,
                                 .revision = v->mod_revision,
                                 .updated_ms = kv_updated_ms(v) };
}

void config_item_load_author_and_change_log(const struct kv *kv, struct config_item *item)
{
    item->updated_by = kv_author(kv, item->version);
    if (item->mark.staged)
        return;
    item->why = change_log_get_message_for_key_version(kv, item->version);
    item->has_birth =
        kv_get_creation_time_and_author(kv, item->version, &item->created_ms, &item->created_by);
}

void config_item_load(const struct kv *kv, const struct rollout_view *view,
                      const struct kv_version *v, struct span environment, struct config_item *out)
{
    config_item_load_value(view, v, environment, out);
    config_item_load_author_and_change_log(kv, out);
}

enum err config_item_resolve_references(struct resolve_context *r, struct config_item *item)
{
    struct span value;
    r->revealed = false;
    enum err e = resolve(r, item->mark.key, item->environment, item->value, item->type, &value);
    item->secret = r->revealed;
    item->is_text = r->is_text;
    /* The template hash is a hash of the config's text before secrets are substituted. Compute it
     * even if a secret could not be read. A client that sees the same hash as before then knows
     * that the config has not changed, and that only a secret is unavailable. */
    bool only_secret_failed = e != ERR_OK && r->needs_secret &&
                              resolve_complete_template_hash(r, item->mark.key, item->environment,
                                                             item->value, item->type);
    if (r->revealed || only_secret_failed)
        item->template_hash =
            arena_format(r->arena, "%016llx", (unsigned long long)r->template_hash);
    if (e == ERR_OK)
        item->value = value;
    else
        item->unresolved = r->detail;
    return e;
}

void rest_write_rollout_fields(struct jsonw *w, struct rollout_version_info mark)
{
    jsonw_put_number(w, "version", mark.number);
    jsonw_put_bool_if_set(w, "local_override", mark.local);
    if (mark.id) {
        jsonw_put_number(w, "rollout", mark.id);
        jsonw_put_bool(w, "staged", mark.staged);
    }
}

/* Writes a JSON field that is not the first in its object. `name` must be a string literal that
 * needs no escaping. It is copied unchecked, which speeds up long lists. */
#define PUT(w, name, write, value)                                                                 \
    (buf_span((w)->out, SPAN(",\"" name "\":")), (w)->comma = false, write(w, value))

static void write_history(struct jsonw *w, const struct config_item *i)
{
    char time[RFC3339_BYTES + 2];
    time[0] = time[RFC3339_BYTES + 1] = '"';
    rfc3339_format(i->updated_ms, time + 1);
    PUT(w, "updated_at", jsonw_raw, span_of(time, sizeof(time)));
    PUT(w, "updated_by", jsonw_text, i->updated_by.len ? i->updated_by : SPAN("anonymous"));
    if (i->has_birth) {
        if (i->created_ms != i->updated_ms)
            rfc3339_format(i->created_ms, time + 1);
        PUT(w, "created_at", jsonw_raw, span_of(time, sizeof(time)));
        PUT(w, "created_by", jsonw_text, i->created_by.len ? i->created_by : SPAN("anonymous"));
    }
    jsonw_put_text_if_set(w, "change_log", i->why);
}

void config_item_write_fields(struct jsonw *w, const struct config_item *i)
{
    struct span own, key;
    config_split_key(i->mark.key, &own, &key);
    jsonw_put_text(w, "key", key);
    PUT(w, "environment", jsonw_text, i->environment.len ? i->environment : own);
    if (i->environment.len && !span_equal(i->environment, own))
        PUT(w, "from", jsonw_text, own);
    config_write_value_and_type_json(w, i->value, i->type);
    jsonw_put_string_if_set(w, "unresolved", i->unresolved);
    jsonw_put_bool_if_set(w, "as_text", i->is_text);
    jsonw_put_string_if_set(w, "warning", i->warning);
    jsonw_put_bool_if_set(w, "secret", i->secret);
    jsonw_put_string_if_set(w, "template_hash", i->template_hash);
    rest_write_rollout_fields(w, i->mark);
    PUT(w, "revision", jsonw_number, i->revision);
    write_history(w, i);
}

void config_item_write_json(struct jsonw *w, const struct config_item *i)
{
    jsonw_object(w);
    config_item_write_fields(w, i);
    jsonw_object_end(w);
}

void config_item_load_and_encode_json(struct jsonw *w, const struct kv *kv,
                                      const struct rollout_view *view, const struct kv_version *v,
                                      struct span environment)
{
    struct config_item item;
    config_item_load(kv, view, v, environment, &item);
    config_item_write_json(w, &item);
}

/* ---- responses ---- */

static void write_items(const struct deferred *d, struct arena *scratch, struct buf *out)
{
    const struct config_items *x = (const struct config_items *)d;
    struct jsonw w;
    size_t start = out->len;
    (void)scratch;
    jsonw_open(&w, out);
    if (!x->is_page) {
        buf_room(out, ITEM_BYTES + x->items[0].value.len);
        config_item_write_json(&w, &x->items[0]);
        return;
    }
    /* Reserve space first, to avoid most of the copying as the buffer grows. */
    buf_room(out, PAGE_BYTES + x->n * ITEM_BYTES);
    jsonw_object(&w);
    jsonw_put_array(&w, "items");
    for (size_t i = 0; i < x->n && out->len - start <= x->bytes_max; i++)
        config_item_write_json(&w, &x->items[i]);
    jsonw_array_end(&w);
    jsonw_put_number(&w, "revision", x->revision);
    jsonw_put_text_if_set(&w, "next_page_token", x->next_page_token);
    jsonw_put_bool_if_set(&w, "filtered", x->filtered);
    jsonw_object_end(&w);
}

/* Returns the arena for a response that a network thread encodes later, or NULL if the response
 * must be encoded now. Values with resolved references are always encoded now, because they do not
 * live in the store and may contain secrets. A warning does not live there either. */
static struct arena *deferred_arena(const struct rest_call *call)
{
    return call->resolve || call->warning ? NULL : call->outbound;
}

struct config_items *config_items_alloc(const struct rest_call *call, size_t n, struct arena *arena)
{
    struct config_items *x = arena_alloc(deferred_arena(call) ? deferred_arena(call) : arena,
                                         sizeof(*x) + n * sizeof(x->items[0]));
    *x = (struct config_items){ .deferred = { .write = write_items },
                                .bytes_max = SIZE_MAX,
                                .n = n };
    return x;
}

static size_t max_encoded_size(const struct config_item *i)
{
    size_t texts = i->mark.key.len + i->updated_by.len + i->created_by.len + i->why.len;
    bool escaped = i->type == KV_STRING || i->type == KV_BYTES;
    return ITEM_BYTES + i->environment.len + ESCAPED_BYTES * texts +
           (escaped ? ESCAPED_BYTES : 1) * i->value.len;
}

/* Prepares a response for encoding on a network thread. Strings that do not point into the store
 * are copied into the arena. All configs share one copy of the environment name. */
static void detach(struct config_items *x, struct arena *arena)
{
    struct span environment = x->n ? arena_copy(arena, x->items[0].environment) : SPAN_NONE;
    if (x->next_page_token.len)
        x->next_page_token = arena_copy(arena, x->next_page_token);
    x->deferred.bytes = PAGE_BYTES + x->next_page_token.len;
    for (struct config_item *i = x->items; i < x->items + x->n; i++) {
        i->environment = environment;
        /* If the value comes from a rollout, its key points into the rollout's plan instead of into
         * the store, so copy the key. */
        if (i->mark.staged)
            i->mark.key = arena_copy(arena, i->mark.key);
        x->deferred.bytes += max_encoded_size(i);
    }
}

void rest_respond_list_page(const struct rest_call *call, struct buf *body, struct arena *arena,
                            struct http_answer *out)
{
    if (body->len <= call->answer_bytes_max) {
        http_answer_set_body(out, 200, "application/json", body, arena);
        return;
    }
    buf_close(body);
    http_build_error(ERR_ANSWER_TOO_LARGE, NULL, arena, out);
}

void config_items_build_http_response(const struct rest_call *call, struct config_items *items,
                                      int status, struct arena *arena, struct http_answer *out)
{
    if (deferred_arena(call))
        detach(items, deferred_arena(call));
    if (deferred_arena(call) && items->deferred.bytes <= call->outbound_bytes_max) {
        http_answer_set_deferred_body(out, status, "application/json", &items->deferred);
        return;
    }
    struct buf b;
    buf_open(&b, arena->alloc);
    items->bytes_max = call->answer_bytes_max;
    write_items(&items->deferred, arena, &b);
    if (items->is_page)
        rest_respond_list_page(call, &b, arena, out);
    else
        http_answer_set_body(out, status, "application/json", &b, arena);
}
