/* Validates the environments of a transaction: those that it names must exist, and none may lose an
 * ancestor whose values its configs or flags refer to. */
#include "base/format.h"
#include "core/config/check_int.h"
#include "core/config/config_int.h"
#include "core/flagset/switch.h"

/* ---- unknown environments ---- */

bool config_require_environment(struct validator *c, struct span name)
{
    struct typed_value record;
    bool written;
    if (span_equal(name, c->known_environment))
        return true;
    /* A rollback restores what once existed. etcd's clients write in the order of the keys, in
     * which configs come before environments. */
    if (c->consent->raw || c->consent->accepted || c->consent->restores_all ||
        c->consent->assumes_environment ||
        !config_refuses_unknown_environment(c->callbacks->machine, c->kv, name, c->scratch) ||
        config_lookup_after_txn(c->kv, c->impact.txn, NULL,
                                environment_record_key(c->scratch, name), 0, &written, &record)) {
        c->known_environment = arena_copy(&c->kept, name);
        return true;
    }
    struct config_error f = { .message = span_text(environment_unknown_message(name, c->arena)) };
    add_error(c, ERR_UNKNOWN_ENVIRONMENT, &f);
    return false;
}

bool config_check_environment_of_put(struct validator *c, const struct kv_put *put)
{
    enum reference_kind kind;
    struct span environment, name;
    if (link_parse_store_key(put->key, &kind, &environment, &name))
        return config_require_environment(c, environment);
    if (!span_starts(put->key, keys_prefix(KEYS_ENV)))
        return true;
    struct span parent = environment_parse_parent(put->value, c->scratch);
    return !parent.len || config_require_environment(c, parent);
}

/* ---- lost ancestors ---- */

/* True if an ancestor goes, or if a new one comes before it and so can hide its values. */
static bool loses_ancestor(struct validator *c, struct span environment)
{
    struct span before[ENVIRONMENT_LEVELS_MAX], after[ENVIRONMENT_LEVELS_MAX];
    size_t n = environment_load_current_ancestry(c->kv, environment, c->scratch, before);
    size_t m =
        environment_ancestry_after_txn(c->kv, c->impact.txn, environment, 0, c->scratch, after);
    for (size_t i = 1; i < n; i++)
        if (i >= m || !span_equal(after[i], before[i]))
            return true;
    return false;
}

static bool resolves(struct impact *m, const struct impact_value *v, enum impact_side side,
                     struct arena *arena)
{
    struct typed_value value = v->stored[side];
    return impact_resolve_config_without_acl_check(m, side, v->source[side], v->environment->name,
                                                   &value, arena);
}

static bool becomes_broken(struct impact *m, const struct impact_value *v, struct arena *arena)
{
    for (const struct impact_dependency *d = v->dependencies; d; d = d->next)
        if (v->kind == LINK_FLAG && v->source[IMPACT_AFTER].len &&
            span_equal(v->source[IMPACT_BEFORE], v->source[IMPACT_AFTER]) &&
            d->value->source[IMPACT_BEFORE].len && !d->value->source[IMPACT_AFTER].len)
            return true;
    return v->kind == LINK_CONFIG && !v->spring && v->source[IMPACT_BEFORE].len &&
           v->source[IMPACT_AFTER].len && resolve_has_references(v->stored[IMPACT_AFTER].value) &&
           !resolves(m, v, IMPACT_AFTER, arena) && !m->over && resolves(m, v, IMPACT_BEFORE, arena);
}

static bool is_switched_on(const struct impact_value *v, struct arena *arena)
{
    return v->kind == LINK_FLAG && v->source[IMPACT_AFTER].len &&
           !span_equal(v->source[IMPACT_BEFORE], v->source[IMPACT_AFTER]) && !v->direct &&
           flagset_switch_of(v->stored[IMPACT_BEFORE].value, arena) != FLAG_IS_ON &&
           flagset_switch_of(v->stored[IMPACT_AFTER].value, arena) == FLAG_IS_ON;
}

static void check_lost_ancestors(struct validator *c, struct span key)
{
    struct span environment = span_from(key, keys_prefix(KEYS_ENV).len);
    struct impact m = {
        .world = c->callbacks, .kv = c->kv, .txn = c->impact.txn, .arena = &c->kept
    };
    if (c->err != ERR_OK || c->consent->forced || c->consent->restores_all ||
        c->checked_ancestors || !loses_ancestor(c, environment))
        return;
    c->checked_ancestors = true; /* One analysis covers all environments of the transaction. */
    impact_find_values_affected_by_txn(&m, 0, m.txn->n_success);
    for (const struct impact_value *v = m.values; v && !m.over && !c->errors->more; v = v->next) {
        bool switched_on = is_switched_on(v, c->scratch);
        if (!switched_on && !becomes_broken(&m, v, c->scratch))
            continue;
        struct config_error f = { .message = arena_format_span(
                                      c->arena,
                                      "a %s refers to a value that environment %.*s would no "
                                      "longer inherit",
                                      v->kind == LINK_FLAG ? "flag" : "config",
                                      SPAN_ARG(environment)) };
        if (switched_on)
            f.message = SPAN("a flag that is off would be inherited from where it is on; switch it "
                             "off there or in this environment, or use force=true");
        if (impact_caller_may_read_value(&m, v, c->scratch)) {
            f.environment = arena_copy(c->arena, v->environment->name);
            f.key = arena_copy(c->arena, v->name);
        }
        add_error(c, switched_on ? ERR_FLAG_OFF : ERR_REFERRED, &f);
    }
    if (m.over)
        add_error(c, ERR_REFERENCE_LIMIT,
                  &(struct config_error){
                      .message = SPAN("the environment inherits too many configs to check the "
                                      "references to them: use force=true") });
}

/* ---- records ---- */

static void check_inheritance(struct validator *c, struct span key, bool deletes)
{
    const struct kv_txn *txn = c->resolving.txn;
    const char *why;
    c->changes_environments = true;
    /* These changes to an environment need no check:
     * - A forced deletion.
     * - A deletion by a full rollback. At the revision being restored, the environment may already
     *   have had children but no stored record. That is valid, so deleting the record does not
     *   break the children. */
    if (deletes && (c->consent->forced || c->consent->restores_all))
        return;
    enum err e = deletes
                     ? environment_check_no_orphans(c->callbacks, c->kv, txn, key, c->scratch, &why)
                     : environment_check_count_and_inheritance(c->callbacks->links, c->kv, txn, key,
                                                               c->scratch, &why);
    if (e == ERR_OK)
        return;
    struct span name = span_from(key, keys_prefix(KEYS_ENV).len);
    struct span text = arena_format_span(c->arena, "environment %.*s: %s", SPAN_ARG(name), why);
    add_error(c, e, &(struct config_error){ .message = text });
}

void config_validate_environment_write(struct validator *c, struct span key, bool deletes)
{
    check_inheritance(c, key, deletes);
    check_lost_ancestors(c, key);
}
