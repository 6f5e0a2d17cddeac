/* Consul's user events: a name and a payload, stored for clients that list them. */
#include "api/consul/decode.h"
#include "base/text.h"
#include "wire/json/json.h"

enum { UUID_DIGITS = 32 };

bool consul_parse_event(struct consul_request_parser *r)
{
    if (!r->call->name.len)
        return consul_reject_request(r, 400, "Missing name");
    if (memchr(r->call->name.data, '/', r->call->name.len))
        return consul_reject_request(r, 400, "Invalid name: an event name cannot contain a slash");
    if (r->http->body.len > CONSUL_EVENT_MAX)
        return consul_reject_request(r, 413,
                                     "Request body(%zu bytes) too large, max size: %d bytes.",
                                     r->http->body.len, CONSUL_EVENT_MAX);
    return true;
}

void consul_encode_event(struct span id, struct span name, struct span payload, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_text(&w, "ID", id);
    jsonw_put_text(&w, "Name", name);
    jsonw_put_raw(&w, "Payload", payload.len ? SPAN("\"") : SPAN("null"));
    if (payload.len) {
        base64_encode(payload, false, out);
        buf_u8(out, '"');
    }
    jsonw_put_text(&w, "NodeFilter", SPAN_NONE);
    jsonw_put_text(&w, "ServiceFilter", SPAN_NONE);
    jsonw_put_text(&w, "TagFilter", SPAN_NONE);
    jsonw_put_number(&w, "Version", 1);
    jsonw_put_number(&w, "LTime", 0);
    jsonw_object_end(&w);
}

bool consul_is_valid_user_event_with_name(struct span event, struct span name, struct alloc *alloc)
{
    struct arena arena;
    struct jdoc *doc;
    struct jdoc_fault error;
    arena_open(&arena, alloc);
    bool valid = jdoc_read(event, &arena, &doc, &error) == ERR_OK && doc->type == JDOC_OBJECT;
    for (uint32_t i = 0; valid && i < doc->n; i++)
        valid = doc->items[i].type != JDOC_ARRAY && doc->items[i].type != JDOC_OBJECT;
    const struct jdoc *stated = valid ? jdoc_get(doc, "Name") : NULL;
    /* The stored "Name" must equal `name`. Skip that comparison if `name` is invalid UTF-8, because
     * such a name was altered when it was stored as JSON. */
    valid = stated && stated->type == JDOC_STRING &&
            (span_equal(stated->text, name) || !utf8_valid(name));
    arena_close(&arena);
    return valid;
}

/* Computes the index as clients do (IDToIndex in Consul's api package): the XOR of the two halves
 * of the event's UUID. */
uint64_t consul_blocking_index_for_event(struct span event)
{
    uint64_t halves[2] = { 0, 0 };
    size_t front = sizeof("{\"ID\":\"") - 1;
    struct span id = event.len > front ? span_from(event, front) : SPAN_NONE;
    for (size_t i = 0, digits = 0; digits < UUID_DIGITS && i < id.len; i++) {
        uint8_t c = id.data[i];
        if (c == '-')
            continue;
        uint64_t digit = c >= 'a' ? c - (uint64_t)'a' + 10 : c - (uint64_t)'0';
        halves[digits / 16] = halves[digits / 16] << 4 | (digit & 15);
        digits++;
    }
    return halves[0] ^ halves[1];
}

bool consul_filter_events(const struct filter *f, struct kv_range_result *events,
                          struct arena *arena)
{
    const struct kv_version **kept = ARENA_ARRAY(arena, const struct kv_version *, events->n + 1);
    struct consul_filter_state run;
    struct arena scratch;
    size_t count = 0;
    arena_open(&scratch, arena->alloc);
    consul_filter_state_init(&run, arena->alloc);
    run.steps_left = FILTER_FIRST_ATTEMPT_STEPS;
    for (size_t i = 0; i < events->n && !run.exhausted; i++) {
        struct jdoc *doc;
        struct jdoc_fault error;
        arena_reset(&scratch);
        if (jdoc_read(kv_value(events->items[i]), &scratch, &doc, &error) == ERR_OK &&
            doc->type == JDOC_OBJECT && consul_filter_matches(f, doc, &run))
            kept[count++] = events->items[i];
    }
    bool complete = !run.exhausted;
    consul_filter_state_free(&run);
    arena_close(&scratch);
    events->items = kept;
    events->n = count;
    return complete;
}
