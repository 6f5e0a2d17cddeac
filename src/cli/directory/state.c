/* Evaluates configs, flags and shared rules in a state between two steps of an apply. */
#include "cli/directory/state.h"
#include <stdlib.h>
#include "base/check.h"
#include "core/config/config.h"
#include "core/config/variants.h"
#include "core/flag/flag.h"

/* ---- objects ---- */

/* Writes or deletes the key in the simulated store, unless it already has that state. */
static void store(struct plan_simulation *s, struct kv_put put, bool exists)
{
    const struct kv_version *old = kv_get(s->kv, put.key, 0);
    const struct kv_change *changes;
    struct kv_put_result written;
    struct kv_delete_result deleted;
    size_t n;
    if (exists ? old && old->type == put.type && span_equal(kv_value(old), put.value) : !old)
        return;
    kv_begin(s->kv, 0, SPAN_NONE);
    enum err e =
        exists ? kv_put(s->kv, &put, &written)
               : kv_delete(s->kv, &(struct kv_delete){ .key = put.key }, &s->scratch, &deleted);
    CHECK(e == ERR_OK);
    kv_end(s->kv, &changes, &n);
}

static void store_json(struct plan_simulation *s, const struct object_kind *kind, struct span name,
                       struct span json)
{
    struct span key = directory_stored_key(kind, name, &s->scratch);
    store(s, (struct kv_put){ .key = key, .value = json, .type = KV_JSON }, json.len > 0);
}

static struct span value_of(const struct managed_object *x)
{
    return x ? x->value : SPAN_NONE;
}

static const struct managed_object *find_described(const struct directory_command *r,
                                                   const struct object_kind *kind, struct span name)
{
    const struct managed_object *x = directory_objects_find(&r->desired, kind, name);
    return x ? x : directory_objects_find(&r->current, kind, name);
}

static void consult(struct plan_simulation *s, struct planned_change *c)
{
    if (c)
        VEC_PUSH(&s->consulted, &cli_heap, c);
}

/* Returns an object's value in the simulated state, or an empty span if it does not exist. An
 * object outside the directory is found only if may_read is set. */
static struct span find_value(struct plan_simulation *s, const struct object_kind *kind,
                              struct span name, bool may_read)
{
    const struct managed_object *x = find_described(s->run, kind, name);
    if (x && x->change) {
        consult(s, x->change);
        return value_of(x->change->simulated ? x->change->after : x->change->before);
    }
    if (!x && !directory_manages_object(s->run, kind, name)) {
        x = may_read ? directory_fetch_object_cached(s->run, kind, name) : NULL;
        s->result.uncertain |= !x || x->revision < 0;
    }
    return value_of(x);
}

/* Parses JSON, and caches the result by the text's address. That is safe because the texts of
 * objects never move. */
static const struct jdoc *parse(struct plan_simulation *s, struct span json)
{
    const struct jdoc *tree = json.len ? map_get(&s->parsed, (uintptr_t)json.data) : NULL;
    if (!tree && (tree = directory_parse_json(json, &s->arena)) != NULL)
        map_set(&s->parsed, (uintptr_t)json.data, (void *)(uintptr_t)tree);
    return tree;
}

/* ---- environments ---- */

static struct environment_node *find_environment(struct plan_simulation *s, struct span name)
{
    struct directory_command *r = s->run;
    for (size_t i = s->environments.n; i-- > 0;)
        if (span_equal(s->environments.items[i]->name, name))
            return s->environments.items[i];
    const struct managed_object *x = find_described(r, KIND(ENVIRONMENT), name);
    if (!x && !directory_manages_object(r, KIND(ENVIRONMENT), name))
        x = r->knows_environments
                ? directory_objects_find(&r->environments, KIND(ENVIRONMENT), name)
                : directory_fetch_object_cached(r, KIND(ENVIRONMENT), name);
    struct environment_node *e = ARENA_NEW(&s->arena, struct environment_node);
    *e = (struct environment_node){ .name = arena_copy(&s->arena, name),
                                    .change = x ? x->change : NULL };
    VEC_PUSH(&s->environments, &cli_heap, e);
    const struct span records[2] = { value_of(e->change ? e->change->before : x),
                                     value_of(e->change ? e->change->after : x) };
    store_json(s, KIND(ENVIRONMENT), name, records[e->change && e->change->simulated]);
    for (size_t i = 0; i < 2; i++) {
        struct span parent = environment_parse_parent(records[i], &s->scratch);
        e->parents[i] = parent.len ? find_environment(s, parent) : NULL;
    }
    return e;
}

static struct environment_node *parent_of(struct plan_simulation *s,
                                          const struct environment_node *e)
{
    if (e->parents[0] != e->parents[1])
        consult(s, e->change);
    return e->parents[e->change && e->change->simulated];
}

static void add_heir(struct environment_node *e, struct environment_node *heir)
{
    if (!e || (e->heirs.n && e->heirs.items[e->heirs.n - 1] == heir))
        return;
    VEC_PUSH(&e->heirs, &cli_heap, heir);
    heir->reparented |= e->parents[0] != e->parents[1];
    add_heir(e->parents[0], heir);
    add_heir(e->parents[1], heir);
}

static struct span name_in(struct plan_simulation *s, const struct environment_node *e,
                           struct span key)
{
    return ARENA_JOIN(&s->scratch, e->name, SPAN("/"), key);
}

/* Returns the config or flag that the environment has or inherits. */
static struct span find_inherited(struct plan_simulation *s, const struct simulated_value *v,
                                  bool may_read)
{
    const struct environment_node *e = v->environment;
    for (int i = 0; e && i < ENVIRONMENT_LEVELS_MAX; i++, e = parent_of(s, e)) {
        struct span value = find_value(s, v->kind, name_in(s, e, v->key), may_read);
        if (value.len)
            return value;
    }
    return SPAN_NONE;
}

static bool exists_at_end(struct plan_simulation *s, const struct simulated_value *v)
{
    const struct environment_node *e = v->environment;
    for (int i = 0; e && i < ENVIRONMENT_LEVELS_MAX; i++, e = e->parents[1])
        if (directory_objects_find(&s->run->desired, v->kind, name_in(s, e, v->key)))
            return true;
    return false;
}

/* ---- configs ---- */

static void on_lookup(void *context, struct span key)
{
    struct plan_simulation *s = context;
    struct span environment, name = span_from(key, strlen(DIRECTORY_CONFIG_KEYS));
    const struct managed_object x = { .name = name,
                                      .value = find_value(s, KIND(CONFIG), name, true) };
    struct kv_put config;
    bool exists = directory_encode_config(&x, &s->scratch, &config);
    store(s, config, exists);
    (void)directory_split_env_and_name(KIND(CONFIG), name, &environment);
    if (!exists)
        (void)parent_of(s, find_environment(s, environment));
}

static uint64_t evaluate_config(struct plan_simulation *s, const struct simulated_value *v,
                                struct span value)
{
    const struct managed_object x = { .name = name_in(s, v->environment, v->key), .value = value };
    struct resolve_context r = { .world = &directory_resolver,
                                 .kv = s->kv,
                                 .arena = &s->scratch,
                                 .on_lookup = on_lookup,
                                 .on_lookup_context = s };
    struct kv_put c;
    enum err e = ERR_OK;
    if (!directory_encode_config(&x, &s->scratch, &c))
        return 0;
    if (resolve_has_references(c.value))
        e = resolve(&r, c.key, v->environment->name, c.value, c.type, &c.value);
    if (e != ERR_OK)
        return e == ERR_CYCLE ? VIOLATION_CYCLE : VIOLATION_REFERENCE;
    return VIOLATION_SCHEMA *
           (uint64_t)directory_get_violated_schemas_bitmask(s->run, v->key, &c, true, &s->scratch);
}

/* ---- flags and shared rules ---- */

static const struct jdoc *rules_in(struct plan_simulation *s, struct span json)
{
    return jdoc_get_typed(parse(s, json), "$evaluators", JDOC_OBJECT);
}

static const struct jdoc *find_rule(struct plan_simulation *s, const struct environment_node *e,
                                    struct span name)
{
    for (int i = 0; e && i < ENVIRONMENT_LEVELS_MAX; i++, e = parent_of(s, e)) {
        struct span json = find_value(s, KIND(SHARED_RULES), e->name, true);
        const struct jdoc *rules = rules_in(s, json),
                          *rule = rules ? jdoc_member(rules, name) : NULL;
        store_json(s, KIND(SHARED_RULES), e->name, json);
        if (rule)
            return rule;
    }
    return NULL;
}

static bool has_segment(struct plan_simulation *s, const struct environment_node *e,
                        struct span name)
{
    for (int i = 0; e && i < ENVIRONMENT_LEVELS_MAX; i++, e = parent_of(s, e))
        if (find_value(s, KIND(SEGMENT), name_in(s, e, name), true).len)
            return true;
    return false;
}

static uint64_t evaluate_rule(struct plan_simulation *s, const struct environment_node *e,
                              const struct jdoc *rule, int depth)
{
    bool is_operation = jdoc_is(rule, JDOC_OBJECT) && rule->n == 1;
    uint64_t violations = 0;
    if (is_operation && span_is(rule->items[0].name, "$ref")) {
        if (rule->items[0].type != JDOC_STRING || depth == FLAG_DEPTH_MAX || s->steps-- <= 0)
            return 0;
        struct span name = rule->items[0].text;
        rule = find_rule(s, e, name);
        return rule                      ? evaluate_rule(s, e, rule, depth + 1)
               : has_segment(s, e, name) ? 0
                                         : VIOLATION_REFERENCE;
    }
    if (is_operation ? !span_is(rule->items[0].name, "preserve") : jdoc_is(rule, JDOC_ARRAY))
        for (uint32_t i = 0; i < rule->n; i++)
            violations |= evaluate_rule(s, e, &rule->items[i], depth);
    return violations;
}

/* Validates a flag's prerequisites and returns VIOLATION_ bits. Indirect prerequisites are checked
 * only for cycles; their other errors do not count against this flag. */
static uint64_t evaluate_prerequisites(struct plan_simulation *s, struct environment_node *e,
                                       const struct jdoc *flag, int depth)
{
    const struct jdoc *list = jdoc_get_typed(flag, "prerequisites", JDOC_ARRAY);
    uint64_t violations = 0;
    for (uint32_t i = 0; list && i < list->n && s->steps-- > 0; i++) {
        const struct simulated_value target = { KIND(FLAG), e,
                                                jdoc_get_text(&list->items[i], "flag") };
        const struct jdoc *other = parse(s, find_inherited(s, &target, true));
        if (!other)
            violations |= VIOLATION_REFERENCE;
        else if (!directory_flag_has_variant(other, jdoc_get_text(&list->items[i], "variant")))
            violations |= VIOLATION_VARIANT;
        if (depth >= FLAG_CHAIN_MAX ||
            evaluate_prerequisites(s, e, other, depth + 1) & VIOLATION_CYCLE)
            return violations | VIOLATION_CYCLE;
    }
    return violations;
}

static uint64_t evaluate_flag(struct plan_simulation *s, const struct simulated_value *v,
                              struct span definition)
{
    const struct jdoc *flag = parse(s, definition);
    uint64_t violations = evaluate_rule(s, v->environment, jdoc_get(flag, "targeting"), 0);
    if (!violations && span_contains(definition, SPAN("$ref")) &&
        flag_uses_undefined_variant(s->kv, v->environment->name, definition, &s->scratch))
        violations = VIOLATION_RULE;
    return violations | evaluate_prerequisites(s, v->environment, flag, 0);
}

/* ---- any value ---- */

static uint64_t evaluate_ancestry(struct plan_simulation *s, const struct environment_node *e)
{
    const struct environment_node *parent = parent_of(s, e);
    bool deletes_parent = parent && parent->change && !parent->change->after;
    if (deletes_parent)
        consult(s, parent->change);
    for (int i = 0; e && i < ENVIRONMENT_LEVELS_MAX; i++)
        e = parent_of(s, e);
    return e                                             ? VIOLATION_CYCLE
           : deletes_parent && parent->change->simulated ? VIOLATION_REFERENCE
                                                         : 0;
}

static uint64_t evaluate(struct plan_simulation *s, const struct simulated_value *v)
{
    const struct environment_node *e = v->environment;
    if (v->kind == KIND(ENVIRONMENT))
        return evaluate_ancestry(s, e);
    if (v->kind == KIND(SHARED_RULES))
        return evaluate_rule(s, e, find_rule(s, e, v->key), 0);
    struct span name = name_in(s, e, v->key);
    const struct managed_object *own = find_described(s->run, v->kind, name);
    s->result.source = own ? own->change : NULL;
    struct span value =
        find_inherited(s, v, directory_objects_find(&s->outside, v->kind, name) != NULL);
    if (!value.len)
        return exists_at_end(s, v) ? VIOLATION_ABSENT : 0;
    return v->kind == KIND(CONFIG) ? evaluate_config(s, v, value) : evaluate_flag(s, v, value);
}

struct simulation_result plan_simulation_validate_config_or_flag(struct plan_simulation *s,
                                                                 const struct simulated_value *v)
{
    arena_reset(&s->scratch);
    s->result = (struct simulation_result){ 0 };
    s->consulted.n = 0;
    s->steps = FLAG_PREREQUISITE_STEPS_MAX;
    uint64_t violations = evaluate(s, v);
    s->result.violations = violations;
    return s->result;
}

void plan_simulation_apply_or_revert_change(struct plan_simulation *s, struct planned_change *c,
                                            bool applied)
{
    c->simulated = applied;
    if (c->kind == KIND(ENVIRONMENT))
        store_json(s, c->kind, c->name, value_of(applied ? c->after : c->before));
}

/* ---- finding the values that could be invalid between two steps ---- */

/* True if the object might be invalid between two steps of an apply. There are two cases:
 * - It depends on other objects, through references or prerequisites.
 * - It is a config that is already in the cluster, and it violates a new schema. */
static bool may_be_invalid(struct plan_simulation *s, const struct managed_object *x,
                           struct span key)
{
    struct kv_put config;
    if (x->kind != KIND(CONFIG))
        return span_contains(x->value, SPAN("$ref")) ||
               span_contains(x->value, SPAN("prerequisites"));
    return resolve_has_references(x->value) ||
           (!x->file && directory_encode_config(x, &s->scratch, &config) &&
            directory_get_violated_schemas_bitmask(s->run, key, &config, true, &s->scratch));
}

static void add_values(struct plan_simulation *s, const struct managed_object *x)
{
    struct span name, key = directory_split_env_and_name(x->kind, x->name, &name);
    const struct environment_node *e = find_environment(s, name);
    bool invalid = may_be_invalid(s, x, key), deleted = x->change && !x->change->after;
    const struct jdoc *rules = x->kind == KIND(SHARED_RULES) ? rules_in(s, x->value) : NULL;
    for (size_t i = 0; i < e->heirs.n; i++) {
        struct environment_node *heir = e->heirs.items[i];
        for (uint32_t k = 0; invalid && rules && k < rules->n; k++)
            VEC_PUSH(&s->values, &cli_heap,
                     ((struct simulated_value){ x->kind, heir, rules->items[k].name }));
        if (key.len && (invalid || heir->reparented || (deleted && (heir != e || e->parents[1]))))
            VEC_PUSH(&s->values, &cli_heap, ((struct simulated_value){ x->kind, heir, key }));
    }
}

static void describe_environment(struct plan_simulation *s, const struct managed_object *x)
{
    struct span name = x->name;
    if (x->kind != KIND(ENVIRONMENT))
        (void)directory_split_env_and_name(x->kind, x->name, &name);
    struct environment_node *e = find_environment(s, name);
    if (e->described)
        return;
    e->described = true;
    add_heir(e, e);
    VEC_PUSH(&s->values, &cli_heap, ((struct simulated_value){ KIND(ENVIRONMENT), e, SPAN_NONE }));
}

static int compare_values(const void *left, const void *right)
{
    const struct simulated_value *a = left, *b = right;
    int order = span_compare(a->environment->name, b->environment->name);
    order = order ? order : (int)(a->kind - b->kind);
    return order ? order : span_compare(a->key, b->key);
}

static void remove_duplicates(struct plan_simulation *s)
{
    size_t n = s->values.n;
    if (n)
        qsort(s->values.items, n, sizeof(struct simulated_value), compare_values);
    s->values.n = 0;
    for (size_t i = 0; i < n; i++)
        if (!i || compare_values(&s->values.items[s->values.n - 1], &s->values.items[i]))
            s->values.items[s->values.n++] = s->values.items[i];
}

static void visit_objects(struct plan_simulation *s,
                          void (*visit)(struct plan_simulation *, const struct managed_object *),
                          bool with_environments)
{
    const struct directory_objects *lists[] = { &s->run->desired, &s->run->current };
    for (size_t k = 0; k < 2; k++)
        for (size_t i = 0; i < lists[k]->n; i++) {
            const struct managed_object *x = &lists[k]->items[i];
            arena_reset(&s->scratch);
            if (x->kind->txn_kind && (x->file || x->change) &&
                (with_environments || x->kind != KIND(ENVIRONMENT)))
                visit(s, x);
        }
}

void plan_simulation_open(struct plan_simulation *s, struct directory_command *r)
{
    *s = (struct plan_simulation){ .run = r, .kv = kv_open(&cli_heap) };
    arena_open(&s->arena, &cli_heap);
    arena_open(&s->scratch, &cli_heap);
    map_open(&s->parsed, &cli_heap);
    for (size_t i = 0; i < r->environments.n; i++)
        (void)find_environment(s, r->environments.items[i].name);
    visit_objects(s, describe_environment, true);
    visit_objects(s, add_values, false);
    remove_duplicates(s);
}

void plan_simulation_add_configs_to_validate(struct plan_simulation *s,
                                             const struct directory_objects *configs)
{
    for (size_t i = 0; i < configs->n; i++) {
        const struct managed_object *x = &configs->items[i];
        struct span environment, key = directory_split_env_and_name(x->kind, x->name, &environment);
        struct simulated_value v = { x->kind, find_environment(s, environment), key };
        VEC_PUSH(&s->values, &cli_heap, v);
        directory_objects_add(&s->outside, *x);
    }
    directory_objects_sort(&s->outside);
    remove_duplicates(s);
}

void plan_simulation_close(struct plan_simulation *s)
{
    VEC_CLOSE(&s->outside, &cli_heap);
    for (size_t i = 0; i < s->environments.n; i++)
        VEC_CLOSE(&s->environments.items[i]->heirs, &cli_heap);
    VEC_CLOSE(&s->environments, &cli_heap);
    VEC_CLOSE(&s->values, &cli_heap);
    VEC_CLOSE(&s->consulted, &cli_heap);
    map_close(&s->parsed);
    kv_close(s->kv);
    arena_close(&s->scratch);
    arena_close(&s->arena);
}
