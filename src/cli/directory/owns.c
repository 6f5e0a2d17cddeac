/* Warns of entries of "owns" that were probably meant to match other objects than they do.
 *
 * Such an entry is neither refused nor reinterpreted. It may be right, and a wider reading would
 * delete objects that the directory's authors have never seen in a plan. */
#include "base/format.h"
#include "cli/directory/directory_int.h"

static bool matches_any(struct object_selector s, const struct directory_objects *list)
{
    for (size_t i = 0; s.is_prefix && i < list->n; i++)
        if (list->items[i].kind == s.kind && directory_selects(s, list->items[i].name))
            return true;
    return directory_objects_find(list, s.kind, s.name) != NULL;
}

static bool files_use_environment(const struct directory_command *r, struct span name)
{
    struct span below = ARENA_JOIN(r->arena, name, SPAN("/"));
    return directory_objects_find(&r->desired, KIND(ENVIRONMENT), name) ||
           directory_objects_find(&r->desired, KIND(SHARED_RULES), name) ||
           matches_any((struct object_selector){ KIND(CONFIG), below, true }, &r->desired) ||
           matches_any((struct object_selector){ KIND(SEGMENT), below, true }, &r->desired) ||
           matches_any((struct object_selector){ KIND(FLAG), below, true }, &r->desired);
}

/* Returns what the entry lacks at its start to match an object of the files, or an empty span. */
static struct span find_missing_start(const struct directory_command *r, struct object_selector s)
{
    for (const struct managed_object *x = r->desired.items;
         x && x < r->desired.items + r->desired.n; x++)
        for (size_t i = 0; x->kind == s.kind && i < x->name.len; i++)
            if (x->name.data[i] == '/' && directory_selects(s, span_from(x->name, i + 1)))
                return span_of(x->name.data, i + 1);
    return SPAN_NONE;
}

/* Returns why an entry that matches nothing is probably wrong, or NULL. */
static const char *find_mistake(struct directory_command *r, struct object_selector s,
                                bool *fetched)
{
    const char *star = s.is_prefix ? "*" : "";
    struct span first, rest = directory_split_env_and_name(KIND(CONFIG), s.name, &first);
    bool has_slash = first.len < s.name.len;
    bool names_environment = s.kind == KIND(ENVIRONMENT) || s.kind == KIND(SHARED_RULES);
    if (names_environment && has_slash)
        return "these entries are names of environments, which have no /";
    if (names_environment || !has_slash)
        return NULL;
    bool used = files_use_environment(r, first);
    if (used && (s.kind == KIND(SCHEMA) || s.kind == KIND(GUARD)))
        return arena_format(&r->scratch, "%s have no environment, so write \"%.*s%s\"",
                            s.kind->section, SPAN_ARG(rest), star);
    bool in_environment = s.kind->scope == SCOPE_IN_ENVIRONMENT;
    struct span start = used && in_environment ? SPAN_NONE : find_missing_start(r, s);
    if (start.len)
        return arena_format(&r->scratch, "to own the %s of the files, write \"%.*s%.*s%s\"",
                            s.kind->section, SPAN_ARG(start), SPAN_ARG(s.name), star);
    if (used || !in_environment)
        return NULL;
    if (r->client && !*fetched)
        directory_fetch_environments(r);
    *fetched = true;
    if (!r->knows_environments ||
        directory_objects_find(&r->environments, KIND(ENVIRONMENT), first))
        return NULL;
    return arena_format(&r->scratch,
                        "an entry starts with its environment, and %.*s is not declared and has "
                        "no configs",
                        SPAN_ARG(first));
}

void directory_warn_of_idle_owns(struct directory_command *r, bool fetched)
{
    /* In a project's directory, the entries were narrowed or refused. */
    for (int is_prefix = 0; !r->project.len && is_prefix < 2; is_prefix++) {
        const struct directory_objects *list = is_prefix ? &r->owned_prefixes : &r->owned_names;
        for (size_t i = 0; i < list->n; i++) {
            struct object_selector s = { list->items[i].kind, list->items[i].name, is_prefix };
            if (matches_any(s, &r->desired) || matches_any(s, &r->current))
                continue;
            const char *mistake = find_mistake(r, s, &fetched);
            if (mistake)
                directory_warn(r, arena_format(&r->scratch,
                                               "owns.%s: \"%.*s%s\" matches nothing, so it deletes "
                                               "nothing; %s",
                                               s.kind->section, SPAN_ARG(s.name),
                                               is_prefix ? "*" : "", mistake));
        }
    }
}
