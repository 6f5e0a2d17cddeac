/* Merges the rollout plans of all guards that a change affects, in two steps.
 *
 * First, each value gets one plan from the guards on its nested prefixes, such as "shop/" and
 * "shop/db/". The outermost guard's plan applies, including its defaults, and an inner guard's plan
 * can only make it stricter.
 *
 * Then the plans of the different values are merged, and none of them takes precedence. The result
 * must be at least as strict as each of them, or the rollout is refused.
 *
 * The required waves are the list that is smallest at every step, so 5%,50%,all conflicts with
 * 10%,25%,all. */
#include "base/check.h"
#include "core/config/guard/impact.h"
#include "core/rollout/rollout.h"

/* Cost of merging one rollout plan for one value, charged to the work budget. */
enum { MERGE_COST = 1024 };

/* How two guards' values for one rollout setting are merged:
 * - LARGEST, SMALLEST: the larger or the smaller value is stricter, and wins.
 * - SAME: the values must be equal, unless one guard takes precedence.
 * - OPTIONAL: like SAME, but a guard may leave the setting unset. */
enum preference { LARGEST, SMALLEST, OPTIONAL, SAME };
static const struct {
    const char *name;
    enum preference prefer;
} fields[] = { { "bake_s", LARGEST },
               { "errors_max", SMALLEST },
               { "restarts_percent", SMALLEST },
               { "unhealthy_s", SMALLEST },
               { "away_s", SMALLEST },
               { "beside", SMALLEST },
               { "hours", OPTIONAL },
               { "by", SAME },
               { "reporters", SAME } };
enum { FIELDS = sizeof(fields) / sizeof(fields[0]) };

/* Says where a requirement comes from, for error messages: a guard's name, and a value that the
 * guard covers. `value` is NULL if the struct is unset. */
struct origin {
    struct span guard;
    const struct impact_value *value;
};

struct setting {
    const struct jdoc *json; /* NULL if not set; for waves, that means the default waves */
    struct origin from;
};

/* The rollout settings and waves that result from merging the plans of nested guards, such as
 * "shop/" and "shop/db/". */
struct value_plan {
    struct setting settings[FIELDS], waves;
};

struct plan_list {
    struct setting plan;
    struct plan_list *next;
};

/* The guards on one config or flag that require its changes to go through a rollout. */
struct value_guards {
    /* The rollout plans that the guards require, in this order:
     * - The plans of guards that cover this value indirectly: they name other configs, which
     *   clients read merged with this value, as in a document.
     * - The plans of guards on the value's own name or a prefix of it.
     *
     * Within each group, the guard with the longest prefix comes first. */
    struct plan_list *plans;
    struct setting innermost; /* rollout plan of the guard with the longest matching prefix */
    /* One of the guards that require a rollout but prescribe no plan ("rollout": true), if there
     * are any. */
    struct origin minimum;
};

struct wave_list {
    struct setting waves;
    struct wave_list *next;
};

struct merged_plan {
    struct impact *impact;
    struct rollout_plan *plan;
    struct arena *arena;
    const struct jdoc *defaults;
    struct setting settings[FIELDS], waves;
    /* The rollout plan of the most specific guard (longest prefix) on any key that the rollout
     * writes directly. */
    struct setting written;
    struct wave_list *lists; /* the wave lists prescribed for the values, without duplicates */
    /* Two guards to name in error messages. Both have "rollout": true, which requires a rollout but
     * prescribes no plan.
     * - `minimum` is any such guard.
     * - `unplanned` is such a guard on a value for which no other guard prescribes a plan. */
    struct origin minimum, unplanned;
    struct jdoc gates; /* the merged "gates" array; its elements are in `items` */
    struct jdoc items[ROLLOUT_GATES_MAX + 1];
};

static bool is_equal(const struct jdoc *a, const struct jdoc *b)
{
    uint64_t steps = 0;
    return a == b || (a && b && jdoc_compare(a, b, &steps, UINT64_MAX) == 0);
}

static int64_t magnitude(const struct jdoc *v)
{
    int64_t count;
    return jdoc_to_uint(v, &count) ? count : v->truth;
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
    struct jdoc_fault error;
    struct jdoc *out;
    struct buf b;
    struct jsonw w;
    rollout_plan_set_defaults(plan);
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    rollout_settings_write_json(&w, plan);
    jsonw_put_bool(&w, "beside", false);
    jsonw_object_end(&w);
    enum err e = jdoc_read(arena_take(arena, &b), arena, &out, &error);
    CHECK(e == ERR_OK);
    return out;
}

/* True if a numeric field's value `a` is stricter than `b`. */
static bool is_stricter(size_t field, const struct jdoc *a, const struct jdoc *b)
{
    return fields[field].prefer == LARGEST ? magnitude(a) > magnitude(b)
                                           : magnitude(a) < magnitude(b);
}

/* ---- waves ---- */

/* True if the rollout wave `a` is certainly no larger than the wave `b`. Set `flags` if the waves
 * roll out feature flags. A wave with "count": 1 is then treated as 1%, because the users of a flag
 * cannot be counted. */
static bool is_within(const struct jdoc *a, const struct jdoc *b, bool flags)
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
    return own && magnitude(own) == 1 &&
           (!flags || jdoc_compare(own, size, &steps, UINT64_MAX) <= 0);
}

/* True if no wave in `a` is larger than the required wave at the same position.
 *
 * NULL means the default waves, whose sizes depend on the clients and are unknown here. The default
 * waves therefore satisfy a guard only if the guard also uses them, or allows all clients in one
 * wave. */
static bool is_as_gradual(const struct jdoc *a, struct setting required)
{
    const struct jdoc *b = required.json;
    bool flags = required.from.value->kind != LINK_CONFIG;
    if (!a || !b)
        return b ? b->n == 1 && !b->items[0].n : !a;
    for (uint32_t i = 0; i < b->n; i++)
        if (i < a->n ? !is_within(&a->items[i], &b->items[i], flags) : b->items[i].n > 0)
            return false;
    return true;
}

static bool covers_all(const struct jdoc *wave)
{
    return !wave->n || (wave->n == 1 && jdoc_get_uint(wave, "percent", 0) == 100);
}

static bool selects_by_label(const struct jdoc *waves)
{
    for (uint32_t i = 0; waves && i < waves->n; i++)
        if (jdoc_get(&waves->items[i], "where") || jdoc_get(&waves->items[i], "each"))
            return true;
    return false;
}

/* True if the waves `a` satisfy a guard that requires the waves `b`. They do in three cases:
 * - `a` equals `b`.
 * - `b` updates all clients at once.
 * - `a` is at least as gradual as `b`, and neither selects clients by label.
 *
 * The last case excludes labels because waves that select by label may not be gradual at all. If
 * the label matches none of the guarded value's clients, they all change at once, in the last
 * wave. */
static bool can_replace(const struct jdoc *a, struct setting b)
{
    return is_equal(a, b.json) || (b.json && covers_all(b.json->items)) ||
           (!selects_by_label(a) && !selects_by_label(b.json) && is_as_gradual(a, b));
}

/* ---- the nested guards of one value ---- */

/* Merges the plan of an enclosing guard into `own`. Plans must be added innermost first. */
static void add_nested(struct value_plan *own, const struct jdoc *plan, struct origin from)
{
    struct setting waves = { jdoc_get(plan, "waves"), from };
    if (waves.json && !(own->waves.json && is_as_gradual(own->waves.json, waves)))
        own->waves = waves;
    for (size_t i = 0; i < FIELDS; i++) {
        const struct jdoc *v = jdoc_get(plan, fields[i].name), *best = own->settings[i].json;
        if (fields[i].prefer == SAME ||
            (v && (!best || fields[i].prefer == OPTIONAL || is_stricter(i, v, best))))
            own->settings[i] = (struct setting){ v, from };
    }
}

static void add_defaults(struct value_plan *own, const struct jdoc *defaults,
                         struct setting outermost)
{
    if (!jdoc_get(outermost.json, "waves"))
        own->waves = (struct setting){ NULL, outermost.from };
    for (size_t i = 0; i < FIELDS; i++) {
        const struct jdoc *v = jdoc_get(defaults, fields[i].name), *best = own->settings[i].json;
        if (!jdoc_get(outermost.json, fields[i].name) && (!best || (v && is_stricter(i, v, best))))
            own->settings[i] = (struct setting){ v, outermost.from };
    }
}

/* Returns the guards that require changes of the value `v` to go through a rollout. Adds the health
 * gates that they demand to the combined rollout plan `all`. */
static struct value_guards find_guards(struct merged_plan *all, const struct impact_value *v)
{
    struct guard_iterator w = { .impact = all->impact, .value = v, .arena = all->arena };
    struct value_guards found = { 0 };
    struct plan_list *named = NULL, **named_end = &named, **merged_end = &found.plans;
    while (guard_walk_next(&w)) {
        struct origin from = { w.name, v };
        if (!jdoc_is(w.guard.rollout, JDOC_OBJECT)) {
            found.minimum = w.guard.rollout ? from : found.minimum;
            continue;
        }
        impact_analysis_consume_cpu_budget(all->impact, MERGE_COST);
        if (!w.repeated && jdoc_get(w.guard.rollout, "gates"))
            merge_gates(all, jdoc_get(w.guard.rollout, "gates"));
        struct plan_list *added = ARENA_NEW(all->arena, struct plan_list);
        *added = (struct plan_list){ { w.guard.rollout, from }, NULL };
        if (w.merged) {
            *merged_end = added;
            merged_end = &added->next;
        } else {
            *named_end = added;
            named_end = &added->next;
        }
    }
    *merged_end = named;
    if (named)
        found.innermost = named->plan;
    return found;
}

/* ---- the plans of different values ---- */

static const char *describe(const struct merged_plan *all, struct origin o)
{
    struct guard_iterator w = {
        .impact = all->impact, .value = o.value, .arena = all->arena, .name = o.guard
    };
    struct span environment = o.value->environment->name;
    if (!guard_is_visible_to_caller(all->impact, &w))
        return arena_format(all->arena, "a guard in %.*s", SPAN_ARG(environment));
    return arena_format(all->arena, "guard \"%.*s\" in %.*s", SPAN_ARG(o.guard),
                        SPAN_ARG(environment));
}

static const char *conflict(const struct merged_plan *all, struct origin a, struct origin b,
                            const char *what)
{
    const char *advice = a.value == b.value ? "give the config that they share a guard with a plan"
                                            : "change the values that they cover separately";
    return arena_format(all->arena, "%s and %s require different %s: make their plans agree, or %s",
                        describe(all, a), describe(all, b), what, advice);
}

static bool is_subset(const struct jdoc *a, const struct jdoc *b)
{
    bool found = true;
    for (uint32_t i = 0; i < a->n && found; i++) {
        found = false;
        for (uint32_t k = 0; k < b->n && !found; k++)
            found = span_equal(a->items[i].text, b->items[k].text);
    }
    return found;
}

/* True if two values of a rollout setting are equal. Arrays, such as the labels and the reporters,
 * are compared regardless of order. */
static bool is_same_setting(const struct jdoc *a, const struct jdoc *b)
{
    return is_equal(a, b) ||
           (jdoc_is(a, JDOC_ARRAY) && jdoc_is(b, JDOC_ARRAY) && is_subset(a, b) && is_subset(b, a));
}

static const char *merge_setting(struct merged_plan *all, size_t field, struct setting s)
{
    struct setting *best = &all->settings[field];
    enum preference prefer = fields[field].prefer;
    if (prefer == OPTIONAL && !s.json)
        return NULL;
    if (!best->from.value)
        *best = s;
    else if (prefer == LARGEST || prefer == SMALLEST)
        *best = is_stricter(field, s.json, best->json) ? s : *best;
    else if (!is_same_setting(s.json, best->json))
        return conflict(all, best->from, s.from,
                        arena_format(all->arena, "values of \"%s\"", fields[field].name));
    return NULL;
}

/* Adds one guard's list of rollout waves to `all`. If the new list is at least as strict as the one
 * chosen so far (all->waves), it becomes the chosen one.
 *
 * Two lists that conflict are not an error yet, because a later list may be strict enough for both.
 * check_waves reports the conflicts that remain at the end. */
static void merge_waves(struct merged_plan *all, struct setting waves)
{
    for (const struct wave_list *x = all->lists; x; x = x->next)
        if (x->waves.json == waves.json)
            return;
    if (!all->lists || can_replace(waves.json, all->waves))
        all->waves = waves;
    struct wave_list *added = ARENA_NEW(all->arena, struct wave_list);
    *added = (struct wave_list){ waves, all->lists };
    all->lists = added;
}

static const char *check_waves(const struct merged_plan *all)
{
    for (const struct wave_list *x = all->lists; x; x = x->next)
        if (!can_replace(all->waves.json, x->waves))
            return conflict(all, all->waves.from, x->waves.from, "waves");
    return NULL;
}

static void list_environment(struct merged_plan *all, const struct impact_value *v)
{
    struct rollout_plan *p = all->plan;
    const struct impact_environment *e = v->environment;
    bool listed = v->kind != LINK_CONFIG || rollout_plan_has_environment(p, e->name);
    for (size_t i = 0; i < e->levels[IMPACT_BEFORE] && !listed; i++)
        listed = rollout_plan_has_environment(p, e->chain[IMPACT_BEFORE][i]->name);
    if (!listed)
        p->environments[p->n_environments++] = arena_copy(all->arena, e->name);
}

/* Merges into `all` the rollout plans that guards require for the value `v`. Returns an error
 * message, or NULL.
 *
 * If two guards are nested, like "shop/" and "shop/db/", the inner guard's plan can only make the
 * outer guard's plan stricter. Which guards count as nested depends on the case:
 * - At least one guard that has a plan matches the name of `v`. All guards then count as nested.
 * - No such guard matches. The guards then belong to other configs, which clients receive merged
 *   with `v`. Those configs may belong to unrelated applications, so two guards count as nested
 *   only if the name of one is a prefix of the name of the other. */
static const char *merge_value(struct merged_plan *all, const struct impact_value *v)
{
    struct value_guards found = find_guards(all, v);
    struct value_plan own = { 0 };
    const char *why = NULL;
    if (found.minimum.value || found.plans)
        list_environment(all, v);
    if (found.minimum.value)
        all->minimum = found.minimum;
    if (found.minimum.value && !found.plans)
        all->unplanned = found.minimum;
    if (v->direct && found.innermost.json) {
        if (all->written.json && !is_equal(all->written.json, found.innermost.json))
            return conflict(all, all->written.from, found.innermost.from, "plans");
        all->written = found.innermost;
    }
    for (const struct plan_list *x = found.plans; x && !why; x = x->next) {
        add_nested(&own, x->plan.json, x->plan.from);
        if (x->next &&
            (found.innermost.json || span_starts(x->plan.from.guard, x->next->plan.from.guard)))
            continue;
        add_defaults(&own, all->defaults, x->plan);
        merge_waves(all, own.waves);
        for (size_t i = 0; i < FIELDS && !why; i++)
            why = merge_setting(all, i, own.settings[i]);
        own = (struct value_plan){ 0 };
    }
    return why;
}

/* ---- guards with "rollout": true ---- */

bool guard_rollout_wave_qualifies_as_canary(const struct rollout_wave *w)
{
    return !rollout_wave_targets_all_clients(w) &&
           (w->where || w->each.len || w->share <= ROLLOUT_SHARE_SCALE / 2);
}

/* Merges the default rollout settings into `all`, on behalf of the values that need a rollout but
 * have no plan prescribed by a guard.
 *
 * Normally the user would choose the settings for such values. That is not possible here, because a
 * guard prescribes a plan for some other value in the rollout. The default bake time is left out,
 * because a minimum bake time is enforced separately. */
static const char *merge_unplanned(struct merged_plan *all)
{
    const char *why = NULL;
    for (size_t i = 0; i < FIELDS && all->unplanned.value && !why; i++)
        if (fields[i].prefer != LARGEST)
            why = merge_setting(
                all, i,
                (struct setting){ jdoc_get(all->defaults, fields[i].name), all->unplanned });
    return why;
}

/* Tightens the prescribed plan `p` so that it also satisfies a guard with "rollout": true. Such a
 * guard requires a small first wave and time to observe it. Returns an error message if the
 * prescribed waves make that impossible. */
static const char *apply_minimum(const struct merged_plan *all, struct rollout_plan *p)
{
    size_t first = 0;
    if (p->bake_s < GUARD_BAKE_MIN_S && !p->n_gates)
        p->bake_s = GUARD_BAKE_MIN_S;
    if (p->n_waves && rollout_wave_targets_all_clients(p->waves))
        /* One guard's plan updates all clients at once, but another guard ("rollout": true)
         * requires several stages. Clear the list to get the default waves, which satisfy both
         * guards. */
        p->n_waves = 0;
    /* Find the canary wave, which must be small. Normally it is the first wave.
     *
     * But a guard may require a rollout for some value without prescribing a plan (all->unplanned).
     * That value then follows the plan of the other values. A wave of that plan that selects by
     * label may reach none of this value's clients. In that case, the canary wave is therefore the
     * first wave that does not select by label. */
    while (all->unplanned.value && first < p->n_waves && p->waves[first].where)
        first++;
    if (!p->n_waves ||
        (first < p->n_waves && guard_rollout_wave_qualifies_as_canary(&p->waves[first])))
        return NULL;
    return arena_format(all->arena,
                        "%s requires a rollout in stages, which the waves of %s do not ensure: "
                        "begin that plan with a wave of at most 50%% of all clients",
                        describe(all, first ? all->unplanned : all->minimum),
                        describe(all, all->waves.from));
}

/* ---- the result ---- */

static const char *build_plan(const struct merged_plan *all, struct rollout_plan *plan)
{
    const char *why = NULL;
    if (all->gates.n > ROLLOUT_GATES_MAX)
        return "the guards that this change reaches have more than 8 different gates together";
    if (all->gates.n)
        why = rollout_plan_parse_field(plan, &all->gates, all->arena);
    if (all->waves.json && !why)
        why = rollout_plan_parse_field(plan, all->waves.json, all->arena);
    for (size_t i = 0; i < FIELDS && !why; i++)
        if (all->settings[i].json)
            why = rollout_plan_parse_field(plan, all->settings[i].json, all->arena);
    return why || !all->minimum.value ? why : apply_minimum(all, plan);
}

const char *guard_merge_required_rollout_plans(struct impact *m, struct rollout_plan *plan,
                                               bool *is_mandated, struct arena *arena)
{
    struct merged_plan *all = ARENA_NEW(arena, struct merged_plan);
    const char *why = NULL;
    *all = (struct merged_plan){
        .impact = m, .plan = plan, .arena = arena, .defaults = default_settings(arena)
    };
    struct span *listed = ARENA_ARRAY(arena, struct span, plan->n_environments + m->n + 1);
    for (size_t i = 0; i < plan->n_environments; i++)
        listed[i] = plan->environments[i];
    plan->environments = listed;
    for (const struct impact_value *v = m->values; v && !m->over && !why; v = v->next)
        why = merge_value(all, v);
    *is_mandated = all->lists != NULL;
    plan->guarded = *is_mandated || all->minimum.value;
    if (m->over)
        return IMPACT_OVER_MESSAGE;
    if (why || !*is_mandated)
        return why;
    why = check_waves(all);
    why = why ? why : merge_unplanned(all);
    return why ? why : build_plan(all, plan);
}
