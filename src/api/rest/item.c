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
    jsonw_name(w, "version");
    jsonw_number(w, mark.number);
    if (mark.id) {
        jsonw_name(w, "rollout");
        jsonw_number(w, mark.id);
        jsonw_name(w, "staged");
        jsonw_bool(w, mark.staged);
    }
}

void item_put(struct jsonw *w, const struct config_item *i)
{
    struct span own, key;
    config_split(i->mark.key, &own, &key);
    jsonw_object(w);
    jsonw_name(w, "key");
    jsonw_text(w, key);
    jsonw_name(w, "environment");
    jsonw_text(w, i->environment.len ? i->environment : own);
    if (i->environment.len && !span_equal(i->environment, own)) {
        jsonw_name(w, "from");
        jsonw_text(w, own);
    }
    config_value_write(w, i->value, i->type);
    if (i->unresolved) {
        jsonw_name(w, "unresolved");
        jsonw_text(w, span_text(i->unresolved));
    }
    mark_write(w, i->mark);
    jsonw_name(w, "revision");
    jsonw_number(w, i->revision);
    jsonw_name(w, "updated_at");
    jsonw_time(w, i->updated_ms);
    jsonw_name(w, "updated_by");
    jsonw_text(w, i->updated_by.len ? i->updated_by : SPAN("anonymous"));
    if (i->has_birth) {
        jsonw_name(w, "created_at");
        jsonw_time(w, i->created_ms);
        jsonw_name(w, "created_by");
        jsonw_text(w, i->created_by.len ? i->created_by : SPAN("anonymous"));
    }
    if (i->why.len) {
        jsonw_name(w, "change_log");
        jsonw_text(w, i->why);
    }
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
    jsonw_name(&w, "items");
    jsonw_array(&w);
    for (size_t i = 0; i < x->n && out->len - start <= x->bytes_max; i++)
        item_put(&w, &x->items[i]);
    jsonw_array_end(&w);
    jsonw_name(&w, "revision");
    jsonw_number(&w, x->revision);
    if (x->next_page_token.len) {
        jsonw_name(&w, "next_page_token");
        jsonw_text(&w, x->next_page_token);
    }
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
