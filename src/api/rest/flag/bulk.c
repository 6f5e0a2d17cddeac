/* Responds to OFREP's bulk evaluation. */
#include "api/rest/rest_int.h"
#include "api/rest/flag/scope.h"
#include "api/rest/flag/values.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"

static void event_streams_write(struct span environment, struct buf *out)
{
    struct buf b;
    struct jsonw w = { .out = out };
    buf_open(&b, out->alloc);
    buf_text(&b, "/ofrep/v1/events?environment=");
    buf_span(&b, environment);
    buf_text(out, ",\"eventStreams\":[{\"type\":\"sse\",\"endpoint\":{\"requestUri\":");
    jsonw_text(&w, buf_all(&b));
    buf_text(out, "}}]}");
    buf_close(&b);
}

void rest_bulk_flags_end(struct span environment, struct buf *out)
{
    buf_u8(out, ']');
    event_streams_write(environment, out);
}

/* The address of the events, at the end of the answer, carries the caller's right. */
static struct span with_ticket(struct span body, struct span ticket, struct arena *arena)
{
    static const char tail[] = "\"}}]}";
    size_t keep = body.len - (sizeof(tail) - 1);
    CHECK(body.len > sizeof(tail) && memcmp(body.data + keep, tail, sizeof(tail) - 1) == 0);
    return ARENA_JOIN(arena, span_of(body.data, keep), SPAN("&access="), ticket, span_text(tail));
}

/* The tag is of what was answered, so times and other flags that took part count too. */
static void respond(const struct rest_call *call, struct span body, struct span ticket,
                    struct arena *arena, struct http_answer *out)
{
    if (!body.len) {
        rest_refusal(call, ERR_ANSWER_TOO_LARGE,
                     "there are too many flags, or they are too large, to evaluate at once; "
                     "evaluate single flags, or use a credential that may read fewer flags",
                     arena, out);
        return;
    }
    uint64_t seed = ticket.len ? hash_bytes(ticket, 0) : 0;
    struct span etag =
        arena_format_span(arena, "\"%016llx\"", (unsigned long long)hash_bytes(body, seed));
    *out = (struct http_answer){ .status = 304 };
    if (!span_equal(etag, call->tag)) {
        if (ticket.len)
            body = with_ticket(body, ticket, arena);
        *out = (struct http_answer){ .status = 200, .body = body };
        http_answer_add_header(out, "content-type", SPAN("application/json"));
    }
    http_answer_add_header(out, "etag", etag);
}

void rest_respond_bulk_flags(const struct rest_call *call, struct span body, struct arena *arena,
                             struct http_answer *out)
{
    respond(call, body, call->ticket, arena, out);
}

/* Evaluates the flags that the caller may read. Returns false if a limit is exceeded. */
static bool add_permitted_flags(struct flagset *set, const struct flag_reader *reader,
                                struct flag_context *context, struct buf *out)
{
    struct flagset_part part;
    size_t compiled_max = flagset_uncached_compiled_bytes(set) + FLAGSET_UNCACHED_BYTES_MAX;
    struct jsonw w = { .out = out };
    struct arena names;
    arena_open(&names, out->alloc);
    bool fits = flag_scope_list(reader, &names, &part);
    for (size_t i = 0; fits && i < part.n; i++) {
        struct flag_result result;
        if (!flagset_evaluate_named(set, part.names[i], context, &result))
            continue;
        flag_result_adapt_to_ofrep(&result);
        jsonw_object(&w);
        flag_result_write_json_fields(&w, part.names[i], &result);
        jsonw_object_end(&w);
        fits = out->len <= REST_VALUES_MAX && flagset_uncached_compiled_bytes(set) <= compiled_max;
    }
    arena_close(&names);
    return fits;
}

static bool add_all_flags(struct flagset *set, struct flag_context *context, struct buf *out)
{
    size_t count = flagset_over(set) ? 0 : flagset_count(set);
    for (size_t i = 0; i < count && out->len <= REST_VALUES_MAX; i++)
        rest_bulk_flags_add_result(set, i, context, out);
    return !flagset_over(set);
}

void rest_answer_bulk_flags(const struct rest_call *call, const struct kv *kv,
                            const struct fval *values, struct arena *arena, struct http_answer *out)
{
    struct flagset *set = flagsets_get(call->flags, kv, call->chain[0]);
    int64_t steps = FLAG_ALL_STEPS_MAX;
    struct flag_context context = { .values = values, .now_ms = call->now_ms, .steps = &steps };
    bool fits, has_stream = true;
    struct buf b;
    buf_open(&b, arena->alloc);
    rest_bulk_flags_begin(&b);
    if (call->filter) {
        const struct flag_reader reader = { call->filter->auth, kv, call->filter->user, call->chain,
                                            call->levels };
        fits = add_permitted_flags(set, &reader, &context, &b);
        buf_text(&b, "],\"metadata\":{\"filtered\":true}");
        has_stream = flag_scope_id(&reader, arena) != 0; /* Others may not open the stream. */
    } else {
        fits = add_all_flags(set, &context, &b);
        buf_u8(&b, ']');
    }
    if (has_stream)
        event_streams_write(call->chain[0], &b);
    else
        buf_u8(&b, '}');
    fits = fits && b.len <= REST_VALUES_MAX;
    respond(call, fits ? buf_all(&b) : SPAN_NONE, has_stream ? call->ticket : SPAN_NONE, arena,
            out);
    if (out->body.data == b.data) /* Adding a ticket would have copied it. */
        out->body = arena_copy(arena, out->body);
    buf_close(&b);
}
