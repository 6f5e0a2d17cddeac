/* Makes a "stop" win against whatever a second home region did without knowing of it.
 *
 * A stop switches a flag off, rolls a rollout back, or rejects a draft or ends its schedule. It is
 * a revocation (revocation.c) of the grant GRANT_RUNS of the flag's or the state's key, and its
 * marker holds the value that the stop wrote.
 *
 * The other home may have finished the rollout or published the draft. Such a transaction therefore
 * leaves a GRANT_UNDO marker for each key that it changed, with the key's previous value. If a stop
 * applies to it, the home writes these values back, except where the key was written since.
 *
 * After a failover, a user may repeat a lost stop and later lift it, by switching the flag on or by
 * scheduling or publishing the draft. That leaves a GRANT_LIFTED marker, which ends all earlier
 * stops, as it would in one cluster.
 *
 * A draft whose publication was undone must be edited before it is published again. After a
 * region's removal these markers are kept for 7 days. A later recovery undoes no publication, and
 * may switch a flag off again. */
#include "core/flagset/flagset.h"
#include "core/flagset/switch.h"
#include "core/region/access/grant.h"
#include "core/region/access/marker.h"
#include "wire/jdoc/jdoc.h"

/* The state of a tracked key. IDLE is an open or failed draft, or a key that does not exist. */
enum phase { IDLE, SCHEDULED, RUNNING, FINISHED, STOPPED, IN_BATCH };

static bool is_flag(struct span key)
{
    return span_starts(key, keys_prefix(KEYS_FLAG));
}

static bool is_draft(struct span key)
{
    return span_starts(key, keys_prefix(KEYS_DRAFT)) && keys_is_internal(key);
}

bool stop_is_tracked(const struct region_state *s, uint8_t space, struct span key)
{
    return s->features.stops && space == REGION_KEY && regions_all_confirmed_version(s->table) &&
           (is_flag(key) || is_draft(key) || span_starts(key, keys_prefix(KEYS_ROLLOUT_STATE)));
}

static bool is_off(struct span flag, struct arena *arena)
{
    return flagset_is_flag_switched_off(flag, arena) && !flagset_is_killed_but_on(flag, arena);
}

static enum phase phase_of(struct span key, struct span value, struct arena *arena)
{
    static const struct {
        const char *name;
        enum phase phase;
    } states[] = { { "open", IDLE },     { "failed", IDLE },        { "scheduled", SCHEDULED },
                   { "done", FINISHED }, { "published", FINISHED }, { "rejected", STOPPED },
                   { "undone", STOPPED } };
    struct jdoc *state;
    struct jdoc_fault fault;
    if (value.len && is_flag(key))
        return is_off(value, arena) ? STOPPED : RUNNING;
    if (!value.len || jdoc_read(value, arena, &state, &fault) != ERR_OK)
        return IDLE;
    for (size_t i = 0; i < sizeof(states) / sizeof(*states); i++)
        if (span_is(jdoc_get_text(state, "state"), states[i].name))
            return states[i].phase;
    /* Below cluster version 33, a large draft was published in many transactions. */
    return jdoc_get(state, "batch") ? IN_BATCH : RUNNING;
}

bool stop_holds(const struct region_state *s, const struct region_entry *e)
{
    struct arena arena;
    arena_open_small(&arena, s->alloc);
    bool holds = phase_of(e->key, e->value, &arena) == STOPPED;
    arena_close(&arena);
    return holds;
}

/* Decodes a GRANT_UNDO marker. The result has the key's previous value and version, and the stamp,
 * time and author of the write that replaced it. */
static bool read_undo(const struct non_kv_item *x, struct region_entry *out)
{
    struct marker m;
    if (!marker_read(x, &m))
        return false;
    struct decoder in = { .rest = m.replacement };
    region_entry_decode(&in, out);
    return decoder_consumed_all_input(&in);
}

/* Compares no stamps, because a write gets a new one when it is replicated again. */
static bool is_same_write(const struct region_entry *a, const struct region_entry *b)
{
    return a->there && !a->fate && a->time_ms == b->time_ms && span_equal(a->author, b->author);
}

static bool is_in_effect(const struct region_entry *now, const struct region_entry *undo)
{
    return is_same_write(now, undo) &&
           (now->there != undo->there || !span_equal(now->value, undo->value));
}

/* ---- writing markers ---- */

/* True if another home has finished the job `key`, and its values have arrived here. They end the
 * job here too, which is no stop. */
static bool has_taken_effect(const struct region_state *s, struct span key)
{
    struct items undos = { 0 };
    struct region_entry undo;
    bool found = false;
    marker_find(s, REGION_KEY, key, &(uint64_t){ GRANT_UNDO }, &undos);
    for (size_t i = 0; !found && i < undos.list.n; i++) {
        if (!read_undo(undos.list.items[i], &undo))
            continue;
        struct region_entry now = region_find_replicated_entry_by_key(s, REGION_KEY, undo.key);
        found = keys_is_history_retained(undo.key) && is_in_effect(&now, &undo);
    }
    VEC_CLOSE(&undos.list, s->alloc);
    return found;
}

static void queue_undo(struct region_state *s, struct span job, const struct kv_change *change)
{
    struct region_entry now = region_entry_from_kv_version(s, change->now), undo = now;
    struct buf bytes;
    if (span_starts(now.key, keys_prefix(KEYS_DRAFT_DUE)) ||
        span_equal(now.key, keys_prefix(KEYS_FENCE)) ||
        region_get_replication_group_of_key(s->table, now.key) != AUTH_GROUP)
        return;
    undo.there = THERE_DELETED;
    if (change->prev)
        undo = region_entry_from_kv_version(s, change->prev);
    region_entry_set_stamp(s, AUTH_GROUP, s->stamp.hlc, &undo);
    undo.time_ms = now.time_ms;
    undo.author = now.author;
    buf_open(&bytes, s->alloc);
    region_entry_encode(&undo, &bytes);
    marker_add(s, &(struct marker){ REGION_KEY, job, GRANT_UNDO, buf_all(&bytes) });
    buf_close(&bytes);
}

/* An open draft has a state only if it has followed other scheduled drafts. */
static bool is_open(struct span state)
{
    return !state.len || span_starts(state, SPAN("{\"state\":\"open\",\"since_ms\":"));
}

static bool is_stop(struct span key, enum phase was, enum phase is, struct span before,
                    struct span after)
{
    /* Editing a flag that is off is no stop, but switching it off again is one. */
    if (is == STOPPED)
        return was != STOPPED || span_equal(before, after);
    /* A schedule is canceled or moved, or a draft's rollout is rolled back. */
    return is_draft(key) &&
           (was == SCHEDULED ? is_open(after) || is == SCHEDULED : was == RUNNING && is == IDLE);
}

static bool is_lift(struct span key, enum phase was, enum phase is)
{
    return is != IDLE && is != STOPPED &&
           (is_flag(key) ? was == STOPPED : is_draft(key) && was == IDLE);
}

void stop_queue_markers(struct region_state *s, const struct kv_change *changes, size_t n, size_t i)
{
    struct region_entry e = region_entry_from_kv_version(s, changes[i].now);
    struct arena arena;
    if (!stop_is_tracked(s, REGION_KEY, e.key))
        return;
    arena_open_small(&arena, s->alloc);
    struct span before = changes[i].prev ? kv_value(changes[i].prev) : SPAN_NONE;
    enum phase was = phase_of(e.key, before, &arena), is = phase_of(e.key, e.value, &arena);
    bool stops = is_stop(e.key, was, is, before, e.value);
    /* Going on after a stop is deliberate, because the writer has seen the stop. */
    if (is != STOPPED && (was == STOPPED || (is != IDLE && (is != was || stops))))
        marker_note_grant(s, &e, GRANT_RUNS);
    if (is_lift(e.key, was, is))
        marker_add(s, &(struct marker){ REGION_KEY, e.key, GRANT_LIFTED, SPAN_NONE });
    /* A moved schedule that collides with another home's work leaves the draft open. */
    if (stops && !has_taken_effect(s, e.key))
        marker_add(s, &(struct marker){ REGION_KEY, e.key, GRANT_RUNS,
                                        is == SCHEDULED ? SPAN_NONE : e.value });
    for (size_t j = 0; is == FINISHED && was != IN_BATCH && j < n; j++)
        if (j != i)
            queue_undo(s, e.key, &changes[j]);
    arena_close(&arena);
}

/* ---- enforcing markers ---- */

/* Finds the newest of `stops` that the writer of `e` did not know. Its value is that of the marker.
 * The result's `there` is 0 if there is none. */
static struct region_entry find_stop(const struct region_state *s, const struct items *stops,
                                     const struct region_entry *e,
                                     const struct version_vector *before)
{
    struct region_entry newest = { 0 };
    struct marker m;
    for (size_t i = 0; i < stops->list.n; i++) {
        struct region_entry stop = region_entry_from_non_kv_item(s, stops->list.items[i]);
        if (stop.fate || stop.hlc < newest.hlc || !marker_read(stops->list.items[i], &m) ||
            (e->there ? !marker_applies(s, e, &stop, GRANT_RUNS, before)
                      : marker_was_regranted(s, e, GRANT_RUNS, stop.hlc)))
            continue;
        newest = stop;
        newest.value = m.replacement;
    }
    return newest;
}

/* Writes `value` in place of `e`, or deletes the key if `there` says so. */
static void replace(struct region_state *s, struct region_entry e, struct region_entry value,
                    const struct region_entry *stop)
{
    if (e.there != THERE_VALUE) {
        e.count = value.count;
        e.version = 0;
    }
    struct region_entry next = {
        .key = e.key, .there = value.there, .type = value.type, .value = value.value
    };
    marker_overwrite(s, &e, &next, stop);
}

static void undo_write(struct region_state *s, const struct region_entry *undo,
                       const struct region_entry *stop, struct arena *arena)
{
    struct region_entry now = region_find_replicated_entry_by_key(s, REGION_KEY, undo->key);
    /* If the write has lost a conflict, restoring that must not bring it back either. */
    region_delete_stored_conflict(s, undo);
    bool switches_on = is_flag(now.key) && undo->there == THERE_VALUE && is_off(now.value, arena) &&
                       !is_off(undo->value, arena);
    if (revocation_is_enforced_by_local_region(s) && is_in_effect(&now, undo) && !switches_on)
        replace(s, now, *undo, stop);
}

/* Undoes the transactions that finished the job `e` in spite of a stop. Returns true if `e` itself
 * was written by one of them. */
static bool undo_finished(struct region_state *s, const struct items *stops,
                          const struct region_entry *e, const struct version_vector *before,
                          struct arena *arena)
{
    struct items undos = { 0 };
    struct region_entry undo;
    bool undone = false;
    marker_find(s, REGION_KEY, e->key, &(uint64_t){ GRANT_UNDO }, &undos);
    for (size_t i = 0; i < undos.list.n; i++) {
        struct region_entry finish = region_entry_from_non_kv_item(s, undos.list.items[i]);
        finish.key = e->key;
        struct region_entry stop = find_stop(s, stops, &finish, before);
        if (!stop.there || !read_undo(undos.list.items[i], &undo))
            continue;
        undo_write(s, &undo, &stop, arena);
        undone = undone || is_same_write(e, &undo);
    }
    VEC_CLOSE(&undos.list, s->alloc);
    return undone;
}

/* Returns `flag`, switched off in the way that `off` is. */
static struct span switch_off(const struct region_state *s, struct span flag, struct span off,
                              struct arena *arena)
{
    struct span next = flagset_keep_kill_switch(off, flag, arena);
    if (!next.len)
        next = flagset_apply_kill_switch(flag, off, arena);
    next = is_off(next, arena) ? next : flagset_disable(flag, arena);
    return s->features.whole_switch && flagset_switch_of(off, arena) == FLAG_SWITCHED_OFF
               ? flagset_set_switch(next, flagset_serves_off_variant(next, arena), arena)
               : next;
}

static bool must_stop(const struct region_state *s, const struct region_entry *e,
                      const struct region_entry *stop, bool undone, struct arena *arena)
{
    enum phase is = phase_of(e->key, e->value, arena);
    /* A definition that merely says "off" is undone by the next one, unlike the switch. */
    if (is == STOPPED && is_flag(e->key) && s->features.whole_switch)
        return flagset_switch_of(stop->value, arena) > flagset_switch_of(e->value, arena);
    if (is != IDLE)
        return is == SCHEDULED || is == RUNNING || (is == FINISHED && undone);
    /* Only a rejection changes an open draft. */
    struct span draft = span_of(e->key.data, e->key.len - strlen("/state"));
    return is_draft(e->key) && phase_of(e->key, stop->value, arena) == STOPPED &&
           kv_get(s->kv, draft, 0);
}

/* Removes the stops that the writer of `e` has lifted. A rejection is final. This compares wall
 * clock times, because a marker gets a new stamp when it is replicated again. */
static void drop_lifted(const struct region_state *s, const struct region_entry *e,
                        struct items *stops, struct arena *arena)
{
    struct items lifts = { 0 };
    struct marker m;
    int64_t lifted_ms = 0;
    size_t n = 0;
    marker_find(s, REGION_KEY, e->key, &(uint64_t){ GRANT_LIFTED }, &lifts);
    for (size_t i = 0; i < lifts.list.n; i++) {
        struct region_entry lift = region_entry_from_non_kv_item(s, lifts.list.items[i]);
        if (!lift.fate && lift.origin == e->origin && lift.time_ms > lifted_ms)
            lifted_ms = lift.time_ms;
    }
    for (size_t i = 0; i < stops->list.n; i++) {
        struct non_kv_item *x = stops->list.items[i];
        if (x->time_ms >= lifted_ms || (is_draft(e->key) && marker_read(x, &m) &&
                                        phase_of(e->key, m.replacement, arena) == STOPPED))
            stops->list.items[n++] = x;
    }
    stops->list.n = n;
    VEC_CLOSE(&lifts.list, s->alloc);
}

void stop_enforce(struct region_state *s, struct span key, const struct version_vector *before)
{
    struct items stops = { 0 };
    struct arena arena;
    marker_find(s, REGION_KEY, key, &(uint64_t){ GRANT_RUNS }, &stops);
    if (!stops.list.n)
        return;
    arena_open_small(&arena, s->alloc);
    struct region_entry e = region_find_replicated_entry_by_key(s, REGION_KEY, key);
    drop_lifted(s, &e, &stops, &arena);
    bool undone = undo_finished(s, &stops, &e, before, &arena);
    struct region_entry stop = find_stop(s, &stops, &e, before);
    if (stop.there && !e.fate && revocation_is_enforced_by_local_region(s) &&
        must_stop(s, &e, &stop, undone, &arena)) {
        struct region_entry next = { .type = KV_JSON, .value = stop.value };
        if (is_flag(key))
            next.value = switch_off(s, e.value, stop.value, &arena);
        next.there = next.value.len ? THERE_VALUE : THERE_DELETED;
        if (next.value.len || !is_flag(key))
            replace(s, e, next, &stop);
    }
    arena_close(&arena);
    VEC_CLOSE(&stops.list, s->alloc);
}
