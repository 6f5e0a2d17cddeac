/* Checks the existing configs against a new schema. References in a value are resolved before it is
 * validated, just as they are when a config is written. */
#include "base/check.h"
#include "core/config/guard/impact.h"
#include "core/config/guard/links.h"
#include "core/env/own.h"

enum {
    SURVEY_VALUES_MAX = 1000,
    SURVEY_BYTES_MAX = 4 << 20, /* limit on the total size of the resolved values */
    SURVEY_EXAMPLES_MAX = 10,
};

struct lineage {
    struct span chain[ENVIRONMENT_LEVELS_MAX]; /* an environment, then its ancestors */
    size_t levels;
};

struct surveyor {
    const struct config_callbacks *callbacks;
    const struct kv *kv;
    const struct schema *schema;
    struct span name;
    struct arena *arena, scratch;
    struct lineage *declared; /* each explicitly declared environment, with its ancestors */
    size_t n_declared, visits, bytes, work;
    uint64_t steps;
    const struct rollout_view *view; /* set while a rollout's values are checked */
    bool over;                       /* a limit was reached */
    struct schema_validation_result *out;
};

static bool may_read(struct surveyor *s, const struct kv_range *range)
{
    bool may = config_authorize_read(s->callbacks, range->key, range->range_end) == ERR_OK;
    s->out->complete = s->out->complete && may;
    return may;
}

/* Returns true if the value violates the schema, and then stores the details of the error in *f. */
static bool find_violation(struct surveyor *s, struct typed_value value, struct config_error *f)
{
    struct jdoc_fault error = { .why = "it is too large" };
    struct jdoc *tree;
    if (config_value_parse(value.value, value.type, &s->scratch, &tree, &error) != ERR_OK) {
        f->message = span_text(error.why);
        return true;
    }
    struct schema_report *report = ARENA_NEW(&s->scratch, struct schema_report);
    report->arena = s->arena;
    report->steps = s->steps;
    enum err e = schema_validate(s->schema, tree, report);
    s->over = e == ERR_SCHEMA_STEPS;
    /* Validation of this value was cut short, because the step budget ran out. Earlier values had
     * used part of that budget, so this value may well be valid. Count it as unchecked instead of
     * invalid. */
    if (s->over && s->steps && !report->n) {
        s->out->looked--;
        return false;
    }
    s->steps = report->steps;
    f->by = "schema";
    f->name = s->name;
    f->message = span_text(err_native_text(e));
    if (report->n) {
        f->pointer = report->items[0].pointer;
        f->schema_pointer = report->items[0].schema_pointer;
        f->message = report->items[0].message;
    }
    return e != ERR_OK;
}

/* Validates one config, as seen from the environment, against the new schema. References are
 * resolved with the caller's permissions, because an error can quote the value. */
static void survey_value(struct surveyor *s, const struct kv_version *v, struct span environment,
                         struct span key)
{
    struct resolve_context r = {
        .world = s->callbacks, .kv = s->kv, .arena = &s->scratch, .view = s->view
    };
    struct config_error f = { .environment = environment, .key = key };
    struct typed_value value = { kv_value(v), v->type };
    s->over = s->over || s->visits++ == SURVEY_VALUES_MAX || s->bytes > SURVEY_BYTES_MAX ||
              s->work > IMPACT_WORK_MAX;
    if (s->over)
        return;
    enum err e = resolve(&r, kv_key(v), environment, value.value, value.type, &value.value);
    s->work += resolve_reset_limits(&r);
    s->bytes += value.value.len > v->value_size ? value.value.len : v->value_size;
    s->out->complete = s->out->complete && e == ERR_OK;
    s->out->looked += e == ERR_OK;
    if (e == ERR_OK && find_violation(s, value, &f) && s->out->broken++ < SURVEY_EXAMPLES_MAX)
        config_error_add(&s->out->faults, &f, s->arena);
    arena_reset(&s->scratch);
}

static bool inherits(struct surveyor *s, const struct lineage *e, struct span owner,
                     struct span key)
{
    size_t level = 1;
    while (level < e->levels && !span_equal(e->chain[level], owner))
        level++;
    bool inherited = level < e->levels;
    for (size_t i = 0; i < level && inherited; i++)
        inherited = !kv_get(s->kv, config_build_store_key(&s->scratch, e->chain[i], key), 0);
    return inherited;
}

/* Checks one stored config against the new schema. A value with references is checked again for
 * each environment that inherits it, because it can resolve differently there. */
static void survey_config(struct surveyor *s, const struct kv_version *v)
{
    struct span owner, key;
    config_split_key(kv_key(v), &owner, &key);
    survey_value(s, v, owner, key);
    if (!resolve_has_references(kv_value(v)))
        return;
    for (const struct lineage *e = s->declared; e < s->declared + s->n_declared && !s->over; e++) {
        if (inherits(s, e, owner, key) &&
            may_read(s, &(struct kv_range){
                            .key = config_build_store_key(&s->scratch, e->chain[0], key) }))
            survey_value(s, v, e->chain[0], key);
        arena_reset(&s->scratch);
    }
}

static void survey_environment(struct surveyor *s, struct span environment)
{
    struct kv_range range = { .key = config_build_store_key(s->arena, environment, s->name),
                              .limit = (int64_t)(SURVEY_VALUES_MAX - s->visits) + 1 };
    struct kv_range_result found;
    if (!s->name.len || s->name.data[s->name.len - 1] == '/')
        range.range_end = kv_prefix_end(range.key, s->arena);
    if (!may_read(s, &range))
        return;
    enum err e = kv_range(s->kv, &range, s->arena, &found);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < found.n && !s->over; i++)
        survey_config(s, found.items[i]);
}

/* Checks the new values of running rollouts, which some clients already have. */
static void survey_rollouts(struct surveyor *s, const struct rollout_set *running)
{
    bool is_prefix = !s->name.len || s->name.data[s->name.len - 1] == '/';
    struct rollout_view view = { .set = running, .kv = s->kv };
    s->view = &view;
    for (size_t i = 0; i < running->n; i++) {
        const struct rollout_plan *p = &running->items[i]->plan;
        view.in = UINT64_C(1) << i;
        for (const struct rollout_change *x = p->changes; x < p->changes + p->n_changes; x++) {
            const struct kv_version *v = rollout_select_key_version_for_client(&view, x->key, NULL);
            struct span environment, key;
            rollout_parse_key_environment_and_name(arena_copy(s->arena, x->key), &environment,
                                                   &key);
            if (v && !x->flag &&
                (is_prefix ? span_starts(key, s->name) : span_equal(key, s->name)) &&
                may_read(s, &(struct kv_range){ .key = x->key }))
                survey_value(s, v, environment, key);
        }
    }
    s->view = NULL;
}

static void load_declared(struct surveyor *s)
{
    struct environment_names found = environment_list_heirs(s->kv, s->name, s->arena);
    s->out->complete = s->out->complete && kv_count(s->kv, keys_prefix(KEYS_ENV),
                                                    keys_prefix_end(KEYS_ENV)) <= ENVIRONMENTS_MAX;
    s->declared = ARENA_ARRAY(s->arena, struct lineage, found.n + 1);
    s->n_declared = found.n;
    for (size_t i = 0; i < found.n; i++)
        s->declared[i].levels = environment_ancestry_after_txn_cached(
            links_of(s->callbacks), s->kv, NULL, found.items[i], 0, s->arena, s->declared[i].chain);
}

void schema_validate_existing_configs(const struct config_callbacks *callbacks, const struct kv *kv,
                                      struct span name, struct span text, struct arena *arena,
                                      struct schema_validation_result *out)
{
    struct schema *schema = schemas_compile_uncached(callbacks->schemas, text);
    struct surveyor s = {
        .callbacks = callbacks, .kv = kv, .schema = schema, .name = name, .arena = arena, .out = out
    };
    struct span environment, from = SPAN_NONE;
    *out = (struct schema_validation_result){ .complete = true };
    if (!schema)
        return;
    arena_open(&s.scratch, arena->alloc);
    load_declared(&s);
    if (callbacks->rollouts)
        survey_rollouts(&s, rollout_get_rollouts_still_in_effect(callbacks->rollouts));
    for (int i = 0; !s.over && environment_next_name(kv, &from, arena, &environment);) {
        s.over = !own_environment_exists(kv, environment) && i++ == ENVIRONMENTS_MAX;
        if (!s.over)
            survey_environment(&s, environment);
    }
    out->complete = out->complete && !s.over;
    arena_close(&s.scratch);
    schema_free(schema);
}
