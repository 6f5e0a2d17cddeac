/* Finds the values that a write changes for the clients of running rollouts.
 *
 * A client may get the new values of some rollouts and not of others, so each config is resolved
 * once per combination of rollouts. Only rollouts whose keys the config reads are combined, which
 * keeps the number of combinations small. */
#include "core/config/guard/impact.h"
#include "core/config/guard/links.h"
#include "core/flagset/flagset.h"
#include "core/flagset/segment.h"

struct search {
    struct impact *write;
    const struct rollout_set *rollouts;
    staged_config_callback *visit;
    void *context;
    struct arena scratch;
    uint64_t touched; /* bit mask of the rollouts whose keys were looked up */
    /* These describe the keys that were read to resolve the config's references. `written` is true
     * if the transaction writes any of them, and `unreadable` if the caller may not read one of
     * them. */
    bool written, unreadable;
};

static void on_lookup(void *context, struct span key)
{
    struct search *s = context;
    struct typed_value value;
    bool written, exists = kv_get(s->write->kv, key, 0) != NULL;
    impact_analysis_consume_cpu_budget(s->write, IMPACT_LOOKUP_COST);
    for (size_t i = 0; i < s->rollouts->n; i++)
        if (rollout_plan_find_change(&s->rollouts->items[i]->plan, key)) {
            s->touched |= UINT64_C(1) << i;
            exists = true;
        }
    (void)config_lookup_after_txn(s->write->kv, s->write->txn, NULL, key, 0, &written, &value);
    s->written |= written;
    s->unreadable = s->unreadable || (exists && !impact_caller_may_read_key(s->write, key));
}

/* Resolves a config for a client that gets the new values of the rollouts in the bit set `in`.
 * Returns ERR_NOT_FOUND if the config does not exist. */
static enum err read_config(struct search *s, const struct impact_value *v, enum impact_side side,
                            uint64_t in, struct typed_value *out)
{
    struct impact *m = s->write;
    struct config_callbacks unrestricted = { .provides = m->world->provides,
                                             .links = m->world->links,
                                             .context = m->world->context };
    struct rollout_view view = { .set = s->rollouts, .kv = m->kv, .in = in };
    struct resolve_context r = { .world = &unrestricted,
                                 .kv = m->kv,
                                 .arena = &s->scratch,
                                 .txn = side == IMPACT_AFTER ? m->txn : NULL,
                                 .seen = in ? m->seen : NULL,
                                 .view = &view,
                                 .on_lookup = on_lookup,
                                 .on_lookup_context = s };
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t levels = environment_ancestry_after_txn_cached(links_of(m->world), m->kv, r.txn,
                                                          v->environment->name, 0, r.arena, chain);
    for (size_t i = 0; i < levels; i++) {
        struct span key = config_build_store_key(r.arena, chain[i], v->name);
        const struct kv_version *stored = kv_get(m->kv, key, 0);
        const struct kv_version *served = rollout_select_key_version_for_client(&view, key, stored);
        bool written;
        bool found = config_lookup_after_txn(m->kv, r.txn, r.seen, key, 0, &written, out);
        on_lookup(s, key);
        if (served == stored ? !found : !served)
            continue;
        if (served != stored)
            *out = (struct typed_value){ kv_value(served), served->type };
        enum err e = resolve(&r, key, v->environment->name, out->value, out->type, &out->value);
        impact_analysis_consume_cpu_budget(m, resolve_reset_limits(&r));
        return e;
    }
    return ERR_NOT_FOUND;
}

/* A client can get the new values of some rollouts but not of others. This function recursively
 * visits the config `v` once for each such combination that can affect its value.
 *
 * `in` and `decided` are bit sets of rollouts. `in` has the rollouts whose new values the client
 * gets. `decided` has those that the recursion has already included or excluded. */
static void visit_subsets(struct search *s, const struct impact_value *v, uint64_t in,
                          uint64_t decided)
{
    struct staged_config x = { .value = v };
    s->touched = 0;
    s->written = s->unreadable = false;
    x.err[IMPACT_AFTER] = read_config(s, v, IMPACT_AFTER, in, &x.read[IMPACT_AFTER]);
    uint64_t open = s->touched & ~decided;
    if (in) {
        x.rollout = s->rollouts->items[__builtin_ctzll(in)];
        x.err[IMPACT_BEFORE] = read_config(s, v, IMPACT_BEFORE, in, &x.read[IMPACT_BEFORE]);
        /* To resolve the config's references, this validation has read other keys, and a concurrent
         * write could change them. Setting `structural` makes our transaction also write
         * "confman/fence". Concurrent config writes then fail their compare on that key, and are
         * validated again (guard/write_order.c). */
        s->write->structural = true;
        x.hidden = s->unreadable && (s->written || s->write->scanned);
        s->visit(s->context, &x);
    }
    arena_reset(&s->scratch);
    for (; open && !s->write->over; open &= open - 1) {
        uint64_t bit = UINT64_C(1) << __builtin_ctzll(open);
        decided |= bit;
        visit_subsets(s, v, in | bit, decided);
    }
}

static void visit_values(struct search *s, const struct impact *m)
{
    s->write->over |= m->over;
    for (const struct impact_value *v = m->values; v && !s->write->over; v = v->next)
        if (v->kind == LINK_CONFIG && !v->spring)
            visit_subsets(s, v, 0, 0);
}

void impact_visit_rollout_overlap(struct impact *write_impact, struct impact *worst_case_impact,
                                  staged_config_callback *visit, void *context)
{
    struct search s = { .write = write_impact,
                        .rollouts = worst_case_impact->rollouts,
                        .visit = visit,
                        .context = context };
    struct arena arena;
    arena_open(&s.scratch, write_impact->arena->alloc);
    arena_open(&arena, write_impact->arena->alloc);
    visit_values(&s, worst_case_impact);
    /* A rollout's new value may refer to a key that this write changes. The index of references
     * does not cover a rollout's new values, so the search above can miss affected configs. If such
     * a reference may exist, also visit every config that each rollout affects. */
    bool more = impact_may_include_active_rollouts(worst_case_impact);
    for (size_t i = 0; more && i < s.rollouts->n && !write_impact->over; i++) {
        struct kv_txn txn;
        struct impact m = { .world = worst_case_impact->world,
                            .kv = worst_case_impact->kv,
                            .txn = &txn,
                            .arena = &arena,
                            .ignore_values = true };
        if (rollout_build_commit_txn(s.rollouts->items[i], m.kv, &arena, &txn))
            impact_find_values_affected_by_txn(&m, 0, txn.n_success);
        impact_analysis_consume_cpu_budget(write_impact, m.work);
        visit_values(&s, &m);
        arena_reset(&arena);
    }
    arena_close(&arena);
    arena_close(&s.scratch);
}

static bool rollout_uses_rule(struct impact *m, const struct rollout *r,
                              const struct impact_value *rule, struct arena *scratch)
{
    struct span name = rule->name;
    if (rule->kind != LINK_RULE && !(rule->kind == LINK_FLAG && segment_strip_suffix(&name)))
        return false;
    struct kv_txn txn;
    struct span flags = flagset_key(scratch, rule->environment->name, SPAN_NONE);
    impact_analysis_consume_cpu_budget(m, r->plan.n_changes * IMPACT_LOOKUP_COST);
    if (!rollout_build_commit_txn(r, m->kv, scratch, &txn))
        return false;
    for (const struct kv_op *op = txn.success; op < txn.success + txn.n_success; op++) {
        struct fval flag;
        char why[FLAG_WHY_MAX];
        if (op->type != KV_OP_PUT || !span_starts(op->put.key, flags))
            continue;
        impact_analysis_consume_cpu_budget(m, IMPACT_COMPILE_COST * op->put.value.len);
        if (fval_read(op->put.value, scratch, &flag, why) == ERR_OK &&
            impact_flag_uses_shared_rule(&flag, name))
            return true;
    }
    return false;
}

static const struct rollout *find_user_of_removed_rule(struct impact *all, struct arena *scratch)
{
    for (const struct impact_value *v = all->values; v; v = v->next) {
        if (v->source[IMPACT_AFTER].len)
            continue;
        for (size_t i = 0; i < all->rollouts->n && !all->over; i++) {
            if (rollout_uses_rule(all, all->rollouts->items[i], v, scratch))
                return all->rollouts->items[i];
            arena_reset(scratch);
        }
    }
    return NULL;
}

/* Returns the shared rules that the environment defines or inherits. */
static struct shared_rules *open_rules(struct impact *m, const struct impact_environment *e,
                                       enum impact_side side, struct arena *arena)
{
    size_t n = 0;
    for (size_t i = 0; i < e->levels[side]; i++) {
        const struct fval *own = impact_get_env_shared_targeting_rules(m, e->chain[side][i], side);
        n += own ? own->n : 0;
    }
    struct fval_member *members = ARENA_ARRAY(arena, struct fval_member, n + 1);
    struct fval all = { .type = FVAL_OBJECT, .members = members };
    /* Go from the farthest ancestor to the nearest, because the last rule with a given name
     * wins. */
    for (size_t i = e->levels[side]; i-- > 0;) {
        const struct fval *own = impact_get_env_shared_targeting_rules(m, e->chain[side][i], side);
        for (uint32_t k = 0; own && k < own->n; k++) {
            members[all.n++] = own->members[k];
            impact_analysis_consume_cpu_budget(m, own->members[k].raw.len);
        }
    }
    return shared_rules_open(&all, arena);
}

/* The flags of one environment, before or after the write. */
struct flag_scope {
    struct impact *impact;
    const struct impact_environment *environment;
    enum impact_side side;
    struct arena *arena;
    struct shared_rules *rules; /* NULL until a flag is compiled */
};

static bool compiles(struct flag_scope *s, struct span definition)
{
    const struct flag *flag;
    char why[FLAG_WHY_MAX];
    if (!s->rules)
        s->rules = open_rules(s->impact, s->environment, s->side, s->arena);
    impact_analysis_consume_cpu_budget(s->impact, definition.len);
    return flag_compile(SPAN("flag"), definition, s->rules, s->arena, &flag, why) == ERR_OK;
}

/* During a rollout, the old and new definitions of the flag `key` are served as one merged
 * definition, `mix`. Returns true if the merge breaks the flag in the environment s->environment:
 * the stored definition compiles there, but `mix` does not. An environment that overrides the flag
 * does not use `mix`, so the result for it is false. */
static bool mix_breaks_flag(struct flag_scope *s, struct span key, struct span mix)
{
    const struct kv_txn *txn = s->side == IMPACT_AFTER ? s->impact->txn : NULL;
    struct span owner, name;
    rollout_parse_key_environment_and_name(key, &owner, &name);
    for (size_t i = 0; i < s->environment->levels[s->side]; i++) {
        struct span at = flagset_key(s->arena, s->environment->chain[s->side][i]->name, name);
        struct typed_value stored;
        bool written;
        impact_analysis_consume_cpu_budget(s->impact, IMPACT_LOOKUP_COST);
        if (config_lookup_after_txn(s->impact->kv, txn, NULL, at, 0, &written, &stored))
            return span_equal(at, key) && !written && !compiles(s, mix) &&
                   compiles(s, stored.value);
    }
    return false;
}

/* Returns a rollout whose flag would no longer compile in the environment `e` after the write, or
 * NULL.
 *
 * During a rollout, clients get one combined definition that contains the flag's old and new
 * definitions. The combined definition can fail to compile even if the stored one compiles. That is
 * because a shared rule that both definitions use appears in it twice. */
static const struct rollout *find_broken_mix(struct impact *all, const struct impact_environment *e,
                                             struct arena *arena)
{
    struct flag_scope before = { all, e, IMPACT_BEFORE, arena, NULL };
    struct flag_scope after = { all, e, IMPACT_AFTER, arena, NULL };
    for (size_t i = 0; i < all->rollouts->n; i++) {
        const struct rollout *r = all->rollouts->items[i];
        for (size_t k = 0; k < r->plan.n_changes && !all->over; k++) {
            const struct rollout_change *x = &r->plan.changes[k];
            struct keys_buffer buffer;
            const struct kv_version *mix =
                x->flag ? kv_get(all->kv,
                                 rollout_build_staged_value_key(r->id, true, x->key, &buffer), 0)
                        : NULL;
            if (mix && flag_might_have_dependencies(kv_value(mix)) &&
                mix_breaks_flag(&after, x->key, kv_value(mix)) &&
                !mix_breaks_flag(&before, x->key, kv_value(mix)))
                return r;
        }
    }
    return NULL;
}

/* During a rollout, a flag is served as a combination of its old and new definitions. Returns true
 * if the change to `v` could break such a combination. That is possible if `v` is a shared
 * targeting rule whose text changes, or if an environment starts to inherit a flag that is being
 * rolled out. */
static bool may_break_mix(const struct impact *all, const struct impact_value *v)
{
    if (v->kind == LINK_RULE)
        return !span_equal(v->stored[IMPACT_BEFORE].value, v->stored[IMPACT_AFTER].value);
    return v->kind == LINK_FLAG && !span_equal(v->source[IMPACT_BEFORE], v->source[IMPACT_AFTER]) &&
           rollout_find_active_by_changed_key(all->rollouts, v->source[IMPACT_AFTER]);
}

const struct rollout *impact_find_rollout_broken_by_write(struct impact *worst_case,
                                                          struct arena *scratch)
{
    const struct rollout *r = find_user_of_removed_rule(worst_case, scratch);
    struct map checked;
    map_open(&checked, scratch->alloc);
    for (const struct impact_value *v = worst_case->values; v && !r && !worst_case->over;
         v = v->next) {
        if (!may_break_mix(worst_case, v) || map_get(&checked, (uintptr_t)v->environment))
            continue;
        map_set(&checked, (uintptr_t)v->environment, v->environment);
        r = find_broken_mix(worst_case, v->environment, scratch);
        arena_reset(scratch);
    }
    map_close(&checked);
    return r;
}
