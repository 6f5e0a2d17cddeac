/* Encodes the result of a flag evaluation as JSON. */
#include "api/rest/rest_int.h"
#include "api/rest/flag/values.h"
#include "core/flag/flag.h"

enum { RESULT_BYTES = 128 }; /* size of an encoded result, excluding its strings */

void flag_result_write_json_fields(struct jsonw *w, struct span name, const struct flag_result *r)
{
    if (w->comma)
        buf_u8(w->out, ',');
    buf_span(w->out, SPAN("\"key\":"));
    w->comma = false;
    jsonw_text(w, name);
    if (r->reason == FLAG_FAILED) {
        jsonw_put_string(w, "errorCode", flag_error_text(r->error));
        jsonw_put_string(w, "errorDetails", r->detail);
        return;
    }
    /* Bypass the JSON writer for speed, because a response can have 10,000 results. The field names
     * and the reason need no escaping. */
    buf_span(w->out, SPAN(",\"reason\":\""));
    buf_text(w->out, flag_reason_text(r->reason));
    buf_span(w->out, r->value.len ? SPAN("\",\"value\":") : SPAN("\""));
    if (r->value.len) {
        buf_span(w->out, r->value);
        buf_span(w->out, SPAN(",\"variant\":"));
        w->comma = false;
        jsonw_text(w, r->variant);
    }
    if (r->metadata.len)
        jsonw_put_raw(w, "metadata", r->metadata);
}

void flag_result_adapt_to_ofrep(struct flag_result *r)
{
    if (r->reason == FLAG_DISABLED && r->value.len)
        r->reason = FLAG_DEFAULT;
}

void rest_bulk_flags_begin(struct buf *out)
{
    buf_text(out, "{\"flags\":[");
}

void rest_bulk_flags_add_result(struct flagset *set, size_t i, struct flag_context *context,
                                struct buf *out)
{
    struct flag_result result;
    struct jsonw w = { .out = out, .comma = out->data[out->len - 1] != '[' };
    flagset_evaluate(set, i, context, &result);
    flag_result_adapt_to_ofrep(&result);
    jsonw_object(&w);
    flag_result_write_json_fields(&w, flagset_name(set, i), &result);
    jsonw_object_end(&w);
}

struct deferred_result {
    struct deferred deferred;
    struct span name;
    struct flag_result result;
    uint8_t texts[];
};

static void write_result(const struct deferred *d, struct arena *scratch, struct buf *out)
{
    const struct deferred_result *x = (const struct deferred_result *)d;
    struct jsonw w;
    (void)scratch;
    buf_room(out, d->bytes);
    jsonw_open(&w, out);
    jsonw_object(&w);
    flag_result_write_json_fields(&w, x->name, &x->result);
    jsonw_object_end(&w);
}

/* Defers the encoding to a network thread; returns false if that is not possible. The strings are
 * copied, because a compiled flag can be freed at any time. */
bool flag_result_defer_encoding(const struct rest_call *call, struct span name,
                                const struct flag_result *r, struct http_answer *out)
{
    size_t bytes = name.len + r->variant.len + r->value.len + r->metadata.len;
    if (!call->outbound || r->reason == FLAG_FAILED ||
        RESULT_BYTES + bytes > call->outbound_bytes_max)
        return false;
    struct deferred_result *x = arena_alloc(call->outbound, sizeof(*x) + bytes);
    *x = (struct deferred_result){ { write_result, RESULT_BYTES + bytes }, name, *r };
    struct span *texts[] = { &x->name, &x->result.variant, &x->result.value, &x->result.metadata };
    uint8_t *to = x->texts;
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); to += texts[i++]->len)
        if (texts[i]->len)
            texts[i]->data = memcpy(to, texts[i]->data, texts[i]->len);
    http_answer_set_deferred_body(out, 200, "application/json", &x->deferred);
    return true;
}
