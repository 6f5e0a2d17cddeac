/* Merges the rollout plans of all guards that a change reaches. The result has every gate of every
 * plan. The outermost plan of a value holds together with its defaults, and an inner plan can only
 * make it stricter. */
#include "base/check.h"
#include "core/config/impact.h"
#include "core/rollout/rollout.h"

enum { DEFAULT_WAVES = 4 /* the usual number */, MERGE_COST = 1024 /* per plan and value */ };

enum preference { OUTERMOST, LARGEST, SMALLEST };
static const struct {
    const char *name;
    enum preference prefer;
    bool outer_only; /* no value is stricter than another, so an inner plan cannot set it */
} fields[] = { { "bake_s", LARGEST, false },
               { "errors_max", SMALLEST, false },
               { "restarts_percent", SMALLEST, false },
               { "unhealthy_s", SMALLEST, false },
               { "away_s", SMALLEST, false },
               { "beside", SMALLEST, false },
               { "hours", OUTERMOST, false },
               { "by", OUTERMOST, true },
               { "reporters", OUTERMOST, true } };
enum { FIELDS = sizeof(fields) / sizeof(fields[0]) };

struct merged_plan {
    const struct jdoc *defaults;
    const struct jdoc *values[FIELDS];
    size_t name_lengths[FIELDS]; /* of the guard that each value comes from */
    bool has_plan;
    const struct jdoc *waves; /* NULL for the default waves */
    struct span waves_guard;
    struct jdoc gates; /* a "gates" field whose items are those below */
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

static const struct jdoc *default_settings(struct arena *arena)
{
    struct rollout_plan *plan = ARENA_NEW(arena, struct rollout_plan);
    struct jdoc_fault fault;
    struct jdoc *out;
    struct buf b;
    struct jsonw w;
    rollout_plan_set_defaults(plan);
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    rollout_settings_write(&w, plan);
    jsonw_put_bool(&w, "beside", false);
    jsonw_object_end(&w);
    enum err e = jdoc_read(arena_take(arena, &b), arena, &out, &fault);
    CHECK(e == ERR_OK);
    return out;
}

static void merge_settings(struct merged_plan *all, const struct jdoc *plan, size_t name_length,
                           bool outermost)
{
    for (size_t i = 0; i < FIELDS; i++) {
        const struct jdoc *v = jdoc_get(plan, fields[i].name), *best = all->values[i];
        if (!v && outermost)
            v = jdoc_get(all->defaults, fields[i].name);
        if (!v || (fields[i].outer_only && !outermost) ||
            (best && fields[i].prefer == OUTERMOST && name_length >= all->name_lengths[i]) ||
            (best && fields[i].prefer == LARGEST && magnitude(v) <= magnitude(best)) ||
            (best && fields[i].prefer == SMALLEST && magnitude(v) >= magnitude(best)))
            continue;
        all->values[i] = v;
        all->name_lengths[i] = name_length;
    }
}

/* True if wave `a` is certainly no larger than wave `b`. */
static bool is_within(const struct jdoc *a, const struct jdoc *b)
{
    if (!b->n || is_equal(a, b))
        return true;
    const struct jdoc *size = b->n == 1 && !jdoc_get(a, "each") ? b->items : NULL;
    const struct jdoc *own = size ? jdoc_member(a, size->name) : NULL;
    uint64_t steps = 0;
    if (!jdoc_is(size, JDOC_NUMBER))
        return false;
    if (own)
        return jdoc_compare(own, size, &steps, UINT64_MAX) <= 0;
    own = jdoc_get(a, "count");
    return own && magnitude(own) == 1;
}

/* True if the list `a` is no faster than `b` at any wave. The default waves (NULL) depend on the
 * clients, so they compare only with a single wave for everybody. */
static bool is_as_gradual(const struct jdoc *a, const struct jdoc *b)
{
    if (!a || !b)
        return b ? b->n == 1 && !b->items[0].n : !a;
    for (uint32_t i = 0; i < b->n; i++)
        if (i < a->n ? !is_within(&a->items[i], &b->items[i]) : b->items[i].n > 0)
            return false;
    return true;
}

/* Of nested guards, the outer one decides unless the inner waves satisfy it. Of unrelated guards,
 * the one with more waves decides. */
static void merge_waves(struct merged_plan *all, const struct jdoc *waves, struct span guard)
{
    const struct jdoc *best = all->waves;
    bool better = (waves ? waves->n : DEFAULT_WAVES) > (best ? best->n : DEFAULT_WAVES);
    bool inner = span_starts(guard, all->waves_guard), outer = span_starts(all->waves_guard, guard);
    if (!all->has_plan)
        better = outer = true;
    else if (inner || outer)
        better = inner ? is_as_gradual(waves, best) : !is_as_gradual(best, waves);
    all->has_plan = true;
    if (better)
        all->waves = waves;
    if (outer || (better && !inner))
        all->waves_guard = guard;
}

/* Merges the plans of one value, and returns the innermost or NULL. */
static const struct jdoc *merge_value(struct merged_plan *all, struct guard_walk *w, bool *guarded)
{
    const struct jdoc *innermost = NULL, *outermost = NULL, *waves = NULL;
    struct span name = SPAN_NONE;
    while (guard_walk_next(w)) {
        *guarded = *guarded || w->guard.rollout;
        if (!jdoc_is(w->guard.rollout, JDOC_OBJECT))
            continue;
        outermost = w->guard.rollout;
        innermost = innermost ? innermost : outermost;
        name = w->name;
        impact_charge(w->impact, MERGE_COST);
        const struct jdoc *own = jdoc_get(outermost, "waves");
        if (own && !(waves && is_as_gradual(waves, own)))
            waves = own;
        if (w->repeated)
            continue;
        if (jdoc_get(outermost, "gates"))
            merge_gates(all, jdoc_get(outermost, "gates"));
        merge_settings(all, outermost, name.len, false);
    }
    if (outermost) {
        merge_settings(all, outermost, name.len, true);
        merge_waves(all, jdoc_get(outermost, "waves") ? waves : NULL, name);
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
    all->defaults = default_settings(arena);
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
    if (all->waves && !why)
        why = rollout_plan_parse_field(plan, all->waves, arena);
    for (size_t i = 0; i < FIELDS && !why; i++)
        if (all->values[i])
            why = rollout_plan_parse_field(plan, all->values[i], arena);
    return why;
}
