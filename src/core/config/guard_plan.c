/* Merges the rollout plans of all guards that a change reaches. The result has every gate of every
 * plan and the strictest of their settings, so that no guard can weaken another. */
#include "core/config/impact.h"
#include "core/rollout/rollout.h"

enum preference { OUTERMOST, LARGEST, SMALLEST };
static const struct {
    const char *name;
    enum preference prefer;
} fields[] = { { "waves", LARGEST },        { "bake_s", LARGEST },
               { "errors_max", SMALLEST },  { "restarts_percent", SMALLEST },
               { "unhealthy_s", SMALLEST }, { "away_s", SMALLEST },
               { "beside", SMALLEST },      { "by", OUTERMOST },
               { "hours", OUTERMOST },      { "reporters", OUTERMOST } };
enum { FIELDS = sizeof(fields) / sizeof(fields[0]) };

struct merged_plan {
    const struct jdoc *values[FIELDS];
    size_t name_lengths[FIELDS]; /* of the guard that each value comes from */
    struct jdoc gates;           /* a "gates" field whose items are those below */
    struct jdoc items[ROLLOUT_GATES_MAX + 1];
};

static bool is_equal(const struct jdoc *a, const struct jdoc *b)
{
    uint64_t steps = 0;
    return jdoc_compare(a, b, &steps, UINT64_MAX) == 0;
}

static int64_t magnitude(const struct jdoc *v)
{
    int64_t count;
    if (v->type == JDOC_ARRAY)
        return v->n;
    return jdoc_count(v, &count) ? count : v->truth;
}

static void merge_gates(struct merged_plan *all, const struct jdoc *gates)
{
    uint32_t n = all->gates.n;
    for (uint32_t i = 0; i < gates->n && n <= ROLLOUT_GATES_MAX; i++) {
        bool known = false;
        for (uint32_t k = 0; k < n && !known; k++)
            known = is_equal(&all->items[k], &gates->items[i]);
        if (!known)
            all->items[n++] = gates->items[i];
    }
    all->gates = *gates;
    all->gates.items = all->items;
    all->gates.n = n;
}

static void merge_plan(struct merged_plan *all, const struct jdoc *plan, size_t name_length)
{
    for (uint32_t i = 0; i < plan->n; i++)
        if (span_is(plan->items[i].name, "gates"))
            merge_gates(all, &plan->items[i]);
    for (size_t i = 0; i < FIELDS; i++) {
        const struct jdoc *v = jdoc_get(plan, fields[i].name), *best = all->values[i];
        if (!v || (best && fields[i].prefer == OUTERMOST && name_length >= all->name_lengths[i]) ||
            (best && fields[i].prefer == LARGEST && magnitude(v) <= magnitude(best)) ||
            (best && fields[i].prefer == SMALLEST && magnitude(v) >= magnitude(best)))
            continue;
        all->values[i] = v;
        all->name_lengths[i] = name_length;
    }
}

/* Merges the plans of one value, and returns the innermost or NULL. */
static const struct jdoc *merge_value(struct merged_plan *all, struct guard_walk *w, bool *guarded)
{
    const struct jdoc *innermost = NULL;
    while (guard_walk_next(w)) {
        *guarded = *guarded || w->guard.rollout;
        if (!jdoc_is(w->guard.rollout, JDOC_OBJECT))
            continue;
        innermost = innermost ? innermost : w->guard.rollout;
        if (!w->repeated)
            merge_plan(all, w->guard.rollout, w->name.len);
    }
    return innermost;
}

const char *guard_merge_plans(struct impact *m, struct rollout_plan *plan, bool *fixed,
                              struct arena *arena)
{
    struct merged_plan *all = ARENA_NEW(arena, struct merged_plan);
    const struct jdoc *written = NULL;
    const char *why = NULL;
    *fixed = false;
    for (const struct impact_value *v = m->values; v && !m->over; v = v->next) {
        struct guard_walk w = { .impact = m, .value = v, .arena = arena };
        const struct jdoc *own = merge_value(all, &w, &plan->guarded);
        *fixed = *fixed || own;
        if (!own || !v->direct)
            continue;
        if (written && written != own && !is_equal(written, own))
            return "the guards of these keys set different plans";
        written = own;
    }
    if (m->over)
        return IMPACT_OVER_MESSAGE;
    if (all->gates.n > ROLLOUT_GATES_MAX)
        return "the guards that this change reaches have more than 8 different gates together";
    if (all->gates.n)
        why = rollout_plan_parse_field(plan, &all->gates, arena);
    for (size_t i = 0; i < FIELDS && !why; i++)
        if (all->values[i])
            why = rollout_plan_parse_field(plan, all->values[i], arena);
    return why;
}
