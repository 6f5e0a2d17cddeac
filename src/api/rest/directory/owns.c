/* Warns of entries of "owns" that were probably meant to match other objects than they do.
 *
 * Such an entry is neither refused nor reinterpreted. It may be right, and a wider reading would
 * delete objects that the directory's authors have never seen in a plan. */
#include "api/rest/directory/directory_int.h"

static bool files_use_environment(struct directory *d, struct span name)
{
    struct span below = ARENA_JOIN(&d->scratch, name, SPAN("/"));
    return directory_find(&d->defined, KIND(ENVIRONMENT), name) ||
           directory_find(&d->defined, KIND(SHARED_RULES), name) ||
           directory_selects_any((struct object_selector){ KIND(CONFIG), below, true },
                                 &d->defined) ||
           directory_selects_any((struct object_selector){ KIND(SEGMENT), below, true },
                                 &d->defined) ||
           directory_selects_any((struct object_selector){ KIND(FLAG), below, true }, &d->defined);
}

/* Returns what the entry lacks at its start to match an object of the files, or an empty span. */
static struct span find_missing_start(const struct directory *d, struct object_selector s)
{
    for (const struct managed_object *x = d->defined.items;
         x && x < d->defined.items + d->defined.n; x++)
        for (size_t i = 0; x->kind == s.kind && i < x->name.len; i++)
            if (x->name.data[i] == '/' && directory_selects(s, span_from(x->name, i + 1)))
                return span_of(x->name.data, i + 1);
    return SPAN_NONE;
}

/* Returns why an entry that matches nothing is probably wrong, or NULL. */
static const char *find_mistake(struct directory *d, struct object_selector s)
{
    const char *star = s.is_prefix ? "*" : "";
    struct span first, rest = directory_split_name(KIND(CONFIG), s.name, &first);
    bool has_slash = first.len < s.name.len;
    bool names_environment = s.kind == KIND(ENVIRONMENT) || s.kind == KIND(SHARED_RULES);
    if (names_environment && has_slash)
        return "these entries are names of environments, which have no /";
    if (names_environment || !has_slash)
        return NULL;
    bool used = files_use_environment(d, first);
    if (used && (s.kind == KIND(SCHEMA) || s.kind == KIND(GUARD)))
        return arena_format(&d->scratch, "%s have no environment, so write \"%.*s%s\"",
                            s.kind->section, SPAN_ARG(rest), star);
    bool in_environment = s.kind->scope == SCOPE_IN_ENVIRONMENT;
    struct span start = used && in_environment ? SPAN_NONE : find_missing_start(d, s);
    if (start.len)
        return arena_format(&d->scratch, "to own the %s of the files, write \"%.*s%.*s%s\"",
                            s.kind->section, SPAN_ARG(start), SPAN_ARG(s.name), star);
    if (used || !in_environment || !d->world->machine ||
        environment_exists(d->kv, first, &d->scratch) ||
        config_authorize_read(d->world, keys_prefix(KEYS_ENV), keys_prefix_end(KEYS_ENV)) != ERR_OK)
        return NULL;
    return arena_format(&d->scratch,
                        "an entry starts with its environment, and %.*s is not declared and has "
                        "no configs",
                        SPAN_ARG(first));
}

bool directory_warn_of_idle_owns(struct directory *d)
{
    bool is_prefix = d->at >= d->owned_names.n;
    /* In a project's directory, the entries were narrowed or refused. */
    if (d->project.len || d->at == d->owned_names.n + d->owned_prefixes.n)
        return false;
    const struct managed_object *entry = is_prefix
                                             ? &d->owned_prefixes.items[d->at - d->owned_names.n]
                                             : &d->owned_names.items[d->at];
    struct object_selector s = { entry->kind, entry->name, is_prefix };
    const char *mistake =
        directory_selects_any(s, &d->defined) || directory_selects_any(s, &d->absent)
            ? NULL
            : find_mistake(d, s);
    if (mistake)
        directory_warn(d, "owns.%s: \"%.*s%s\" matches nothing, so it deletes nothing; %s",
                       s.kind->section, SPAN_ARG(s.name), is_prefix ? "*" : "", mistake);
    d->at++;
    return true;
}
