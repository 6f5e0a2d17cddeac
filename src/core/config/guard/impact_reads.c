/* Finds the keys that a write adds to a value's dependencies, and that could later change without a
 * guard check. These are keys with a lease, and keys that a running rollout changes. */
#include "base/check.h"
#include "core/config/guard/impact.h"
#include "core/flagset/flagset.h"

struct search {
    struct impact *m;
    enum impact_side side;
    const struct impact_environment *environment;
    struct read_set read; /* the stored keys that the value depends on */
};

static bool read_key(struct search *s, struct span key, struct typed_value *value)
{
    bool written;
    impact_analysis_consume_cpu_budget(s->m, IMPACT_LOOKUP_COST + s->read.n);
    return config_lookup_after_txn(s->m->kv, s->side == IMPACT_AFTER ? s->m->txn : NULL, &s->read,
                                   key, 0, &written, value);
}

/* Records the keys of the flag `name` and of its environments' shared rules as dependencies, and
 * adds the flag's prerequisites to `names`. */
static void read_flag(struct search *s, struct span name, struct read_set *names)
{
    struct impact_environment *const *chain = s->environment->chain[s->side];
    size_t levels = s->environment->levels[s->side];
    struct arena *arena = names->arena;
    struct typed_value flag, rules;
    bool found = false;
    for (size_t i = 0; i < levels && !found; i++)
        found = read_key(s, flagset_key(arena, chain[i]->name, name), &flag);
    if (!found || !flag_might_have_dependencies(flag.value))
        return;
    for (size_t i = 0; i < levels; i++)
        (void)read_key(s, flagset_shared_key(arena, chain[i]->name), &rules);
    impact_analysis_consume_cpu_budget(s->m, IMPACT_COMPILE_COST * flag.value.len);
    struct fval list = flag_parse_prerequisites(flag.value, arena);
    for (const struct fval *one = list.items; list.n && one < list.items + list.n; one++) {
        const struct fval *other = one->type == FVAL_OBJECT ? fval_find(one, SPAN("flag")) : NULL;
        if (other && other->type == FVAL_TEXT)
            read_set_add(names, fval_span(other), 0);
    }
}

/* Adds the config `key`, and the keys that it refers to, to the set of keys read (s->read). Use
 * this for a config that only Spring clients receive. Other clients do not receive it, because
 * another config overrides it, or because they do not inherit from its environment. */
static void read_spring_source(struct search *s, struct span key, struct arena *arena)
{
    struct typed_value value;
    struct span environment, name;
    if (!key.len || !read_key(s, key, &value))
        return;
    config_split_key(key, &environment, &name);
    s->m->seen = &s->read;
    struct typed_value copy = value;
    if (s->environment->levels[s->side] == 1 || impact_key_holds_spring_app_properties(name))
        (void)impact_resolve_config_for_spring_client(s->m, s->side, key, s->environment, &copy,
                                                      arena);
    (void)impact_resolve_config_without_acl_check(s->m, s->side, key, environment, &value, arena);
    s->m->seen = NULL;
}

static void read_config(struct search *s, const struct impact_value *v, struct arena *arena)
{
    struct typed_value value;
    bool found = false;
    for (size_t i = 0; i < v->environment->levels[s->side] && !found; i++)
        found = read_key(
            s, config_build_store_key(arena, v->environment->chain[s->side][i]->name, v->name),
            &value);
    if (v->spring) {
        read_spring_source(s, v->source[s->side], arena);
    } else if (found) {
        s->m->seen = &s->read;
        (void)impact_resolve_config_without_acl_check(s->m, s->side, v->source[s->side],
                                                      v->environment->name, &value, arena);
        s->m->seen = NULL;
    }
    struct span uncovered[ENVIRONMENT_LEVELS_MAX];
    size_t n =
        s->side == IMPACT_AFTER ? impact_find_spring_fallback_envs(s->m, v, arena, uncovered) : 0;
    for (size_t i = 0; i < n; i++)
        read_spring_source(s, config_build_store_key(arena, uncovered[i], v->name), arena);
}

/* Returns the store keys on which `v` depends. That includes keys that do not exist yet, but would
 * override `v` or one of its dependencies if they were created. Keys that the transaction writes
 * are left out. */
static struct read_set keys_of(struct impact *m, const struct impact_value *v,
                               enum impact_side side, struct arena *arena)
{
    struct search s = { m, side, v->environment, { .arena = arena } };
    struct read_set names = { .arena = arena };
    struct typed_value value;
    CHECK(m->ignore_values && !m->seen);
    for (size_t i = 0; i < v->environment->levels[side]; i++)
        (void)read_key(&s, environment_record_key(arena, v->environment->chain[side][i]->name),
                       &value);
    if (v->kind == LINK_FLAG)
        read_set_add(&names, v->name, 0);
    else
        read_config(&s, v, arena);
    for (size_t i = 0; i < names.n && !m->over; i++)
        read_flag(&s, names.items[i].key, &names);
    s.read.over = s.read.over || names.over;
    if (side == IMPACT_AFTER && s.read.over)
        m->over = true; /* the set of keys overflowed, so the result is incomplete */
    return s.read;
}

static bool has_lease(const struct kv *kv, struct read_set keys)
{
    for (size_t i = 0; i < keys.n; i++) {
        const struct kv_version *stored = kv_get(kv, keys.items[i].key, 0);
        if (stored && kv_lease(stored))
            return true;
    }
    return false;
}

bool impact_adds_leased_dependency(struct impact *m, const struct impact_value *v,
                                   struct arena *arena)
{
    return has_lease(m->kv, keys_of(m, v, IMPACT_AFTER, arena)) &&
           !has_lease(m->kv, keys_of(m, v, IMPACT_BEFORE, arena));
}

static bool has_key(struct read_set keys, struct span key)
{
    for (size_t i = 0; i < keys.n; i++)
        if (span_equal(keys.items[i].key, key))
            return true;
    return false;
}

const struct rollout *impact_find_dependency_rollout(struct impact *m, const struct impact_value *v,
                                                     struct arena *arena)
{
    struct read_set after = keys_of(m, v, IMPACT_AFTER, arena), before = { .arena = NULL };
    for (size_t i = 0; i < after.n; i++) {
        const struct rollout *r =
            rollout_find_active_by_changed_key(m->rollouts, after.items[i].key);
        if (r && !before.arena)
            before = keys_of(m, v, IMPACT_BEFORE, arena);
        if (r && !has_key(before, after.items[i].key))
            return r;
    }
    return NULL;
}

/* The write may remove some dependencies of the value `v`. If one of the keys that `v` no longer
 * depends on is being rolled out, returns that key's rollout. Otherwise returns NULL. */
static const struct rollout *find_dropped_rollout(struct impact *m, const struct impact_value *v,
                                                  struct arena *arena)
{
    struct read_set before = keys_of(m, v, IMPACT_BEFORE, arena), after = { .arena = NULL };
    m->over = m->over || before.over;
    for (size_t i = 0; i < before.n; i++) {
        struct span key = before.items[i].key;
        const struct rollout *r = rollout_find_active_by_changed_key(m->rollouts, key);
        struct typed_value value;
        bool written;
        if (!r)
            continue;
        if (!after.arena)
            after = keys_of(m, v, IMPACT_AFTER, arena);
        (void)config_lookup_after_txn(m->kv, m->txn, NULL, key, 0, &written, &value);
        if (!written && !has_key(after, key))
            return r;
    }
    return NULL;
}

/* True if the ordinary guard checks of `write` already cover the value `v`. That is so in two
 * cases:
 * - `write` changes `v`.
 * - `v` is a config whose key `write` writes directly, even if the value stays the same.
 *
 * `v` belongs to a different impact analysis than `write`, so it is matched by environment and
 * name. */
static bool changes_stored_value(struct impact *write, const struct impact_value *v)
{
    impact_analysis_consume_cpu_budget(write, write->n);
    for (const struct impact_value *x = write->values; x && !write->over; x = x->next)
        if (x->kind == v->kind && span_equal(x->name, v->name) &&
            span_equal(x->environment->name, v->environment->name) &&
            (x->change || (x->direct && x->kind == LINK_CONFIG)))
            return true;
    return false;
}

/* True if a running rollout would hide the effect of `write` from the rollout's clients. The
 * rollout creates the config `key` with the value `copy`.
 *
 * For example, "prod" inherits x = 1 from its parent, and the rollout sets x = 1 in "prod" itself.
 * If `write` now changes or removes the parent's x, the rollout's clients still get 1. */
static bool replaces_copied_value(struct impact *write, struct span key, struct span copy)
{
    struct span owner, name;
    config_split_key(key, &owner, &name);
    impact_analysis_consume_cpu_budget(write, write->n);
    for (const struct impact_value *x = write->values; x && !write->over; x = x->next) {
        if (x->kind != LINK_CONFIG || !span_equal(x->name, name) ||
            !span_equal(x->environment->name, owner))
            continue;
        struct typed_value before = x->stored[IMPACT_BEFORE], after = x->stored[IMPACT_AFTER];
        return x->source[IMPACT_BEFORE].len && span_equal(before.value, copy) &&
               (!x->source[IMPACT_AFTER].len || before.type != after.type ||
                !span_equal(after.value, copy));
    }
    return false;
}

/* Returns a running rollout that would hide the write's effect on `v` from the rollout's clients,
 * or NULL if there is none.
 *
 * For example, "prod" inherits x = 1 from its parent, and a rollout sets x = 1 in "prod" itself.
 * The effective value stays the same, so no guard required a review of that rollout. If the write
 * now sets x = 2 in the parent, the rollout's clients keep getting 1, although nobody has reviewed
 * that override. */
static const struct rollout *find_pinning_rollout(struct impact *write, struct impact *all,
                                                  const struct impact_value *v, struct arena *arena)
{
    if (v->kind != LINK_CONFIG)
        /* The case above cannot occur for a flag: a rollout cannot add an override for an inherited
         * flag. */
        return NULL;
    struct read_set after = keys_of(all, v, IMPACT_AFTER, arena);
    /* Ignore a rollout that writes `v` itself, because the guards of `v` were enforced when that
     * rollout started. */
    struct span own = impact_get_store_key_of_affected_value(v, arena);
    for (size_t i = 0; i < after.n; i++) {
        struct span key = after.items[i].key;
        const struct rollout *r = rollout_find_active_by_changed_key(all->rollouts, key);
        struct keys_buffer buffer;
        if (!r || span_equal(key, own))
            continue;
        const struct kv_version *copy =
            kv_get(all->kv, rollout_build_staged_value_key(r->id, false, key, &buffer), 0);
        if (copy && replaces_copied_value(write, key, kv_value(copy)))
            return r;
    }
    return NULL;
}

const struct rollout *impact_find_conflicting_rollout(struct impact *write,
                                                      struct impact *worst_case,
                                                      const struct impact_value *v,
                                                      struct arena *arena)
{
    const struct rollout *r = find_dropped_rollout(worst_case, v, arena);
    struct typed_value flag;
    bool written;
    if (!r || changes_stored_value(write, v))
        return find_pinning_rollout(write, worst_case, v, arena);
    bool kills =
        span_starts(v->cause, keys_prefix(KEYS_FLAG)) &&
        config_lookup_after_txn(worst_case->kv, worst_case->txn, NULL, v->cause, 0, &written,
                                &flag) &&
        value_memo_test(&write->memo, flagset_is_flag_switched_off, flag.value, write->arena);
    return kills ? NULL : r;
}
