/* Reads a stored draft: its record, its state, and its comments and reviews. */
#include "base/check.h"
#include "core/config/change/draft_conflicts.h"

static struct jdoc *parse_object(const struct kv_version *v, struct arena *arena)
{
    struct jdoc *out;
    struct jdoc_fault error;
    bool good = v && jdoc_read(kv_value(v), arena, &out, &error) == ERR_OK;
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
    out->state_key = kv_get(kv, draft_key(arena, id, "/state"), 0);
    state = parse_object(out->state_key, arena);
    for (enum draft_state s = DRAFT_OPEN; state && s <= DRAFT_FAILED; s++)
        if (span_equal(jdoc_get_text(state, "state"), draft_state_name(s)))
            out->state = s;
    if (state) {
        out->at_ms = jdoc_get_uint(state, "at_ms", 0);
        out->scheduled_edit = jdoc_get_uint(state, "edit", 0);
        out->forced = jdoc_get_bool(state, "force");
        out->now = jdoc_get_bool(state, "now");
        out->why = jdoc_get_text(state, "why");
        out->batch = jdoc_get_uint(state, "batch", 0);
        read_rollback(kv, state, out);
        draft_refresh_state_from_its_rollout(kv, out, arena);
    }
    return jdoc_is(out->changes, JDOC_ARRAY) && jdoc_is(out->base, JDOC_ARRAY) &&
           out->base->n == out->changes->n && out->changes->n <= DRAFT_CHANGES_MAX &&
           environment_name_is_valid(out->environment);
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
