/* Checks that environments exist before they are used, that none is deleted while it is a parent,
 * and that configs still resolve after an environment's parent changes. The server's dry run sees
 * only one step at a time. */
#include "cli/directory/state.h"
#include "core/config/config.h"
#include "core/mesh/mesh.h"

/* Returns the environment that holds the written object, or the parent of a written environment. */
static struct span required_environment(struct directory_command *r, const struct planned_change *c)
{
    struct span name = SPAN_NONE;
    if (c->after && c->kind == KIND(ENVIRONMENT))
        return environment_parse_parent(c->after->value, &r->scratch);
    if (c->after)
        (void)directory_split_env_and_name(c->kind, c->name, &name);
    return name;
}

const struct planned_change *directory_environment_creation(struct directory_command *r,
                                                            const struct planned_change *c)
{
    struct span name = required_environment(r, c);
    const struct managed_object *x = directory_objects_find(&r->desired, KIND(ENVIRONMENT), name);
    bool is_stored = directory_objects_find(&r->environments, KIND(ENVIRONMENT), name) != NULL;
    return x && x->change && !x->change->before && !is_stored ? x->change : NULL;
}

static bool will_exist(const struct directory_command *r, struct span name)
{
    return !name.len || span_is(name, "default") || span_is(name, MESH_ENVIRONMENT) ||
           directory_objects_find(&r->desired, KIND(ENVIRONMENT), name) ||
           directory_objects_find(&r->environments, KIND(ENVIRONMENT), name);
}

static struct span missing_environment(struct directory_command *r, const struct planned_change *c)
{
    const struct jdoc *list = NULL;
    if (c->after && c->kind == KIND(GUARD))
        list = jdoc_get_typed(directory_parse_json(c->after->value, &r->scratch), "environments",
                              JDOC_ARRAY);
    for (uint32_t i = 0; list && i < list->n; i++)
        if (!will_exist(r, list->items[i].text))
            return list->items[i].text;
    struct span name = required_environment(r, c);
    return will_exist(r, name) ? SPAN_NONE : name;
}

struct span directory_find_missing_environment(struct directory_command *r, struct plan_step step)
{
    struct span name = SPAN_NONE;
    for (size_t i = 0; !name.len && i < step.n; i++)
        name = missing_environment(r, step.changes[i]);
    return name;
}

/* Reports an error and returns true if the apply would delete the parent of the environment
 * `child`. With --force, it only warns and returns false. */
static bool report_deleted_parent(struct directory_command *r, const struct managed_object *child)
{
    struct span name = environment_parse_parent(child->value, r->arena);
    const struct managed_object *parent =
        directory_objects_find(&r->current, KIND(ENVIRONMENT), name);
    if (!parent || !parent->change || parent->change->after)
        return false;
    const char *text =
        arena_format(r->arena, "%s would be deleted, but %.*s inherits from it",
                     directory_object_label(parent->kind, name, r->arena), SPAN_ARG(child->name));
    if (option_flag(&r->options, "force")) {
        directory_warn(r, text);
        return false;
    }
    cli_error(EXIT_REFUSED, "%s; declare it, change the child's parent, or add --force", text);
    return true;
}

int directory_check_parents(struct directory_command *r)
{
    size_t refused = 0;
    for (size_t i = 0; i < r->desired.n; i++)
        if (r->desired.items[i].kind == KIND(ENVIRONMENT))
            refused += report_deleted_parent(r, &r->desired.items[i]);
    for (size_t i = 0; i < r->environments.n; i++) {
        const struct managed_object *x = &r->environments.items[i];
        if (!directory_manages_object(r, x->kind, x->name) &&
            !directory_objects_find(&r->desired, x->kind, x->name))
            refused += report_deleted_parent(r, x);
    }
    return refused ? EXIT_REFUSED : EXIT_DONE;
}

bool directory_change_creates_parent_env(struct directory_command *r,
                                         const struct planned_change *c)
{
    if (c->kind != KIND(ENVIRONMENT) || c->before)
        return false;
    for (size_t i = 0; i < r->environments.n; i++)
        if (span_equal(environment_parse_parent(r->environments.items[i].value, &r->scratch),
                       c->name))
            return true;
    return false;
}

static bool leaves_parent(struct directory_command *r, struct plan_step step)
{
    for (size_t i = 0; i < step.n; i++) {
        const struct planned_change *c = step.changes[i];
        if (c->kind == KIND(ENVIRONMENT) && c->before &&
            environment_parse_parent(c->before->value, r->arena).len)
            return true;
    }
    return false;
}

void directory_collect_dependent_configs(struct directory_command *r, struct plan_step step,
                                         const struct jdoc *dry_run_response,
                                         struct dependent_configs *out)
{
    const struct jdoc *all = jdoc_get_typed(dry_run_response, "reaches", JDOC_ARRAY);
    if (!leaves_parent(r, step))
        return;
    out->needed = true;
    out->incomplete |= jdoc_get_bool(dry_run_response, "reaches_truncated");
    for (uint32_t i = 0; all && i < all->n; i++) {
        const struct jdoc *list = jdoc_get_typed(&all->items[i], "dependents", JDOC_ARRAY);
        struct span environment = jdoc_get_text(&all->items[i], "environment");
        out->incomplete |= jdoc_get_bool(&all->items[i], "more_dependents");
        for (uint32_t k = 0; list && k < list->n; k++) {
            struct span key = jdoc_get_text(&list->items[k], "key");
            struct managed_object x = { .kind = KIND(CONFIG),
                                        .name = ARENA_JOIN(r->arena, environment, SPAN("/"), key) };
            if (span_is(jdoc_get_text(&list->items[k], "kind"), "config"))
                directory_objects_add(&out->configs, x);
        }
    }
}

static void simulate_all(struct plan_simulation *s, bool applied)
{
    for (size_t i = 0; i < s->run->changes.n; i++)
        plan_simulation_apply_or_revert_change(s, s->run->changes.items[i], applied);
}

static bool is_unresolved(struct plan_simulation *s, const struct simulated_value *v)
{
    return v->kind == KIND(CONFIG) && plan_simulation_validate_config_or_flag(s, v).violations &
                                          (VIOLATION_REFERENCE | VIOLATION_CYCLE);
}

/* Reports a config whose references break when an environment's parent changes. Returns true if the
 * apply must be refused. With --force, or if the breakage is `uncertain`, it only warns. */
static bool report_unresolved(struct directory_command *r, const struct simulated_value *v,
                              bool uncertain, bool quiet)
{
    const char *text = arena_format(
        r->arena,
        "with the changed parents, the references of %s %s not resolve in environment %.*s",
        directory_object_label(v->kind, v->key, r->arena), uncertain ? "may" : "would",
        SPAN_ARG(v->environment->name));
    bool refuses = !uncertain && !option_flag(&r->options, "force");
    if (!refuses)
        directory_warn(r, text);
    else if (!quiet)
        cli_error(EXIT_REFUSED, "%s; define what it refers to, or add --force", text);
    return refuses;
}

int directory_check_references(struct directory_command *r, const struct dependent_configs *d)
{
    struct plan_simulation s;
    size_t refused = 0;
    if (!d->needed)
        return EXIT_DONE;
    if (d->incomplete)
        directory_warn(r, "the change of a parent has too many dependents to check all of those "
                          "outside the directory; their references may no longer resolve");
    plan_simulation_open(&s, r);
    plan_simulation_add_configs_to_validate(&s, &d->configs);
    bool *was_unresolved = ARENA_ARRAY(&s.arena, bool, s.values.n + 1);
    simulate_all(&s, false);
    for (size_t i = 0; i < s.values.n; i++)
        was_unresolved[i] = is_unresolved(&s, &s.values.items[i]);
    simulate_all(&s, true);
    for (size_t i = 0; i < s.values.n; i++)
        if (!was_unresolved[i] && is_unresolved(&s, &s.values.items[i]))
            refused += report_unresolved(r, &s.values.items[i], s.result.uncertain,
                                         refused >= DIRECTORY_ERRORS_MAX);
    plan_simulation_close(&s);
    r->http_status = 0;
    return refused ? EXIT_REFUSED : EXIT_DONE;
}
