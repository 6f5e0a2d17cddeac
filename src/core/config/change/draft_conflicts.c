/* Finds the conflicts that keep a draft from being published. There are three kinds:
 * - One of the draft's keys was written after the draft was proposed.
 * - The draft overrides an inherited flag or segment that was written after the draft was proposed.
 *   The draft usually holds a copy of the older definition, which would undo that write.
 * - The draft would switch on an inherited flag that was switched off after the draft was
 *   proposed. */
#include "core/config/change/draft_conflicts.h"
#include "base/format.h"
#include "base/number.h"
#include "core/rollout/rollout.h"
#include "core/config/guard/impact.h"
#include "core/flagset/flagset.h"
#include "core/flagset/segment.h"

/* Computes the values affected by the change set's writes to flags and environment records, or
 * returns NULL if it has no such writes. Only these writes can make an environment use a different
 * definition of a flag. */
static struct impact *impact_on_flags(const struct change_set *c, const struct kv *kv,
                                      struct arena *arena)
{
    struct change_set *some = ARENA_NEW(arena, struct change_set);
    some->world = c->world;
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        if (span_starts(x->key, keys_prefix(KEYS_ENV)) ||
            span_starts(x->key, keys_prefix(KEYS_FLAG)))
            *change_set_add_item(some, arena) = *x;
    return some->n ? impact_compute_for_change_set(some, kv, arena) : NULL;
}

static bool is_off(struct impact *m, const struct impact_value *v, int side)
{
    return v->source[side].len &&
           value_memo_test(&m->memo, flagset_is_flag_switched_off, v->stored[side].value, m->arena);
}

/* True if the change replaces the flag `v` with a definition from another environment, and the new
 * definition is not switched off. For example, deleting an environment's own definition makes it
 * inherit its parent's. */
static bool replaces_flag(struct impact *m, const struct impact_value *v)
{
    return v->kind == LINK_FLAG && v->source[IMPACT_BEFORE].len && v->source[IMPACT_AFTER].len &&
           !span_equal(v->source[IMPACT_BEFORE], v->source[IMPACT_AFTER]) &&
           !is_off(m, v, IMPACT_AFTER);
}

static void add_replaced(struct draft_conflicts *all, struct span key, struct arena *arena)
{
    if (!all->first_replaced.len || span_compare(key, all->first_replaced) < 0)
        all->first_replaced = arena_copy(arena, key);
    if (span_compare(key, all->last_replaced) > 0)
        all->last_replaced = arena_copy(arena, key);
}

const char *draft_explain_changed_key(struct span key, struct arena *arena)
{
    enum reference_kind kind;
    struct span environment, name, what = span_from(key, KEYS_RESERVED.len);
    if (segment_key_split(key, &environment, &name) ||
        (link_parse_store_key(key, &kind, &environment, &name) && kind != LINK_RULE))
        what = arena_format_span(arena, "%.*s in %.*s", SPAN_ARG(name), SPAN_ARG(environment));
    else if (span_starts(key, keys_prefix(KEYS_SECRET)))
        what = ARENA_JOIN(arena, SPAN("secret "), span_from(key, keys_prefix(KEYS_SECRET).len));
    return arena_format(arena, "%.*s was changed since the draft was proposed: propose it again",
                        SPAN_ARG(what));
}

/* If `x` overrides an inherited flag or segment, returns the key whose write or deletion has
 * changed that definition since the draft was proposed. */
static struct span find_changed_original(const struct change *x, const struct draft *d,
                                         const struct kv *kv, struct arena *arena)
{
    enum reference_kind kind;
    struct span chain[ENVIRONMENT_LEVELS_MAX], name;
    if (x->deletes || !link_parse_store_key(x->key, &kind, &chain[0], &name) || kind != LINK_FLAG ||
        kv_get(kv, x->key, 0))
        return SPAN_NONE;
    size_t n = environment_load_current_ancestry(kv, chain[0], arena, chain);
    for (size_t i = 1; i < n; i++) {
        const struct kv_version *v;
        if (!kv_versions(kv, flagset_key(arena, chain[i], name), 0, &v, 1))
            continue;
        if (draft_key_is_newer(v, d->record))
            return kv_key(v);
        if (!v->tombstone)
            break;
    }
    return SPAN_NONE;
}

struct draft_conflicts draft_find_conflicts(const struct change_set *c, const struct draft *d,
                                            const struct kv *kv, struct arena *arena)
{
    struct draft_conflicts all = { .why = ARENA_ARRAY(arena, const char *, c->n + 1) };
    struct arena scratch;
    for (size_t i = 0; i < c->n; i++)
        if (draft_base_key_was_modified(d, i, kv, &c->items[i]))
            all.why[i] = draft_explain_changed_key(c->items[i].key, arena);
    arena_open(&scratch, arena->alloc);
    struct impact *m = impact_on_flags(c, kv, &scratch);
    for (const struct impact_value *v = m ? m->values : NULL; v; v = v->next) {
        if (!replaces_flag(m, v))
            continue;
        add_replaced(&all, v->source[IMPACT_BEFORE], arena);
        const struct kv_version *old = kv_get(kv, v->source[IMPACT_BEFORE], 0);
        if (!old || !draft_key_is_newer(old, d->record) ||
            !value_memo_test(&m->memo, flagset_is_flag_switched_off, kv_value(old), m->arena))
            continue;
        for (size_t i = 0; i < c->n; i++)
            if (!all.why[i] && span_equal(c->items[i].key, v->cause))
                all.why[i] = "it would switch on an inherited flag that was switched off since "
                             "this was proposed";
    }
    for (size_t i = 0; i < c->n; i++) {
        struct span key = find_changed_original(&c->items[i], d, kv, &scratch);
        if (key.len && !all.why[i])
            all.why[i] = draft_explain_changed_key(key, arena);
    }
    arena_close(&scratch);
    return all;
}

struct draft_rollback draft_describe_rollback(int64_t rollout, const struct rollout_state *end)
{
    struct span by = end->n_log ? end->log[end->n_log - 1].by : SPAN_NONE;
    return (struct draft_rollback){ true, rollout, by, by.len ? SPAN_NONE : end->gate };
}

void draft_refresh_state_from_its_rollout(const struct kv *kv, struct draft *d, struct arena *arena)
{
    struct span prefix = SPAN("rollout "); /* as written by draft_mark_rolling */
    if (d->state != DRAFT_ROLLING || !span_starts(d->why, prefix) ||
        !number_read(span_from(d->why, prefix.len), &d->rollout))
        return;
    const struct rollout *r = rollout_load(kv, d->rollout, 0, arena);
    if (r && r->overtaken.len) {
        const struct rollout_state *end = &rollout_get_with_effective_state(r, 0, arena)->state;
        d->state = DRAFT_REJECTED;
        d->rollback = draft_describe_rollback(r->id, end);
        d->why = end->why;
    }
}

bool draft_awaits_rollout_result(const struct kv *kv, const struct draft *d,
                                 const struct rollout *r, bool done, struct arena *arena)
{
    if (d->rollout == r->id)
        return true;
    /* The draft no longer refers to this rollout, but its state may still be wrong. When the home
     * region moves, two regions can end the same rollout differently: one aborts it and rejects the
     * draft, while the other completes it. The draft must then be marked as published,
     * unless it was edited after the rollout started. */
    const struct kv_version *plan =
        kv_get(kv, rollout_build_store_key(KEYS_ROLLOUT, r->id, "", arena), 0);
    return done && d->rollback.happened && plan && !draft_key_is_newer(d->record, plan);
}
