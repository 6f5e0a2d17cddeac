/* Reads a stored draft: its record, its state, and its comments and reviews. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/change/draft_int.h"

static struct jdoc *parse_object(const struct kv_version *v, struct arena *arena)
{
    struct jdoc *out;
    struct jdoc_fault error;
    bool good = v && jdoc_read_large(kv_value(v), arena, &out, &error) == ERR_OK;
    return good && out->type == JDOC_OBJECT ? out : NULL;
}

/* Release 0.4 stored a rolled back draft as failed. Only schedules and batches fail otherwise. */
static void read_rollback(const struct kv *kv, const struct jdoc *state, struct draft *d)
{
    struct draft_rollback r = { .rollout = jdoc_get_uint(state, "rollout", 0),
                                .by = jdoc_get_text(state, "by"),
                                .gate = jdoc_get_text(state, "gate") };
    r.happened = d->state == DRAFT_FAILED
                     ? !d->batch && !span_is(kv_author(kv, d->state_key), "schedule")
                     : d->state == DRAFT_REJECTED && r.rollout;
    if (!r.happened)
        return;
    d->state = DRAFT_REJECTED;
    d->rollback = r;
}

/* Clients can write these keys through other APIs, so a malformed record is treated as missing. */
bool draft_find(const struct kv *kv, int64_t id, struct arena *arena, struct draft *out)
{
    const struct jdoc *state;
    *out = (struct draft){ .id = id, .record = kv_get(kv, draft_key(arena, id, ""), 0) };
    const struct jdoc *record = parse_object(out->record, arena);
    if (!record)
        return false;
    out->title = jdoc_get_text(record, "title");
    out->log = jdoc_get_text(record, "change_log");
    out->environment = jdoc_get_text(record, "environment");
    out->changes = jdoc_member(record, SPAN("changes"));
    out->base = jdoc_member(record, SPAN("base"));
    out->marks = jdoc_member(record, SPAN("marks"));
    out->earlier_authors = jdoc_member(record, SPAN("earlier_authors"));
    out->key_holders = jdoc_member(record, SPAN("key_holders"));
    out->restores = jdoc_get_bool(record, "restores");
    out->renames = jdoc_get_text(record, "renames");
    out->cache = ARENA_NEW(arena, struct draft_cache);
    out->cache->arena = arena;
    out->state_key = kv_get(kv, draft_key(arena, id, "/state"), 0);
    state = parse_object(out->state_key, arena);
    for (enum draft_state s = DRAFT_OPEN; state && s <= DRAFT_FAILED; s++)
        if (span_equal(jdoc_get_text(state, "state"), draft_state_name(s)))
            out->state = s;
    if (state) {
        out->at_ms = jdoc_get_uint(state, "at_ms", 0);
        out->scheduled_edit = jdoc_get_uint(state, "edit", 0);
        out->since_ms = jdoc_get_uint(
            state, "since_ms", out->state == DRAFT_SCHEDULED ? kv_updated_ms(out->state_key) : 0);
        out->rolls_out = jdoc_get_bool(state, "rolls_out");
        out->forced = jdoc_get_bool(state, "force");
        out->now = jdoc_get_bool(state, "now");
        out->why = jdoc_get_text(state, "why");
        out->emergency = jdoc_get_text(state, "emergency");
        out->batch = jdoc_get_uint(state, "batch", 0);
        read_rollback(kv, state, out);
        draft_refresh_state_from_its_rollout(kv, out, arena);
    }
    return jdoc_is(out->changes, JDOC_ARRAY) && jdoc_is(out->base, JDOC_ARRAY) &&
           out->base->n == out->changes->n && out->changes->n <= DRAFT_CHANGES_MAX &&
           environment_name_is_valid(out->environment);
}

/* Returns the length of the JSON object that `text` starts with, or 0. */
static size_t object_length(struct span text)
{
    size_t depth = 0;
    bool in_string = false;
    for (size_t i = 0; i < text.len; i++) {
        uint8_t byte = text.data[i];
        if (in_string && byte == '\\')
            i++;
        else if (byte == '"')
            in_string = !in_string;
        else if (!in_string && byte == '{')
            depth++;
        else if (!in_string && byte == '}' && depth-- <= 1)
            return i + 1;
    }
    return 0;
}

/* The record is cut after its first change and closed again. If it was not written by put_record,
 * the result is probably no JSON, and the caller must read all of it. */
struct span draft_peek_first_key(const struct kv_version *record, struct arena *arena)
{
    struct span text = kv_value(record), name = SPAN(",\"changes\":[");
    const uint8_t *at = text.len ? memmem(text.data, text.len, name.data, name.len) : NULL;
    struct change_set c = { .n = 0 };
    struct jdoc_fault fault;
    struct jdoc *head;
    if (!at)
        return SPAN_NONE;
    size_t start = (size_t)(at - text.data) + name.len;
    text.len = start + object_length(span_from(text, start));
    if (jdoc_read(ARENA_JOIN(arena, text, SPAN("]}")), arena, &head, &fault) != ERR_OK)
        return SPAN_NONE;
    struct draft d = { .changes = jdoc_get_typed(head, "changes", JDOC_ARRAY),
                       .environment = jdoc_get_text(head, "environment") };
    if (d.changes)
        draft_parse_changes(&c, &d, arena);
    return c.n && !c.n_faults ? c.items[0].key : SPAN_NONE;
}

int64_t draft_id_of_state_key(struct span key)
{
    struct span rest = span_from(key, keys_prefix(KEYS_DRAFT).len), state = SPAN("/state");
    int64_t id;
    bool is = rest.len == 16 + state.len && span_equal(span_from(rest, 16), state) &&
              number_read(span_of(rest.data, 16), &id);
    return is ? id : 0;
}

struct span draft_author(const struct kv *kv, const struct kv_version *v)
{
    struct span by = kv_author(kv, v);
    return by.len ? by : SPAN("anonymous");
}

void draft_load_events(const struct kv *kv, struct draft *d, struct arena *arena)
{
    struct kv_range r = { .key = draft_key(arena, d->id, "/0"),
                          .range_end = draft_key(arena, d->id, "/:"),
                          .limit = DRAFT_EVENTS_MAX };
    struct kv_range_result found;
    enum err e = kv_range(kv, &r, arena, &found);
    CHECK(e == ERR_OK);
    d->events = ARENA_ARRAY(arena, struct draft_event, found.n);
    for (size_t i = 0; i < found.n; i++) {
        const struct jdoc *o = parse_object(found.items[i], arena);
        if (!o)
            continue;
        d->events[d->n_events++] = (struct draft_event){ .stands = found.items[i],
                                                         .type = jdoc_get_text(o, "type"),
                                                         .text = jdoc_get_text(o, "text"),
                                                         .by = draft_author(kv, found.items[i]),
                                                         .edit = jdoc_get_uint(o, "edit", 0),
                                                         .at_ms = kv_updated_ms(found.items[i]) };
        d->events[d->n_events - 1].dependencies = jdoc_get_text(o, "dependencies");
        d->events[d->n_events - 1].author_too = jdoc_get_bool(o, "author_too");
        d->events[d->n_events - 1].reached = jdoc_member(o, SPAN("reached"));
    }
}
