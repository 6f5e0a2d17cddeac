/* Confines a directory to one project. Objects outside the project are refused, and the entries of
 * "owns" are narrowed to it, so that even root's apply cannot touch another project. */
#include "cli/directory/directory_int.h"
#include "core/config/config.h"
#include "core/project/project.h"

static bool has_flag_names(const struct object_kind *kind)
{
    return kind == KIND(FLAG) || kind == KIND(SEGMENT);
}

static bool belongs_to_projects(const struct object_kind *kind)
{
    return kind == KIND(CONFIG) || has_flag_names(kind) || kind == KIND(SCHEMA) ||
           kind == KIND(MEMBER);
}

/* ---- the prefixes that the project owns ---- */

static void add_bounds(struct directory_command *r, const struct object_kind *kind,
                       struct span start)
{
    /* A flag's name has no slash, and a member's project is followed by one. */
    for (const char *c = has_flag_names(kind) ? "." : kind == KIND(MEMBER) ? "/" : "./"; *c; c++)
        directory_objects_add(
            &r->bounds,
            (struct managed_object){
                .kind = kind, .name = ARENA_JOIN(r->arena, start, r->project, span_of(c, 1)) });
}

/* Adds the prefixes of an environment and of its ancestors, which the project's roles reach too. */
static int add_environment(struct directory_command *r, struct span name)
{
    for (int i = 0; name.len && i < ENVIRONMENT_LEVELS_MAX; i++) {
        struct span start = ARENA_JOIN(r->arena, name, SPAN("/"));
        if (directory_objects_find(&r->bounds, KIND(FLAG),
                                   ARENA_JOIN(r->arena, start, r->project, SPAN("."))))
            break;
        add_bounds(r, KIND(CONFIG), start);
        add_bounds(r, KIND(FLAG), start);
        add_bounds(r, KIND(SEGMENT), start);
        directory_objects_sort(&r->bounds);
        struct managed_object record;
        int status = directory_fetch_object(r, KIND(ENVIRONMENT), name, &record);
        if (status != EXIT_DONE)
            return status;
        name = record.value.len ? environment_parse_parent(record.value, r->arena) : SPAN_NONE;
    }
    return EXIT_DONE;
}

static int find_bounds(struct directory_command *r)
{
    const struct managed_object *project =
        directory_objects_find(&r->projects, KIND(PROJECT), r->project);
    if (!project)
        return cli_error(EXIT_REFUSED, "project %.*s not found%s; see confman project list",
                         SPAN_ARG(r->project),
                         r->sees_own_projects ? ", or you have no role in it" : "");
    const struct jdoc *list = directory_project_environments(project, r->arena);
    add_bounds(r, KIND(SCHEMA), SPAN_NONE);
    add_bounds(r, KIND(MEMBER), SPAN_NONE);
    directory_objects_sort(&r->bounds);
    int status = add_environment(r, SPAN("default"));
    for (uint32_t i = 0; status == EXIT_DONE && list && i < list->n; i++)
        status = add_environment(r, list->items[i].text);
    return status;
}

/* Returns why the object is outside the project, or NULL. Without a server, the project's
 * environments are unknown. */
static const char *why_outside(struct directory_command *r, const struct managed_object *x)
{
    struct span environment, key = directory_split_env_and_name(x->kind, x->name, &environment);
    if (!belongs_to_projects(x->kind))
        return arena_format(
            &r->scratch,
            "a directory of project %.*s can have only configs, flags, segments, "
            "schemas and members; use the cluster's directory, with no project selected",
            SPAN_ARG(r->project));
    if (!span_equal(project_name_of(key), r->project))
        return arena_format(&r->scratch,
                            "it is outside project %.*s; names in a directory are full, and start "
                            "with \"%.*s%s\"",
                            SPAN_ARG(r->project), SPAN_ARG(r->project),
                            has_flag_names(x->kind) ? "." : "/");
    if (r->bounds.n && environment.len && !directory_has_prefix_of(&r->bounds, x->kind, x->name))
        return arena_format(&r->scratch,
                            "project %.*s has no environment %.*s; see confman project show %.*s",
                            SPAN_ARG(r->project), SPAN_ARG(environment), SPAN_ARG(r->project));
    return NULL;
}

/* Owns the part of an entry of "owns" that is inside the project. */
static void narrow(struct directory_command *r, const struct managed_object *entry, bool is_prefix)
{
    bool overlaps = directory_has_prefix_of(&r->bounds, entry->kind, entry->name);
    if (overlaps)
        directory_mark_managed(r, (struct object_selector){ entry->kind, entry->name, is_prefix });
    for (size_t i = 0; is_prefix && i < r->bounds.n; i++) {
        const struct managed_object *x = &r->bounds.items[i];
        if (x->kind != entry->kind || !span_starts(x->name, entry->name))
            continue;
        directory_mark_managed(r, (struct object_selector){ x->kind, x->name, true });
        overlaps = true;
    }
    if (!overlaps && ++r->errors <= DIRECTORY_ERRORS_MAX)
        cli_error(EXIT_USAGE, "the %s \"%.*s%s\" are outside project %.*s; %s",
                  entry->kind->section, SPAN_ARG(entry->name), is_prefix ? "*" : "",
                  SPAN_ARG(r->project),
                  strcmp(r->options.of->name, "export")
                      ? "remove them from owns, or select no project"
                      : "give a full name and one of its environments, or select no project");
}

int directory_confine(struct directory_command *r)
{
    int status = r->project.len && r->client ? find_bounds(r) : EXIT_DONE;
    if (status != EXIT_DONE || !r->project.len)
        return status;
    for (size_t i = 0; i < r->desired.n; i++) {
        const char *why = why_outside(r, &r->desired.items[i]);
        if (why)
            directory_report_error(r, &r->desired.items[i],
                                   (struct directory_error){ .message = why });
    }
    if (!r->client)
        return directory_exit_status_for_errors(r);
    struct directory_objects entries[] = { r->owned_names, r->owned_prefixes };
    r->owned_names = r->owned_prefixes = (struct directory_objects){ 0 };
    for (int is_prefix = 0; is_prefix < 2; is_prefix++) {
        for (size_t i = 0; i < entries[is_prefix].n; i++)
            narrow(r, &entries[is_prefix].items[i], is_prefix);
        VEC_CLOSE(&entries[is_prefix], &cli_heap);
    }
    directory_dedup_managed(r);
    return directory_exit_status_for_errors(r);
}

int directory_confine_changes(const struct options *o, struct span json, struct arena *arena)
{
    const struct jdoc *list = o->project ? directory_parse_json(json, arena) : NULL;
    if (o->project && !list)
        return cli_error(EXIT_USAGE, "apply: %s cannot be read as JSON", o->args[0]);
    if (!jdoc_is(list, JDOC_ARRAY))
        list = jdoc_get_typed(list, "changes", JDOC_ARRAY);
    for (uint32_t i = 0; list && i < list->n; i++) {
        const struct jdoc *change = &list->items[i];
        struct span kind = jdoc_get_text(change, "kind");
        struct span owner = span_is(kind, "secret") ? jdoc_get_text(change, "namespace")
                                                    : project_name_of(jdoc_get_text(change, "key"));
        if (span_is(kind, "environment") || !span_is(owner, o->project))
            return cli_error(EXIT_USAGE,
                             "apply: change %u of %s is not of a config, flag or secret of project "
                             "%s; give its full name, or select no project",
                             i + 1, o->args[0], o->project);
    }
    return EXIT_DONE;
}

bool directory_is_for_member(const struct directory_command *r)
{
    return r->project.len && r->sees_own_projects;
}

int directory_fetch_all_flags(struct directory_command *r, struct directory_objects *out)
{
    const struct object_kind *kind = KIND(FLAG);
    if (!directory_is_for_member(r))
        return kind->read(r, (struct object_selector){ kind, SPAN(""), true }, out);
    int status = EXIT_DONE;
    for (size_t i = 0; status == EXIT_DONE && i < r->bounds.n; i++)
        if (r->bounds.items[i].kind == kind)
            status =
                kind->read(r, (struct object_selector){ kind, r->bounds.items[i].name, true }, out);
    return status;
}
