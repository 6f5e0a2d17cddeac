/* Prevents a user from learning a config's value through schema validation. A user who controls a
 * schema could infer the value from whether validation passes. So a write by such a user is refused
 * before validation, unless the user may read the value. */
#include "core/config/guard/impact.h"

bool schema_could_leak_values_to_caller(const struct impact *m, const struct kv_version *schema)
{
    /* Ask whether the caller may read all configs. As a side effect, `permits` stores the caller's
     * name in r.author. `schema` is NULL if the caller's transaction writes it. */
    struct request r = { .type = REQUEST_RANGE,
                         .range = { .key = keys_prefix(KEYS_CONFIG),
                                    .range_end = keys_prefix_end(KEYS_CONFIG) } };
    return config_authorize(m->world, &r) != ERR_OK &&
           (!schema || span_equal(r.author, kv_author(m->kv, schema)));
}

struct search {
    const struct impact *m;
    bool hidden;
};

static void on_lookup(void *context, struct span key)
{
    struct search *s = context;
    s->hidden = s->hidden || (kv_get(s->m->kv, key, 0) && !impact_caller_may_read_key(s->m, key));
}

bool schema_validation_would_leak_value(struct impact *m, const struct impact_value *v,
                                        struct arena *scratch)
{
    struct search s = { m, false };
    struct config_callbacks unrestricted = { .provides = m->world->provides,
                                             .links = m->world->links,
                                             .context = m->world->context };
    if (!v->source[IMPACT_BEFORE].len && !resolve_has_references(v->stored[IMPACT_AFTER].value))
        /* The environment is only now inheriting this config. Such a value is accepted even if it
         * violates the schema, so the outcome of validation reveals nothing about the value. */
        return false;
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++) {
        struct resolve_context r = { .world = &unrestricted,
                                     .kv = m->kv,
                                     .arena = scratch,
                                     .txn = side == IMPACT_AFTER ? m->txn : NULL,
                                     .on_lookup = on_lookup,
                                     .on_lookup_context = &s };
        struct typed_value value = v->stored[side];
        if (!v->source[side].len)
            continue;
        on_lookup(&s, v->source[side]);
        (void)!resolve(&r, v->source[side], v->environment->name, value.value, value.type,
                       &value.value);
        impact_analysis_consume_cpu_budget(m, resolve_reset_limits(&r));
    }
    return s.hidden;
}
