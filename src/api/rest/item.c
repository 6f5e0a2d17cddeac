/* A config as JSON. What the store knows of it is gathered first, so that a network thread can
 * write it without the store's index. */
#include "api/rest/item.h"
#include "base/check.h"

enum {
    ITEM_BYTES = 320,  /* at most, without its texts and its value */
    PAGE_BYTES = 96,   /* likewise */
    ESCAPED_BYTES = 6, /* that one byte of a text can become */
};

void item_gather(const struct kv *kv, const struct rollout_view *view, const struct kv_version *v,
                 struct span environment, struct config_item *out)
{
    CHECK(v->type < KV_TYPE_COUNT && !v->tombstone);
    *out = (struct config_item){ .mark = rollout_mark(view, v),
                                 .environment = environment,
                                 .value = kv_value(v),
                                 .type = v->type,
                                 .revision = v->mod_revision,
                                 .updated_ms = kv_updated_ms(v),
                                 .updated_by = kv_author(kv, v) };
    if (out->mark.staged)
        return;
    out->why = change_log_of(kv, v);
    out->has_birth = kv_born(kv, v, &out->created_ms, &out->created_by);
}

void mark_write(struct jsonw *w, struct rollout_mark mark)
{
    jsonw_put_number(w, "version", mark.number);
    if (mark.id) {
        jsonw_put_number(w, "rollout", mark.id);
        jsonw_put_bool(w, "staged", mark.staged);
    }
}

void item_put(struct jsonw *w, const struct config_item *i)
{
    struct span own, key;
    config_split(i->mark.key, &own, &key);
    jsonw_object(w);
    jsonw_put_text(w, "key", key);
    jsonw_put_text(w, "environment", i->environment.len ? i->environment : own);
    if (i->environment.len && !span_equal(i->environment, own))
        jsonw_put_text(w, "from", own);
    config_value_write(w, i->value, i->type);
    jsonw_put_string_if_set(w, "unresolved", i->unresolved);
    mark_write(w, i->mark);
    jsonw_put_number(w, "revision", i->revision);
    jsonw_put_time(w, "updated_at", i->updated_ms);
    jsonw_put_text(w, "updated_by", i->updated_by.len ? i->updated_by : SPAN("anonymous"));
    if (i->has_birth) {
        jsonw_put_time(w, "created_at", i->created_ms);
        jsonw_put_text(w, "created_by", i->created_by.len ? i->created_by : SPAN("anonymous"));
    }
    jsonw_put_text_if_set(w, "change_log", i->why);
    jsonw_object_end(w);
}

void item_write(struct jsonw *w, const struct kv *kv, const struct rollout_view *view,
                const struct kv_version *v, struct span environment)
{
    struct config_item item;
    item_gather(kv, view, v, environment, &item);
    item_put(w, &item);
}

/* ---- answers ---- */

static void write_items(const struct deferred *d, struct arena *scratch, struct buf *out)
{
    const struct config_items *x = (const struct config_items *)d;
    struct jsonw w;
    size_t start = out->len;
    (void)scratch;
    jsonw_open(&w, out);
    if (!x->is_page) {
        buf_room(out, ITEM_BYTES + x->items[0].value.len);
        item_put(&w, &x->items[0]);
        return;
    }
    jsonw_object(&w);
    jsonw_put_array(&w, "items");
    for (size_t i = 0; i < x->n && out->len - start <= x->bytes_max; i++)
        item_put(&w, &x->items[i]);
    jsonw_array_end(&w);
    jsonw_put_number(&w, "revision", x->revision);
    jsonw_put_text_if_set(&w, "next_page_token", x->next_page_token);
    jsonw_object_end(&w);
}

/* Resolved values are not the store's, and may be secrets. */
static struct arena *outbound(const struct rest_call *call)
{
    return call->resolve ? NULL : call->outbound;
}

struct config_items *items_open(const struct rest_call *call, size_t n, struct arena *arena)
{
    struct config_items *x =
        arena_alloc(outbound(call) ? outbound(call) : arena, sizeof(*x) + n * sizeof(x->items[0]));
    *x = (struct config_items){ .deferred = { .write = write_items },
                                .bytes_max = SIZE_MAX,
                                .n = n };
    return x;
}

static size_t most_bytes(const struct config_item *i)
{
    size_t texts = i->mark.key.len + i->updated_by.len + i->created_by.len + i->why.len;
    bool escaped = i->type == KV_STRING || i->type == KV_BYTES;
    return ITEM_BYTES + i->environment.len + ESCAPED_BYTES * texts +
           (escaped ? ESCAPED_BYTES : 1) * i->value.len;
}

/* From now on it points into that arena and the store alone. All items have one environment. */
static void detach(struct config_items *x, struct arena *arena)
{
    struct span environment = x->n ? arena_copy(arena, x->items[0].environment) : SPAN_NONE;
    if (x->next_page_token.len)
        x->next_page_token = arena_copy(arena, x->next_page_token);
    x->deferred.bytes = PAGE_BYTES + x->next_page_token.len;
    for (struct config_item *i = x->items; i < x->items + x->n; i++) {
        i->environment = environment;
        if (i->mark.staged) /* the key stands in the rollout's plan */
            i->mark.key = arena_copy(arena, i->mark.key);
        x->deferred.bytes += most_bytes(i);
    }
}

void page_answer_within(const struct rest_call *call, struct buf *body, struct arena *arena,
                        struct http_answer *out)
{
    if (body->len <= call->answer_bytes_max) {
        http_answer_body(out, 200, "application/json", body, arena);
        return;
    }
    buf_close(body);
    http_problem(ERR_ANSWER_TOO_LARGE, NULL, arena, out);
}

void items_answer(const struct rest_call *call, struct config_items *x, int status,
                  struct arena *arena, struct http_answer *out)
{
    if (outbound(call))
        detach(x, outbound(call));
    if (outbound(call) && x->deferred.bytes <= call->outbound_bytes_max) {
        http_answer_deferred(out, status, "application/json", &x->deferred);
        return;
    }
    struct buf b;
    buf_open(&b, arena->alloc);
    x->bytes_max = call->answer_bytes_max;
    write_items(&x->deferred, arena, &b);
    if (x->is_page)
        page_answer_within(call, &b, arena, out);
    else
        http_answer_body(out, status, "application/json", &b, arena);
}
