/* The events of drafts and rollouts. Each changes a set of keys, which may belong to several
 * projects and environments. */
#include "core/event/event_int.h"
#include "base/format.h"
#include "base/number.h"
#include "base/sort.h"
#include "base/text.h"
#include "core/config/config.h"
#include "core/config/restore/emergency.h"
#include "core/project/project.h"
#include "core/rollout/rollout.h"

enum { NAMES_LISTED = 3, COSTLY_BYTES = 16 << 10, DRAFT_ID_DIGITS = 16 };

/* ---- one event for each project and environment ---- */

struct member {
    struct span key, project, environment, name;
};

static int compare_members(const void *left, const void *right)
{
    const struct member *a = left, *b = right;
    int order = span_compare(a->project, b->project);
    return order ? order : span_compare(a->environment, b->environment);
}

static struct member member_of(const struct kv *kv, struct span key, struct arena *arena)
{
    struct event e = { 0 };
    (void)event_subject_of_key(key, &e);
    return (struct member){
        .key = key,
        .project = e.project.len && project_exists(kv, e.project) ? e.project : SPAN_NONE,
        .environment =
            e.name_space.len ? event_environment_of_secret(kv, &e, arena) : e.environment,
        .name = e.kind == EVENT_FLAGSET_CREATED ? SPAN("the shared segments") : e.object
    };
}

/* Returns the parts of the set, as events without a kind. A part's object is its first name, and
 * its details are like "a, b, c and 2 more". If `also` is not empty, each part has that key too. */
static struct events split(const struct kv *kv, struct event_keys all, struct span also,
                           struct arena *arena)
{
    struct member *members = ARENA_ARRAY(arena, struct member, all.n + 1);
    struct sort_entry *sorted = ARENA_ARRAY(arena, struct sort_entry, 2 * all.n + 1);
    struct span *keys = ARENA_ARRAY(arena, struct span, 2 * all.n + 1);
    size_t n_parts = 0;
    for (size_t i = 0; i < all.n; i++) {
        members[i] = member_of(kv, all.items[i], arena);
        sorted[i] = (struct sort_entry){ 0, &members[i] };
    }
    sort_by_rank(sorted, all.n, compare_members, sorted + all.n);
    for (size_t i = 0; i < all.n; i++)
        n_parts += !i || compare_members(sorted[i - 1].item, sorted[i].item);
    struct events out = { ARENA_ARRAY(arena, struct event, n_parts + 1), 0 };
    for (size_t i = 0, n; i < all.n; i += n, keys += n + 1) {
        const struct member *first = sorted[i].item;
        struct span names = first->name;
        for (n = 0; i + n < all.n && !compare_members(first, sorted[i + n].item); n++) {
            const struct member *m = sorted[i + n].item;
            keys[n] = m->key;
            if (n && n < NAMES_LISTED)
                names = ARENA_JOIN(arena, names, SPAN(", "), m->name);
        }
        if (n > NAMES_LISTED)
            names = ARENA_JOIN(arena, names,
                               arena_format_span(arena, " and %zu more", n - NAMES_LISTED));
        keys[n] = also;
        out.items[out.n++] =
            (struct event){ .project = first->project,
                            .environment = first->environment,
                            .object = first->name,
                            .details = names,
                            .is_of_set = true,
                            .keys = { keys, n + (also.len > 0) },
                            .reason_keys = { all.items, n_parts > 1 ? all.n : 0 } };
    }
    return out;
}

/* ---- drafts ---- */

/* Returns the draft of a key below KEYS_DRAFT, or 0, and sets *suffix to what follows its ID. */
static int64_t draft_of_key(struct span key, struct span *suffix)
{
    struct span prefix = keys_prefix(KEYS_DRAFT);
    int64_t id;
    if (!span_starts(key, prefix) || key.len < prefix.len + DRAFT_ID_DIGITS ||
        !number_read(span_of(key.data + prefix.len, DRAFT_ID_DIGITS), &id))
        return 0;
    *suffix = span_from(key, prefix.len + DRAFT_ID_DIGITS);
    return id;
}

int64_t event_draft_of_state_key(struct span key)
{
    struct span suffix;
    int64_t id = draft_of_key(key, &suffix);
    return id && span_is(suffix, "/state") ? id : 0;
}

/* Returns the draft's record or state as of `write`, or just before it if it is a deletion. */
static const struct kv_version *draft_part_at(const struct kv *kv, int64_t id, const char *suffix,
                                              const struct kv_version *write, struct arena *arena)
{
    const struct kv_version *v = NULL;
    (void)kv_versions(kv, draft_key(arena, id, suffix), write->mod_revision - write->tombstone, &v,
                      1);
    return v && !v->tombstone ? v : NULL;
}

const struct kv_version *event_draft_record(const struct kv *kv, const struct kv_version *write,
                                            struct arena *arena)
{
    struct span suffix;
    int64_t id = draft_of_key(kv_key(write), &suffix);
    return id ? draft_part_at(kv, id, "", write, arena) : NULL;
}

bool event_is_costly(const struct kv *kv, const struct kv_version *write, struct arena *arena)
{
    const struct kv_version *record = event_draft_record(kv, write, arena);
    return record && record->value_size > COSTLY_BYTES;
}

static enum event_kind kind_of_record(const struct event_write *w, int64_t id)
{
    const struct kv_version *stored = draft_part_at(w->kv, id, "/state", w->now, w->arena);
    struct span state = jdoc_get_text(event_parse_object(stored, w->arena), "state");
    if (span_equal(state, draft_state_name(DRAFT_PUBLISHED)) ||
        span_equal(state, draft_state_name(DRAFT_REJECTED)))
        return EVENT_KINDS; /* It is an emergency's record, or the removal of a finished draft. */
    return w->now->tombstone        ? EVENT_DRAFT_WITHDRAWN
           : kv_is_creation(w->now) ? EVENT_DRAFT_PROPOSED
                                    : EVENT_DRAFT_EDITED;
}

/* A rejection has its event in the review, or in the rollout that was rolled back. */
static enum event_kind kind_of_state(const struct event_write *w, struct span *reason)
{
    const struct jdoc *doc = event_parse_object(w->now, w->arena);
    struct span state = jdoc_get_text(doc, "state");
    if (span_equal(state, draft_state_name(DRAFT_PUBLISHED)))
        return emergency_project_of(w->now, w->arena).len ? EVENT_EMERGENCY : EVENT_DRAFT_PUBLISHED;
    if (span_equal(state, draft_state_name(DRAFT_SCHEDULED)))
        return EVENT_DRAFT_SCHEDULED;
    *reason = jdoc_get_text(doc, "why");
    return span_equal(state, draft_state_name(DRAFT_FAILED)) && span_is(w->base.actor, "schedule")
               ? EVENT_DRAFT_FAILED
               : EVENT_KINDS;
}

static enum event_kind kind_of_review(const struct event_write *w, int64_t id,
                                      const struct kv_version *record, struct span *reason)
{
    const struct kv_version *state = draft_part_at(w->kv, id, "/state", w->now, w->arena);
    const struct jdoc *doc = event_parse_object(w->now, w->arena);
    struct span type = jdoc_get_text(doc, "type"), actor = w->base.actor;
    *reason = jdoc_get_text(doc, "text");
    if (span_is(type, "approve"))
        return emergency_project_of(state, w->arena).len ? EVENT_EMERGENCY_REVIEWED
                                                         : EVENT_DRAFT_APPROVED;
    if (!span_is(type, "reject"))
        return EVENT_KINDS;
    return actor.len && span_equal(actor, kv_author(w->kv, record)) ? EVENT_DRAFT_WITHDRAWN
                                                                    : EVENT_DRAFT_REJECTED;
}

static struct event_keys keys_of_draft(const struct jdoc *record, struct arena *arena)
{
    struct draft d = { .changes = jdoc_get_typed(record, "changes", JDOC_ARRAY),
                       .environment = jdoc_get_text(record, "environment") };
    struct change_set c = { .n = 0 };
    if (d.changes && d.changes->n <= DRAFT_CHANGES_MAX)
        draft_parse_changes(&c, &d, arena);
    struct span *keys = ARENA_ARRAY(arena, struct span, c.n + 1);
    size_t n = 0;
    for (size_t i = 0; i < c.n; i++)
        if (c.items[i].key.len)
            keys[n++] = c.items[i].key;
    return (struct event_keys){ keys, n };
}

/* True for a title like those that the server makes up: a verb, the name of a change, and then at
 * most "and N more" and "in ENVIRONMENT". */
static bool only_names_changes(const struct jdoc *record, struct span title)
{
    const struct jdoc *changes = jdoc_get_typed(record, "changes", JDOC_ARRAY);
    if (jdoc_get(record, "renames"))
        return span_starts(title, SPAN("Rename "));
    span_cut(&title, ' ');
    struct span name = span_cut(&title, ' ');
    while (span_is(name, "on") || span_is(name, "off") || span_is(name, "back") ||
           span_is(name, "secret"))
        name = span_cut(&title, ' ');
    for (int i = span_starts(title, SPAN("and ")) ? 3 : 0; i > 0; i--)
        span_cut(&title, ' ');
    for (int i = span_starts(title, SPAN("in ")) ? 2 : 0; i > 0; i--)
        span_cut(&title, ' ');
    for (size_t i = 0; name.len && !title.len && changes && i < changes->n; i++)
        if (span_equal(name, jdoc_get_text(&changes->items[i], "key")) ||
            span_equal(name, jdoc_get_text(&changes->items[i], "path")))
            return true;
    return false;
}

/* An emergency's title is its reason. Why a draft was proposed does not say why a reviewer accepted
 * it, or why it was dropped. */
static struct span reason_of_author(const struct jdoc *record, enum event_kind kind)
{
    struct span log = jdoc_get_text(record, "change_log"), title = jdoc_get_text(record, "title");
    if (kind == EVENT_EMERGENCY)
        return title;
    if (kind == EVENT_DRAFT_APPROVED || kind == EVENT_EMERGENCY_REVIEWED ||
        kind == EVENT_DRAFT_REJECTED || kind == EVENT_DRAFT_WITHDRAWN)
        return SPAN_NONE;
    return log.len || only_names_changes(record, title) ? log : title;
}

struct events event_derive_draft(const struct event_write *w)
{
    struct span suffix, reason = SPAN_NONE;
    int64_t id = draft_of_key(w->base.key, &suffix);
    const struct kv_version *stored = id ? draft_part_at(w->kv, id, "", w->now, w->arena) : NULL;
    enum event_kind kind = !stored                     ? EVENT_KINDS
                           : !suffix.len               ? kind_of_record(w, id)
                           : span_is(suffix, "/state") ? kind_of_state(w, &reason)
                                                       : kind_of_review(w, id, stored, &reason);
    if (kind == EVENT_KINDS)
        return (struct events){ NULL, 0 };
    const struct jdoc *record = event_parse_object(stored, w->arena);
    reason = reason.len ? reason : reason_of_author(record, kind);
    struct events parts = split(w->kv, keys_of_draft(record, w->arena), kv_key(stored), w->arena);
    for (struct event *e = parts.items; e < parts.items + parts.n; e++) {
        e->kind = kind;
        e->revision = w->base.revision;
        e->at_ms = w->base.at_ms;
        e->actor = w->base.actor;
        e->key = w->base.key;
        e->number = id;
        e->object = arena_format_span(w->arena, "%lld", (long long)id);
        e->reason = reason;
    }
    return parts;
}

/* ---- rollouts ---- */

/* A step has the name of its action in event.def, except for a new wave. */
static enum event_kind kind_of_step(struct span what)
{
    if (span_is(what, "wave"))
        return EVENT_ROLLOUT_ADVANCED;
    for (enum event_kind k = EVENT_ROLLOUT_STARTED; k <= EVENT_ROLLOUT_DONE; k++)
        if (span_is(what, event_rows[k].action))
            return k;
    return EVENT_KINDS;
}

/* A new wave has only the wave's name in the place of a reason. A gate's reason begins with the
 * name of the gate, which tells a reader something only for a query or a hook. */
static struct span reason_of_step(const struct rollout_event *step, enum event_kind kind)
{
    struct span rest = step->why, gate = span_cut(&rest, ':');
    bool names_gate = span_is(gate, rollout_gate_name(ROLLOUT_CLIENTS)) ||
                      span_is(gate, rollout_gate_name(ROLLOUT_HEALTH)) ||
                      span_is(gate, rollout_gate_name(ROLLOUT_PERSON)) ||
                      span_is(gate, rollout_gate_name(ROLLOUT_METRIC));
    if (kind == EVENT_ROLLOUT_ADVANCED)
        return SPAN_NONE;
    return names_gate && rest.len && !step->by.len ? span_from(rest, 1) : step->why;
}

/* Returns the events of the steps from `first` on. */
static struct events list_steps(const struct kv *kv, const struct rollout *r, size_t first,
                                struct span key, struct arena *arena)
{
    struct span *keys = ARENA_ARRAY(arena, struct span, r->plan.n_changes + 1);
    for (size_t i = 0; i < r->plan.n_changes; i++)
        keys[i] = r->plan.changes[i].key;
    struct events parts =
        split(kv, (struct event_keys){ keys, r->plan.n_changes }, SPAN_NONE, arena);
    struct events out = { ARENA_ARRAY(arena, struct event, parts.n * r->state.n_log + 1), 0 };
    struct span id = arena_format_span(arena, "%lld", (long long)r->id);
    for (size_t i = first; i < r->state.n_log; i++) {
        const struct rollout_event *step = &r->state.log[i];
        enum event_kind kind = kind_of_step(step->what);
        const char *wave =
            arena_format(arena, ", wave %lld of %zu", (long long)step->wave, r->plan.n_waves);
        for (size_t k = 0; k < parts.n && kind != EVENT_KINDS; k++) {
            struct event *e = &out.items[out.n++];
            *e = parts.items[k];
            e->kind = kind;
            e->at_ms = step->at_ms;
            e->actor = step->by;
            e->key = key;
            e->number = r->id;
            e->entry = event_entry_id(id, (int64_t)i);
            e->reason = i ? reason_of_step(step, kind) : r->plan.change_log;
            e->details = arena_format_span(arena, "rollout %s%s", id.data, step->wave ? wave : "");
        }
    }
    return out;
}

struct events event_read_rollout_log(const struct kv *kv, const struct kv_version *v,
                                     struct arena *arena)
{
    const struct rollout *r = rollout_load(kv, rollout_id_from_state_key(v), 0, arena);
    return r ? list_steps(kv, r, 0, kv_key(v), arena) : (struct events){ NULL, 0 };
}

/* Returns the index of the first step that `before` lacks. A full log drops steps from its middle,
 * so the lengths do not tell. */
static size_t first_new_step(const struct rollout_state *now, const struct rollout_state *before)
{
    size_t at = 0;
    for (size_t i = 0; i < before->n_log && at < now->n_log; i++)
        at += before->log[i].at_ms == now->log[at].at_ms &&
              span_equal(before->log[i].what, now->log[at].what);
    /* While a rollout stays held, each new reason is logged as another step. */
    while (at < now->n_log && before->phase == ROLLOUT_HELD && span_is(now->log[at].what, "held"))
        at++;
    return at;
}

struct events event_derive_rollout(const struct event_write *w)
{
    const struct rollout *r =
        rollout_load(w->kv, rollout_id_from_state_key(w->now), w->base.revision, w->arena);
    struct rollout_state *before = ARENA_NEW(w->arena, struct rollout_state);
    if (!r || (w->before && !rollout_state_decode(kv_value(w->before), w->arena, before)))
        return (struct events){ NULL, 0 };
    struct events out =
        list_steps(w->kv, r, first_new_step(&r->state, before), w->base.key, w->arena);
    for (size_t i = 0; i < out.n; i++)
        out.items[i].revision = w->base.revision;
    return out;
}
