/* Computes the values that a transaction changes. It starts from the written keys in every
 * environment that inherits them, and follows each changed value to its dependents. */
#include "core/config/guard/impact.h"
#include "core/config/guard/links.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "core/flagset/flagset.h"
#include "core/project/share.h"
#include "core/project/project.h"

static const struct kv_txn *txn_of(const struct impact *m, enum impact_side side)
{
    return side == IMPACT_AFTER ? m->txn : NULL;
}

void impact_analysis_consume_cpu_budget(struct impact *m, size_t work)
{
    m->work += work;
    m->over = m->over || m->work > IMPACT_WORK_MAX;
}

struct span impact_build_config_or_flag_store_key(enum reference_kind kind, struct span environment,
                                                  struct span name, struct arena *arena)
{
    if (kind == LINK_RULE)
        return flagset_shared_key(arena, environment);
    return kind == LINK_FLAG ? flagset_key(arena, environment, name)
                             : config_build_store_key(arena, environment, name);
}

/* ---- environments ---- */

static struct impact_environment *environment_of(struct impact *m, struct span name)
{
    uint64_t hash = hash_bytes(name, 0);
    struct impact_environment *e;
    while ((e = map_get(&m->environments_by_name, hash)) != NULL && !span_equal(e->name, name))
        hash++;
    if (e)
        return e;
    e = ARENA_NEW(m->arena, struct impact_environment);
    *e = (struct impact_environment){ .name = arena_copy(m->arena, name), .next = m->environments };
    m->environments = e;
    map_set(&m->environments_by_name, hash, e);
    struct span parent = own_environment_parent(m->kv, name);
    if (parent.len) {
        e->parent[IMPACT_BEFORE] = e->parent[IMPACT_AFTER] = arena_copy(m->arena, parent);
        return e;
    }
    struct span key = environment_record_key(m->arena, name);
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++) {
        struct typed_value record;
        bool written;
        bool there =
            config_lookup_after_txn(m->kv, txn_of(m, side), NULL, key, 0, &written, &record);
        if (side == IMPACT_AFTER && !written)
            e->parent[side] = e->parent[IMPACT_BEFORE];
        else if (there)
            e->parent[side] = links_parse_parent(links_of(m->world), key, record.value, m->arena);
    }
    return e;
}

static bool has_level(const struct impact_environment *e, enum impact_side side,
                      const struct impact_environment *level)
{
    for (size_t i = 0; i < e->levels[side]; i++)
        if (e->chain[side][i] == level)
            return true;
    return false;
}

/* Fills in e->chain, which lists the environment and its ancestors. There is one list for the state
 * before the transaction, and one for the state after it. The result must match that of
 * environment_ancestry_after_txn. */
static struct impact_environment *with_chains(struct impact *m, struct impact_environment *e)
{
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER && !e->levels[IMPACT_AFTER];
         side++) {
        struct impact_environment *at = e;
        while (at && e->levels[side] < ENVIRONMENT_LEVELS_MAX && !has_level(e, side, at)) {
            e->chain[side][e->levels[side]++] = at;
            at = at->parent[side].len ? environment_of(m, at->parent[side]) : NULL;
        }
    }
    return e;
}

struct impact_environment *impact_find_environment(struct impact *m, struct span name)
{
    return with_chains(m, environment_of(m, name));
}

static bool inherits(struct impact *m, struct impact_environment *e,
                     const struct impact_environment *from)
{
    with_chains(m, e);
    impact_analysis_consume_cpu_budget(m, e->levels[IMPACT_BEFORE] + e->levels[IMPACT_AFTER]);
    return has_level(e, IMPACT_BEFORE, from) || has_level(e, IMPACT_AFTER, from);
}

const struct fval *impact_get_env_shared_targeting_rules(struct impact *m,
                                                         struct impact_environment *e,
                                                         enum impact_side side)
{
    struct typed_value text;
    bool written;
    char why[FLAG_WHY_MAX];
    if (e->rules[side])
        return e->rule_values[side];
    struct fval *all = ARENA_NEW(m->arena, struct fval);
    const struct fval *rules = NULL;
    if (config_lookup_after_txn(m->kv, txn_of(m, side), NULL, flagset_shared_key(m->arena, e->name),
                                0, &written, &text) &&
        fval_read(text.value, m->arena, all, why) == ERR_OK)
        rules = fval_find(all, SPAN("$evaluators"));
    e->rule_values[side] = rules && rules->type == FVAL_OBJECT ? rules : NULL;
    e->rules[side] = shared_rules_open(e->rule_values[side], m->arena);
    return e->rule_values[side];
}

bool impact_find_shared_targeting_rule(struct impact *m, struct impact_environment *environment,
                                       enum impact_side side, struct span name,
                                       struct typed_value *out)
{
    const struct fval *rules = impact_get_env_shared_targeting_rules(m, environment, side);
    int64_t at = rules ? shared_rules_find(environment->rules[side], name) : -1;
    if (at >= 0)
        *out = (struct typed_value){ rules->members[at].raw, KV_JSON };
    return at >= 0;
}

/* ---- one value ---- */

static bool find_in_level(struct impact *m, const struct impact_value *v, enum impact_side side,
                          struct impact_environment *level, struct span key,
                          struct typed_value *out)
{
    bool written;
    level->read = true;
    impact_analysis_consume_cpu_budget(m, IMPACT_LOOKUP_COST);
    if (v->kind != LINK_RULE)
        return config_lookup_after_txn(m->kv, txn_of(m, side), m->seen, key, 0, &written, out);
    return impact_find_shared_targeting_rule(m, level, side, v->name, out);
}

static void look_up(struct impact *m, struct impact_value *v, enum impact_side side)
{
    for (size_t i = 0; i < v->environment->levels[side] && !v->source[side].len; i++) {
        struct impact_environment *level = v->environment->chain[side][i];
        struct span key =
            impact_build_config_or_flag_store_key(v->kind, level->name, v->name, &m->scratch);
        if (find_in_level(m, v, side, level, key, &v->stored[side]))
            v->source[side] = arena_copy(m->arena, key);
    }
}

bool impact_resolve_config_without_acl_check(struct impact *m, enum impact_side side,
                                             struct span source, struct span environment,
                                             struct typed_value *value, struct arena *arena)
{
    struct config_callbacks unrestricted = { .provides = m->world->provides,
                                             .links = m->world->links,
                                             .context = m->world->context };
    struct resolve_context r = {
        .world = &unrestricted, .kv = m->kv, .arena = arena, .txn = txn_of(m, side), .seen = m->seen
    };
    /* Charge the work budget for parsing this config's own JSON. resolve() counts only the JSON of
     * the configs that it refers to. */
    if (value->type == KV_JSON && resolve_has_references(value->value))
        impact_analysis_consume_cpu_budget(m, value->value.len);
    enum err e = resolve(&r, source, environment, value->value, value->type, &value->value);
    impact_analysis_consume_cpu_budget(m, resolve_reset_limits(&r));
    return e == ERR_OK;
}

static size_t count_values(const struct jdoc *v)
{
    size_t n = 1;
    for (uint32_t i = 0; v->type >= JDOC_ARRAY && i < v->n; i++)
        n += count_values(&v->items[i]);
    return n;
}

struct jdoc *impact_analysis_parse_config_value(struct impact *m, struct typed_value value,
                                                struct arena *arena)
{
    enum { BYTE_COST = 8, VALUE_COST = 128 };
    struct jdoc *tree;
    struct jdoc_fault error;
    bool parsed = config_value_parse(value.value, value.type, arena, &tree, &error) == ERR_OK;
    size_t by_bytes = BYTE_COST * value.value.len;
    size_t by_values = VALUE_COST * (parsed ? count_values(tree) : value.value.len / 2);
    impact_analysis_consume_cpu_budget(m, by_bytes > by_values ? by_bytes : by_values);
    return parsed ? tree : NULL;
}

static bool is_same(struct typed_value a, struct typed_value b)
{
    return a.type == b.type && span_equal(a.value, b.value);
}

static bool config_differs(struct impact *m, struct impact_value *v)
{
    struct typed_value read[2] = { v->stored[IMPACT_BEFORE], v->stored[IMPACT_AFTER] };
    impact_analysis_consume_cpu_budget(
        m, (read[IMPACT_BEFORE].value.len + read[IMPACT_AFTER].value.len) / 16);
    bool edited = !is_same(read[IMPACT_BEFORE], read[IMPACT_AFTER]), resolved = true;
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++)
        if (value_memo_has_references(&m->memo, read[side].value, m->arena) &&
            !impact_resolve_config_without_acl_check(m, side, v->source[side], v->environment->name,
                                                     &read[side], &m->scratch))
            resolved = false;
    /* An edited value counts as changed even if its resolved form is the same, because some clients
     * read it unresolved. */
    return edited || (resolved && !is_same(read[IMPACT_BEFORE], read[IMPACT_AFTER]));
}

/* Classifies the change to a flag's definition. The result is cached, because every environment
 * that inherits the flag needs the same comparison. */
static enum impact_change compare_flags(struct impact *m, struct span before, struct span after)
{
    const struct span pair[] = { before, after };
    uint64_t hash = hash_bytes(span_of(pair, sizeof(pair)), 0);
    enum impact_change *change = map_get(&m->compared_flags, hash);
    if (change)
        return *change;
    impact_analysis_consume_cpu_budget(m, IMPACT_FLAG_PARSE_COST * (before.len + after.len));
    change = ARENA_NEW(m->arena, enum impact_change);
    *change =
        flagset_change_is_kill_switch(before, after, &m->scratch) ? IMPACT_KILL : IMPACT_CHANGED;
    map_set(&m->compared_flags, hash, change);
    return *change;
}

static enum impact_change compare_sides(struct impact *m, struct impact_value *v)
{
    struct typed_value before = v->stored[IMPACT_BEFORE], after = v->stored[IMPACT_AFTER];
    if (!v->source[IMPACT_BEFORE].len || !v->source[IMPACT_AFTER].len)
        return v->source[IMPACT_BEFORE].len || v->source[IMPACT_AFTER].len ? IMPACT_CHANGED
                                                                           : IMPACT_NONE;
    if (m->ignore_values && v->kind != LINK_RULE)
        return span_equal(v->source[IMPACT_BEFORE], v->source[IMPACT_AFTER]) ? IMPACT_NONE
                                                                             : IMPACT_CHANGED;
    if (v->kind == LINK_CONFIG)
        return config_differs(m, v) ? IMPACT_CHANGED : IMPACT_NONE;
    impact_analysis_consume_cpu_budget(m, before.value.len / 64);
    if (span_equal(before.value, after.value))
        return IMPACT_NONE;
    return v->kind == LINK_FLAG ? compare_flags(m, before.value, after.value) : IMPACT_CHANGED;
}

static void raise_change(struct impact *m, struct impact_value *v, enum impact_change change,
                         struct span cause)
{
    if (change <= v->change)
        return;
    v->change = change;
    v->cause = v->direct ? v->cause : cause;
    if (v->queued)
        return;
    v->queued = true;
    v->next_queued = m->queue;
    m->queue = v;
}

struct impact_value *impact_find_or_add_affected_value(struct impact *m, enum reference_kind kind,
                                                       struct impact_environment *e,
                                                       struct span name, struct span cause)
{
    uint64_t hash = hash_bytes(name, hash_bytes(e->name, kind));
    struct impact_value *first = map_get(&m->by_name, hash), *v = first;
    while (v && (v->kind != kind || v->environment != e || !span_equal(v->name, name)))
        v = v->same_hash;
    impact_analysis_consume_cpu_budget(m, name.len + IMPACT_LOOKUP_COST);
    m->over = m->over || (!v && m->n == IMPACT_VALUES_MAX);
    if (v || m->over)
        return m->over ? NULL : v;
    v = ARENA_NEW(m->arena, struct impact_value);
    *v = (struct impact_value){ .kind = kind,
                                .environment = with_chains(m, e),
                                .name = arena_copy(m->arena, name),
                                .cause = cause,
                                .same_hash = first };
    map_set(&m->by_name, hash, v);
    *(m->last ? &m->last->next : &m->values) = v;
    m->last = v;
    m->n++;
    look_up(m, v, IMPACT_BEFORE);
    look_up(m, v, IMPACT_AFTER);
    raise_change(m, v, compare_sides(m, v), cause);
    arena_reset(&m->scratch);
    return v;
}

static bool comes_from(const struct impact_value *v, struct span key)
{
    return span_equal(v->source[IMPACT_BEFORE], key) || span_equal(v->source[IMPACT_AFTER], key);
}

/* ---- dependents ---- */

struct follower {
    struct impact *m;
    struct impact_value *target;
    /* True while we follow references that name the target's environment explicitly, as opposed to
     * those that resolve in the reader's own environment. */
    bool exactly;
};

static void visit_dependent(const struct follower *f, enum reference_kind kind,
                            struct impact_environment *e, struct span name, struct span key)
{
    struct impact_value *v =
        impact_find_or_add_affected_value(f->m, kind, e, name, f->target->cause);
    f->m->structural = true;
    if (!v || v == f->target ||
        (!comes_from(v, key) && !e->spring_view_of &&
         !impact_key_holds_spring_app_properties(name)))
        return;
    struct impact_dependency *d = ARENA_NEW(f->m->arena, struct impact_dependency);
    if (!comes_from(v, key)) {
        *d = (struct impact_dependency){ f->target, v->hidden_dependencies };
        v->hidden_dependencies = d;
        return;
    }
    v->dependent = true;
    *d = (struct impact_dependency){ f->target, v->dependencies };
    v->dependencies = d;
    /* `v` refers to a changed value, so mark it as changed too, even if it resolves to the same
     * result in this analysis. Clients may still see a difference, because the analysis does not
     * resolve secrets or apply running rollouts. */
    raise_change(f->m, v, f->target->change, f->target->cause);
}

bool impact_flag_uses_shared_rule(const struct fval *v, struct span name)
{
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++)
        if (impact_flag_uses_shared_rule(&v->items[i], name))
            return true;
    for (uint32_t i = 0; v->type == FVAL_OBJECT && i < v->n; i++) {
        const struct fval_member *x = &v->members[i];
        if ((span_is(x->name, "$ref") && span_equal(fval_span(&x->value), name)) ||
            impact_flag_uses_shared_rule(&x->value, name))
            return true;
    }
    return false;
}

static bool on_referrer(void *context, struct span key)
{
    const struct follower *f = context;
    struct impact *m = f->m;
    enum reference_kind kind;
    struct span environment, name;
    CHECK(link_parse_store_key(key, &kind, &environment, &name));
    struct impact_environment *owner = environment_of(m, environment);
    if (kind == LINK_RULE) {
        const struct fval *rules = impact_get_env_shared_targeting_rules(m, owner, IMPACT_BEFORE);
        for (uint32_t i = 0; rules && i < rules->n; i++) {
            impact_analysis_consume_cpu_budget(m, rules->members[i].raw.len);
            if (impact_flag_uses_shared_rule(&rules->members[i].value, f->target->name))
                visit_dependent(f, kind, f->target->environment, rules->members[i].name, key);
        }
    } else if (!f->exactly) {
        visit_dependent(f, kind, f->target->environment, name, key);
    } else {
        for (struct impact_environment *e = m->environments; e; e = e->next)
            if (inherits(m, e, owner))
                visit_dependent(f, kind, e, name, key);
    }
    return !m->over;
}

/* Visits the values that refer to `v`. They are found in the reference index, which does not yet
 * have the references that the transaction adds. That does no harm: a value gains a reference only
 * by being written or newly inherited, and such values have already been visited. */
static void follow(struct impact *m, struct impact_value *v)
{
    const struct links *links = m->world->links;
    const struct impact_environment *e = v->environment;
    struct follower f = { m, v, false };
    if (!links || !links_count(links))
        return;
    for (size_t i = 0; i < e->levels[IMPACT_BEFORE]; i++)
        links_for_each_referrer(links, v->kind, false, e->chain[IMPACT_BEFORE][i]->name, v->name,
                                &m->scratch, on_referrer, &f);
    f.exactly = true;
    if (v->kind == LINK_CONFIG && !e->spring_view_of)
        links_for_each_referrer(links, v->kind, true, e->name, v->name, &m->scratch, on_referrer,
                                &f);
    arena_reset(&m->scratch);
}

/* ---- finding the values that the transaction's written keys affect ---- */

static void visit_rules(struct impact *m, struct impact_environment *e,
                        struct impact_environment *level, struct span cause)
{
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++) {
        const struct fval *rules = impact_get_env_shared_targeting_rules(m, level, side);
        for (uint32_t i = 0; rules && i < rules->n; i++) {
            struct impact_value *v =
                impact_find_or_add_affected_value(m, LINK_RULE, e, rules->members[i].name, cause);
            if (v && m->ignore_values && comes_from(v, cause))
                raise_change(m, v, IMPACT_CHANGED, cause);
        }
    }
}

static void visit_level(struct impact *m, enum reference_kind kind, struct impact_environment *e,
                        struct impact_environment *level, struct span cause)
{
    struct kv_range all = { .key = impact_build_config_or_flag_store_key(kind, level->name,
                                                                         SPAN_NONE, m->arena),
                            .limit = IMPACT_VALUES_MAX,
                            .keys_only = true };
    struct kv_range_result found;
    all.range_end = kv_prefix_end(all.key, m->arena);
    enum err err = kv_range(m->kv, &all, m->arena, &found);
    CHECK(err == ERR_OK);
    level->read = true;
    m->over = m->over || found.more;
    for (size_t i = 0; i < found.n && !m->over; i++) {
        struct impact_value *v = impact_find_or_add_affected_value(
            m, kind, e, span_from(kv_key(found.items[i]), all.key.len), cause);
        if (v)
            v->lost = v->lost || (v->source[IMPACT_BEFORE].len && !v->source[IMPACT_AFTER].len);
    }
}

static void visit_staged(struct impact *m, struct impact_environment *e,
                         const struct impact_environment *level, struct span cause)
{
    for (size_t i = 0; m->rollouts && i < m->rollouts->n; i++) {
        const struct rollout_plan *p = &m->rollouts->items[i]->plan;
        impact_analysis_consume_cpu_budget(m, p->n_changes * IMPACT_LOOKUP_COST);
        for (const struct rollout_change *x = p->changes; x < p->changes + p->n_changes; x++) {
            struct span environment, name;
            rollout_parse_key_environment_and_name(x->key, &environment, &name);
            struct impact_value *v = span_equal(environment, level->name)
                                         ? impact_find_or_add_affected_value(
                                               m, x->flag ? LINK_FLAG : LINK_CONFIG, e, name, cause)
                                         : NULL;
            if (v)
                raise_change(m, v, IMPACT_CHANGED, cause);
        }
    }
}

/* Handles a transaction that changes which environments `e` inherits from. `e` may then inherit
 * different values. So this examines every config, flag and shared rule in the ancestors that `e`
 * gains or loses. */
static void visit_new_chain(struct impact *m, struct impact_environment *e, struct span cause)
{
    size_t same = 0;
    while (same < e->levels[IMPACT_BEFORE] && same < e->levels[IMPACT_AFTER] &&
           e->chain[IMPACT_BEFORE][same] == e->chain[IMPACT_AFTER][same])
        same++;
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++)
        for (size_t i = same; i < e->levels[side] && !m->over; i++) {
            m->scanned = true;
            visit_level(m, LINK_CONFIG, e, e->chain[side][i], cause);
            visit_level(m, LINK_FLAG, e, e->chain[side][i], cause);
            visit_rules(m, e, e->chain[side][i], cause);
            visit_staged(m, e, e->chain[side][i], cause);
        }
}

static void visit_written(struct impact *m, struct impact_value *v, struct span key, bool deletes,
                          bool direct)
{
    if (!v)
        return;
    /* Once this config is deleted, Spring clients may get the config of the same name in the
     * environment "default" instead. A concurrent write could change that config. Setting
     * `structural` ensures that the later of the two writes is validated again
     * (guard/write_order.c). */
    m->structural |= deletes && v->environment->spring_view_of;
    if (direct) {
        v->direct = true;
        v->cause = key;
    }
    if (deletes && span_equal(v->source[IMPACT_BEFORE], key))
        v->lost = v->lost || direct || !v->source[IMPACT_AFTER].len;
    if (!comes_from(v, key))
        return;
    if (m->ignore_values)
        raise_change(m, v, IMPACT_CHANGED, key);
    /* A write is exempt from guards if it only switches a flag off or changes nothing. Whether that
     * is so depends on the stored values, which a concurrent write could change before this one
     * commits. Set `structural`, which makes this write put the fence key (guard/write_order.c). Of
     * two concurrent writes, the later one is then validated again. */
    if (v->change == IMPACT_KILL || (!v->change && (!direct || v->kind == LINK_FLAG)))
        m->structural = true;
}

static bool has_links(enum reference_kind kind, struct span value)
{
    return kind == LINK_CONFIG ? resolve_has_references(value)
                               : flag_might_have_dependencies(value);
}

static void visit_op(struct impact *m, const struct kv_op *op, struct span key)
{
    bool deletes = op->type == KV_OP_DELETE;
    enum reference_kind kind = LINK_CONFIG;
    struct span environment, name = SPAN_NONE;
    bool record = !link_parse_store_key(key, &kind, &environment, &name);
    if (record && deletes && !kv_get(m->kv, key, 0))
        /* The environment's record does not exist, so deleting it affects no value. A concurrent
         * write could create the record before we commit. But that write also puts the key
         * "confman/fence", which makes this transaction's compare fail (guard/write_order.c). */
        return;
    struct impact_environment *owner =
        environment_of(m, record ? span_from(key, keys_prefix(KEYS_ENV).len) : environment);
    if (record || kind == LINK_RULE || (deletes ? m->has_records : has_links(kind, op->put.value)))
        m->structural = true;
    for (struct impact_environment *e = m->environments; e && !m->over; e = e->next) {
        if (!inherits(m, e, owner) || (e->spring_view_of && !record && kind != LINK_CONFIG))
            continue;
        if (record) {
            visit_new_chain(m, e, key);
        } else if (kind == LINK_RULE) {
            visit_rules(m, e, owner, key);
        } else {
            visit_written(m, impact_find_or_add_affected_value(m, kind, e, name, key), key, deletes,
                          e->chain[IMPACT_BEFORE][0] == owner);
        }
    }
}

bool impact_analysis_applies_to_key(struct span key)
{
    return span_starts(key, keys_prefix(KEYS_CONFIG)) || span_starts(key, keys_prefix(KEYS_FLAG)) ||
           span_starts(key, keys_prefix(KEYS_FLAGSET)) || span_starts(key, keys_prefix(KEYS_ENV));
}

static struct span written_key(const struct kv_op *op)
{
    if (op->type == KV_OP_PUT)
        return op->put.key;
    return op->type == KV_OP_DELETE ? op->del.key : SPAN_NONE;
}

/* If the transaction writes to a single environment, and no other environment can inherit from it
 * or refer to it, returns that environment's name. Otherwise returns an empty name. */
static struct span find_isolated_environment(struct impact *m)
{
    struct span only = SPAN_NONE;
    if (m->txn->n_success > KV_OPS_MAX || links_may_cross_environments(m->world->links))
        return SPAN_NONE;
    for (size_t i = 0; i < m->txn->n_success; i++) {
        struct span key = written_key(&m->txn->success[i]), environment, name;
        enum reference_kind kind;
        if (!impact_analysis_applies_to_key(key))
            continue;
        if (!link_parse_store_key(key, &kind, &environment, &name))
            environment = span_from(key, keys_prefix(KEYS_ENV).len);
        if (!environment.len || (only.len && !span_equal(only, environment)))
            return SPAN_NONE;
        only = environment;
    }
    return links_may_have_children(m->world->links, only, &m->scratch) ? SPAN_NONE : only;
}

/* Loads the environments that the transaction could affect, which is normally all of them. The
 * exception is a transaction that writes to a single environment, if no other environment can
 * inherit from it or refer to it. Only that environment is then loaded, and its ancestors are
 * loaded on demand. */
static void load_environments(struct impact *m)
{
    struct span records = keys_prefix(KEYS_ENV), only = find_isolated_environment(m);
    int64_t count = kv_count(m->kv, records, keys_prefix_end(KEYS_ENV));
    struct kv_range range =
        only.len ? (struct kv_range){ .key = environment_record_key(&m->scratch, only) }
                 : environment_key_range(&m->scratch);
    struct kv_range_result found;
    range.limit = IMPACT_ENVIRONMENTS_MAX;
    enum err e = kv_range(m->kv, &range, &m->scratch, &found);
    CHECK(e == ERR_OK);
    m->over = m->over || count > IMPACT_ENVIRONMENTS_MAX;
    m->has_records = count > 0;
    for (size_t i = 0; i < found.n; i++)
        environment_of(m, span_from(kv_key(found.items[i]), records.len));
}

static void load_environments_of(struct impact *m, struct span project)
{
    struct own_environments own = own_environments_list(m->kv, project, &m->scratch);
    for (size_t i = 0; i < own.n; i++)
        environment_of(m, own.items[i].name);
    m->has_records |= own.n > 0;
}

/* What was loaded for the previous key, which the next one probably needs too. */
struct loaded {
    struct span project;
    struct shares given;
    struct arena arena;
};

/* Loads the own environments of the project that owns a written key, and of those with which it is
 * shared. */
static void load_own_environments(struct impact *m, struct span key, struct loaded *last)
{
    enum reference_kind kind;
    struct span environment, name;
    if (!link_parse_store_key(key, &kind, &environment, &name))
        return;
    if (!span_equal(project_name_of(name), last->project)) {
        arena_reset(&last->arena);
        last->project = project_name_of(name);
        last->given = shares_given(m->kv, last->project, &last->arena);
        load_environments_of(m, last->project);
    }
    struct project_names readers = share_list_readers(last->given, name, &m->scratch);
    for (size_t i = 0; i < readers.n; i++)
        load_environments_of(m, readers.items[i]);
    struct environment_names own = links_list_own_readers(m->world->links, name, &m->scratch);
    for (size_t i = 0; i < own.n; i++)
        environment_of(m, own.items[i]);
    arena_reset(&m->scratch);
}

void impact_find_values_affected_by_txn(struct impact *m, size_t first_op, size_t end_op)
{
    CHECK(!m->values && end_op <= m->txn->n_success);
    map_open(&m->by_name, m->arena->alloc);
    map_open(&m->compared_flags, m->arena->alloc);
    map_open(&m->environments_by_name, m->arena->alloc);
    arena_open(&m->scratch, m->arena->alloc);
    load_environments(m);
    struct loaded last = { .project = SPAN_NONE };
    arena_open(&last.arena, m->arena->alloc);
    /* Also load the environments that the transaction itself creates. */
    for (size_t i = first_op; i < end_op; i++) {
        struct span key = written_key(&m->txn->success[i]), records = keys_prefix(KEYS_ENV);
        if (span_starts(key, records))
            environment_of(m, span_from(key, records.len));
        load_own_environments(m, key, &last);
    }
    arena_close(&last.arena);
    impact_add_spring_views(m);
    for (size_t i = first_op; i < end_op && !m->over; i++) {
        struct span key = written_key(&m->txn->success[i]);
        if (impact_analysis_applies_to_key(key))
            visit_op(m, &m->txn->success[i], key);
    }
    while (m->queue && !m->over) {
        struct impact_value *v = m->queue;
        m->queue = v->next_queued;
        v->queued = false;
        follow(m, v);
    }
    impact_add_spring_values(m);
    arena_close(&m->scratch);
    map_close(&m->by_name);
    map_close(&m->compared_flags);
    map_close(&m->environments_by_name);
}

struct impact *impact_compute_for_change_set(const struct change_set *c, const struct kv *kv,
                                             struct arena *arena)
{
    static const struct config_callbacks unrestricted;
    static const struct change_set without_log;
    struct impact *m = ARENA_NEW(arena, struct impact);
    struct kv_txn *txn = ARENA_NEW(arena, struct kv_txn);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, c->n + 1);
    struct change_set sorted = { .items = c->items, .n = c->n };
    if (c->n > KV_OPS_MAX) { /* Lookups in so large a transaction are binary searches. */
        size_t bytes = c->n * sizeof(*c->items);
        sorted.items = memcpy(arena_alloc(arena, bytes), c->items, bytes);
        change_set_sort_by_key(&sorted, arena);
    }
    for (size_t i = 0; i < c->n; i++)
        txn->n_success += change_append_kv_ops(&without_log, &sorted.items[i], arena, &ops[i]);
    txn->success = ops;
    *m = (struct impact){ .world = c->world ? c->world : &unrestricted,
                          .kv = kv,
                          .txn = txn,
                          .arena = arena,
                          .ignore_values = c->ignores_values };
    impact_find_values_affected_by_txn(m, 0, txn->n_success);
    return m;
}

/* True if the write to `key` gives an environment a new parent, and the config or flag `v` is
 * therefore inherited from a different environment. False unless `key` is the store key of an
 * environment's record. */
static bool changes_source(struct span key, const struct impact_value *v)
{
    struct span records = keys_prefix(KEYS_ENV);
    if (!span_starts(key, records) || span_equal(v->source[IMPACT_BEFORE], v->source[IMPACT_AFTER]))
        return false;
    enum reference_kind kind;
    struct span owner = SPAN_NONE, name;
    if (v->source[IMPACT_AFTER].len &&
        !link_parse_store_key(v->source[IMPACT_AFTER], &kind, &owner, &name))
        return false;
    for (size_t i = 0; i < v->environment->levels[IMPACT_AFTER]; i++) {
        const struct impact_environment *e = v->environment->chain[IMPACT_AFTER][i];
        if (span_equal(e->name, owner))
            break;
        if (span_equal(e->name, span_from(key, records.len)))
            return !span_equal(e->parent[IMPACT_BEFORE], e->parent[IMPACT_AFTER]);
    }
    return false;
}

static bool is_cause(const struct change *x, const struct impact_value *v)
{
    return span_equal(x->key, v->cause) || changes_source(x->key, v) ||
           span_equal(x->key, v->source[x->deletes ? IMPACT_BEFORE : IMPACT_AFTER]);
}

static void push_untraced(struct impact_value **stack, struct impact_value *v)
{
    if (v->traced)
        return;
    v->traced = true;
    v->next_queued = *stack;
    *stack = v;
}

void impact_find_changes_that_affect_value(struct impact_value *v, const struct change_set *c,
                                           bool *change_affects_value)
{
    struct impact_value *stack = NULL;
    push_untraced(&stack, v);
    while (stack) {
        const struct impact_value *top = stack;
        stack = top->next_queued;
        for (size_t i = 0; i < c->n; i++)
            change_affects_value[i] = change_affects_value[i] || is_cause(&c->items[i], top);
        for (const struct impact_dependency *d = top->dependencies; d; d = d->next)
            push_untraced(&stack, d->value);
    }
}

struct span impact_get_store_key_of_affected_value(const struct impact_value *v,
                                                   struct arena *arena)
{
    return impact_build_config_or_flag_store_key(v->kind, v->environment->name, v->name, arena);
}

bool impact_caller_may_read_key(const struct impact *m, struct span key)
{
    return config_caller_may_read(m->world, key);
}

bool impact_caller_may_read_value(const struct impact *m, const struct impact_value *v,
                                  struct arena *arena)
{
    bool readable = v->direct;
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++)
        readable =
            readable || (v->source[side].len && impact_caller_may_read_key(m, v->source[side]));
    return readable &&
           impact_caller_may_read_key(m, impact_get_store_key_of_affected_value(v, arena));
}
