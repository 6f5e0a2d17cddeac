/* Checks configs against the schemas of the directory and of the cluster. */
#include "cli/directory/directory_int.h"
#include "core/config/config.h"
#include "core/schema/schema.h"

struct directory_error directory_find_schema_violation(struct managed_object *schema,
                                                       const struct kv_put *config,
                                                       struct arena *arena)
{
    static const struct schema_options options = { .draft = DRAFT_2020_12, .formats = true };
    struct schema_report report = { .arena = arena };
    struct jdoc_fault error;
    struct jdoc *value;
    if (!schema->compiled &&
        schema_compile(schema->value, &options, &cli_heap, &schema->compiled, &report) != ERR_OK)
        return (struct directory_error){ 0 };
    report = (struct schema_report){ .arena = arena };
    if (config_value_parse(config->value, config->type, arena, &value, &error) != ERR_OK ||
        schema_validate(schema->compiled, value, &report) == ERR_OK)
        return (struct directory_error){ 0 };
    struct schema_error first =
        report.n ? report.items[0] : (struct schema_error){ .message = SPAN("too many steps") };
    return (struct directory_error){ arena_format(
                                         arena, "%.*s (%s)", SPAN_ARG(first.message),
                                         directory_object_label(schema->kind, schema->name, arena)),
                                     first.pointer };
}

bool directory_schema_prefix_applies_to_key(struct span key, size_t prefix_len)
{
    return !prefix_len || prefix_len == key.len || key.data[prefix_len - 1] == '/';
}

void directory_fetch_schemas(struct directory_command *r)
{
    /* Print no errors, because the caller may lack permission to read schemas. */
    bool hushed = cli_mute_errors(true);
    /* A project's roles read only the schema of all configs, and the project's own. */
    struct object_selector all = { KIND(SCHEMA), SPAN_NONE, !r->project.len };
    (void)directory_fetch_objects_from_raw_keys(r, all, &r->schemas);
    for (const char *end = "./"; r->project.len && *end; end++) {
        struct span prefix = ARENA_JOIN(r->arena, r->project, span_of(end, 1));
        (void)directory_fetch_objects_from_raw_keys(
            r, (struct object_selector){ KIND(SCHEMA), prefix, true }, &r->schemas);
    }
    cli_mute_errors(hushed);
    directory_objects_sort(&r->schemas);
}

uint32_t directory_get_violated_schemas_bitmask(struct directory_command *r, struct span key,
                                                const struct kv_put *config, bool after_apply,
                                                struct arena *arena)
{
    uint32_t all = 0, bit = 1;
    for (size_t len = 0; len <= key.len; len++) {
        if (!directory_schema_prefix_applies_to_key(key, len))
            continue;
        struct span name = span_of(key.data, len);
        struct managed_object *schema =
            after_apply ? directory_objects_find(&r->desired, KIND(SCHEMA), name) : NULL;
        if (!schema && !(after_apply && directory_manages_object(r, KIND(SCHEMA), name)))
            schema = directory_objects_find(&r->schemas, KIND(SCHEMA), name);
        if (schema && directory_find_schema_violation(schema, config, arena).message)
            all |= bit;
        bit = bit << 1 ? bit << 1 : bit;
    }
    return all;
}

/* ---- the undo ---- */

/* True if undoing a failed apply could write the old value `x` back. The value is validated against
 * the schemas from before the apply, because an undo restores those first. */
static bool can_restore(struct directory_command *r, const struct managed_object *x)
{
    struct span environment, key = directory_split_env_and_name(x->kind, x->name, &environment);
    struct kv_put config;
    arena_reset(&r->scratch);
    return !directory_encode_config(x, &r->scratch, &config) ||
           resolve_has_references(config.value) ||
           !directory_get_violated_schemas_bitmask(r, key, &config, false, &r->scratch);
}

void directory_warn_if_undo_violates_schema(struct directory_command *r)
{
    const struct planned_change *example = NULL;
    size_t n = 0;
    for (size_t i = 0; r->schemas.n && i < r->changes.n; i++) {
        const struct planned_change *c = r->changes.items[i];
        if (c->kind == KIND(CONFIG) && c->before && !can_restore(r, c->before) && !n++)
            example = c;
    }
    if (example)
        directory_warn(
            r, arena_format(&r->scratch,
                            "an undo cannot restore old values that violate a schema "
                            "(configs: %zu), such as that of %s",
                            n, directory_object_label(example->kind, example->name, &r->scratch)));
}

/* ---- stored values under a new schema ---- */

/* True if the apply leaves this config alone, because the directory neither defines nor owns it. */
static bool stays_as_stored(const struct directory_command *r, const struct managed_object *x)
{
    return !directory_objects_find(&r->desired, x->kind, x->name) &&
           !directory_manages_object(r, x->kind, x->name);
}

/* Reads the stored configs to which the schema `name` applies. Returns false if some may be
 * missing.
 *
 * If the user cannot list environments, only environments with known violations are read. Their
 * names come from `survey`, the server's response to a dry run of writing the schema. */
static bool read_covered(struct directory_command *r, struct span name, const struct jdoc *survey,
                         struct directory_objects *out)
{
    const struct jdoc *errors = jdoc_get_typed(survey, "errors", JDOC_ARRAY);
    struct directory_objects named = { 0 };
    bool complete = r->knows_environments;
    for (uint32_t i = 0; errors && i < errors->n; i++) {
        struct span environment = jdoc_get_text(&errors->items[i], "environment");
        if (!named.n || !span_equal(named.items[named.n - 1].name, environment))
            directory_objects_add(
                &named, (struct managed_object){ .name = arena_copy(r->arena, environment) });
    }
    const struct directory_objects *environments = complete ? &r->environments : &named;
    bool hushed = cli_mute_errors(true);
    for (size_t i = 0; i < environments->n; i++) {
        const struct object_selector s = {
            KIND(CONFIG), ARENA_JOIN(r->arena, environments->items[i].name, SPAN("/"), name),
            !name.len || name.data[name.len - 1] == '/'
        };
        complete &= directory_fetch_configs(r, s, out) == EXIT_DONE;
    }
    cli_mute_errors(hushed);
    VEC_CLOSE(&named, &cli_heap);
    return complete;
}

void directory_warn_of_schemas(struct directory_command *r, struct managed_object *schema,
                               const struct jdoc *dry_run_result)
{
    struct directory_objects stored = { 0 };
    struct span example = SPAN_NONE;
    size_t n = 0;
    if (jdoc_get_bool(dry_run_result, "complete") && !jdoc_get_uint(dry_run_result, "broken", 0))
        return;
    bool complete = read_covered(r, schema->name, dry_run_result, &stored);
    for (size_t i = 0; i < stored.n; i++) {
        struct kv_put config;
        arena_reset(&r->scratch);
        if (!stays_as_stored(r, &stored.items[i]) ||
            !directory_encode_config(&stored.items[i], &r->scratch, &config))
            continue;
        if (resolve_has_references(config.value))
            complete = false;
        else if (directory_find_schema_violation(schema, &config, &r->scratch).message && !n++)
            example = stored.items[i].name;
    }
    const char *label = directory_object_label(schema->kind, schema->name, &r->scratch);
    if (n)
        directory_warn(r, arena_format(&r->scratch,
                                       "stored values violate the new %s (configs: %zu), such as "
                                       "that of %s",
                                       label, n,
                                       directory_object_label(KIND(CONFIG), example, &r->scratch)));
    if (!complete)
        directory_warn(r, arena_format(&r->scratch,
                                       "stored values that have references, or that you cannot "
                                       "read, were not checked against the new %s",
                                       label));
    VEC_CLOSE(&stored, &cli_heap);
}
