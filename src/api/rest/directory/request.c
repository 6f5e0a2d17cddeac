/* Reads the requests that apply and export a directory.
 *
 * A directory of a project is confined to it. Objects outside the project are refused, and the
 * entries of "owns" are narrowed to it, so that even root's apply cannot touch another project. */
#include "api/rest/change/change.h"
#include "api/rest/directory/directory_int.h"
#include "base/crc.h"

/* ---- the query ---- */

static enum err take_selection(void *context, struct span name, struct span value)
{
    struct directory_options *o = context;
    struct span *to = span_is(name, "project")       ? &o->project
                      : span_is(name, "kinds")       ? &o->kinds
                      : span_is(name, "prefix")      ? &o->prefix
                      : span_is(name, "environment") ? &o->environment
                                                     : NULL;
    if (to)
        *to = value;
    o->has_prefix |= to == &o->prefix;
    return to ? ERR_OK : ERR_BAD_REQUEST;
}

enum err rest_parse_state_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    c->apply = ARENA_NEW(arena, struct directory_options);
    c->apply->exports = true;
    *detail = "unknown query parameter; known are project, kinds, prefix and environment";
    return http_query_each(http->query, arena, take_selection, c->apply);
}

struct asking {
    struct rest_call *call;
    const char **detail;
};

static enum err take_option(void *context, struct span name, struct span value)
{
    const struct asking *a = context;
    struct rest_call *c = a->call;
    if (span_is(name, "dry_run"))
        return change_dry_run_read(c, value, a->detail);
    if (change_is_way_parameter(name))
        return change_read_way(c->change, name, value, a->detail);
    bool *to = span_is(name, "prune")     ? &c->apply->prune
               : span_is(name, "local")   ? &c->apply->is_local
               : span_is(name, "confirm") ? &c->consent.confirmed
               : span_is(name, "force")   ? &c->consent.forced
                                          : NULL;
    *a->detail =
        to ? "prune, local, confirm and force must be true or false"
           : "unknown query parameter; known are dry_run, as, title, if_plan, parts, prune, local, "
             "confirm, force, now, watch and emergency";
    return to ? query_parse_bool(value, to) : ERR_BAD_REQUEST;
}

/* The body can be large, so the handler parses it. */
enum err rest_parse_apply_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    c->apply = ARENA_NEW(arena, struct directory_options);
    c->change = &c->apply->change;
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, take_option, &(struct asking){ c, detail });
    if (e == ERR_OK && (*detail = change_check_way(c)) != NULL)
        e = ERR_BAD_REQUEST;
    if (e == ERR_OK && c->apply->is_local && !c->change->dry_run)
        e = http_refuse(detail, ERR_BAD_REQUEST, "local=true needs dry_run");
    c->dry_run = c->change->dry_run;
    c->apply->lenient = c->consent.as_draft;
    c->change = NULL;
    return e;
}

/* ---- what the directory owns ---- */

static void own(struct directory *d, struct object_selector s)
{
    directory_add(d, s.is_prefix ? &d->owned_prefixes : &d->owned_names, s.kind, s.name);
}

/* Removes the entries that a wider prefix covers, so that no object is read twice. */
static void drop_covered_entries(struct directory *d)
{
    struct directory_objects *prefixes = &d->owned_prefixes, *names = &d->owned_names;
    size_t n_prefixes = prefixes->n, n_names = names->n;
    directory_sort(d, prefixes);
    directory_sort(d, names);
    prefixes->n = names->n = 0;
    for (size_t i = 0; i < n_prefixes; i++)
        if (!directory_has_prefix_of(prefixes, prefixes->items[i].kind, prefixes->items[i].name))
            prefixes->items[prefixes->n++] = prefixes->items[i];
    for (size_t i = 0; i < n_names; i++)
        if (!directory_owns(d, names->items[i].kind, names->items[i].name))
            names->items[names->n++] = names->items[i];
}

static struct object_selector selector_of(const struct object_kind *kind, struct span entry)
{
    bool is_prefix = entry.len && entry.data[entry.len - 1] == '*';
    return (struct object_selector){ kind, span_of(entry.data, entry.len - is_prefix), is_prefix };
}

const char *directory_owns_error(const struct object_kind *kind, const struct jdoc *entry)
{
    if (entry->type != JDOC_STRING)
        return "must be a name, or a prefix followed by *; quote it";
    struct object_selector s = selector_of(kind, entry->text);
    struct span environment, key = directory_split_name(kind, s.name, &environment);
    bool names_environment = environment.len < s.name.len && environment_name_is_valid(environment);
    bool good = s.is_prefix ? !s.name.len || names_environment
                            : names_environment && key.len && key.data[key.len - 1] != '/';
    if (kind->scope == SCOPE_IN_ENVIRONMENT && !good)
        return "must be ENVIRONMENT/PREFIX*, ENVIRONMENT/KEY, or \"*\" for all";
    return span_contains(s.name, SPAN("*")) ? "can have a * only at its end; list each prefix"
                                            : NULL;
}

/* ---- projects ---- */

static bool has_flag_names(const struct object_kind *kind)
{
    return kind == KIND(FLAG) || kind == KIND(SEGMENT);
}

static void add_bounds(struct directory *d, const struct object_kind *kind, struct span start)
{
    /* A flag's name has no slash, and a member's project is followed by one. */
    for (const char *c = has_flag_names(kind) ? "." : kind == KIND(MEMBER) ? "/" : "./"; *c; c++)
        directory_add(d, &d->bounds, kind, ARENA_JOIN(&d->arena, start, d->project, span_of(c, 1)));
}

/* Selects the project that the request names, or else that of the caller's CI key. */
static void select_project(struct directory *d, struct span name)
{
    const struct machine *m = d->world->machine;
    struct project_role key;
    struct project p;
    d->outside = name.len ? ERR_BAD_REQUEST : ERR_PERMISSION_DENIED;
    if (!name.len && m && project_key_of(m->auth, d->user, &key) && key.kind == PROJECT_CI)
        name = key.project;
    d->project = arena_copy(&d->arena, name);
    if (!name.len || !m)
        return;
    if (!config_caller_may_read(d->world, project_record_key(name, &d->scratch)) ||
        !project_load(d->kv, name, &d->scratch, &p)) {
        directory_fail(
            d, ERR_PROJECT_NOT_FOUND, NULL,
            "project %.*s not found, or you have no role in it; see confman project list",
            SPAN_ARG(name));
        return;
    }
    struct project_scope scope = project_scope(d->kv, &p, &d->scratch);
    add_bounds(d, KIND(SCHEMA), SPAN_NONE);
    add_bounds(d, KIND(MEMBER), SPAN_NONE);
    for (size_t i = 0; i < scope.n; i++)
        for (int kind = KIND_CONFIG; kind <= KIND_SEGMENT; kind++)
            add_bounds(d, &directory_kinds[kind],
                       ARENA_JOIN(&d->scratch, scope.items[i].name, SPAN("/")));
    directory_sort(d, &d->bounds);
}

/* Refuses the short name of one of the project's own environments. */
static bool refuse_short_name(struct directory *d, const struct managed_object *x,
                              struct span environment)
{
    struct span full = own_environment_name(d->project, environment, &d->scratch);
    if (!own_environment_exists(d->kv, full))
        return false;
    directory_fail(d, d->outside, x, "names in a directory are full, so write %.*s for %.*s",
                   SPAN_ARG(full), SPAN_ARG(environment));
    return true;
}

/* Without a server, the project's environments are unknown. */
void directory_check_bounds(struct directory *d, const struct managed_object *x)
{
    struct span environment, key = directory_split_name(x->kind, x->name, &environment);
    if (x->kind->scope != SCOPE_IN_ENVIRONMENT && x->kind != KIND(SCHEMA) &&
        x->kind != KIND(MEMBER))
        directory_fail(d, d->outside, x,
                       "a directory of project %.*s can have only configs, flags, segments, "
                       "schemas and members; use the cluster's directory, with no project selected",
                       SPAN_ARG(d->project));
    else if (!span_equal(project_name_of(key), d->project))
        directory_fail(d, d->outside, x,
                       "it is outside project %.*s; names in a directory are full, and start with "
                       "\"%.*s%s\"",
                       SPAN_ARG(d->project), SPAN_ARG(d->project),
                       has_flag_names(x->kind) ? "." : "/");
    else if (d->bounds.n && environment.len &&
             !directory_has_prefix_of(&d->bounds, x->kind, x->name) &&
             !refuse_short_name(d, x, environment))
        directory_fail(d, d->outside, x,
                       "project %.*s has no environment %.*s; see confman project show %.*s",
                       SPAN_ARG(d->project), SPAN_ARG(environment), SPAN_ARG(d->project));
}

/* Previews come and go, so an export or a "*" takes only those that it names. */
static bool is_unnamed_preview(struct directory *d, const struct managed_object *bound,
                               struct object_selector s)
{
    struct span environment;
    struct own_environment e;
    (void)directory_split_name(bound->kind, bound->name, &environment);
    return s.name.len <= environment.len &&
           own_environment_load(d->kv, environment, &d->scratch, &e) &&
           own_environment_is_preview(&e);
}

/* Owns the part of an entry that is inside the project, if there is one. */
static void own_within_bounds(struct directory *d, struct object_selector s)
{
    bool overlaps = !d->bounds.n || directory_has_prefix_of(&d->bounds, s.kind, s.name);
    if (overlaps)
        own(d, s);
    for (const struct managed_object *x = d->bounds.items; x && x < d->bounds.items + d->bounds.n;
         x++) {
        if (!s.is_prefix || x->kind != s.kind || !span_starts(x->name, s.name) ||
            is_unnamed_preview(d, x, s))
            continue;
        own(d, (struct object_selector){ x->kind, x->name, true });
        overlaps = true;
    }
    struct span rest = s.name;
    if (!overlaps && !refuse_short_name(d, NULL, span_cut(&rest, '/')))
        directory_fail(d, d->outside, NULL, "the %s \"%.*s%s\" are outside project %.*s; %s",
                       s.kind->section, SPAN_ARG(s.name), s.is_prefix ? "*" : "",
                       SPAN_ARG(d->project),
                       d->body ? "remove them from owns, or select no project"
                               : "give a full name and one of its environments, or select no "
                                 "project");
}

/* ---- exports ---- */

static const char *default_kinds(const struct directory *d, bool in_environment)
{
    if (d->options->has_prefix)
        return "configs";
    if (d->project.len)
        return in_environment ? "configs,flags,segments" : "configs,flags,segments,schemas";
    if (in_environment)
        return "environments,configs,flags,segments,shared_rules";
    /* The export of a cluster without projects does not own those that are created later. */
    return kv_has_keys(d->kv, keys_prefix(KEYS_PROJECT), keys_prefix_end(KEYS_PROJECT))
               ? "environments,configs,flags,segments,shared_rules,schemas,guards,roles,policies,"
                 "prefix_quotas,user_quotas,projects,members"
               : "environments,configs,flags,segments,shared_rules,schemas,guards,roles,policies,"
                 "prefix_quotas,user_quotas";
}

static void select_exported(struct directory *d)
{
    const struct directory_options *o = d->options;
    struct span environment =
        o->environment.len || !o->has_prefix ? o->environment : SPAN("default");
    struct span rest = o->kinds.len ? o->kinds : span_text(default_kinds(d, environment.len));
    if (environment.len && !environment_name_is_valid(environment))
        directory_fail(d, ERR_BAD_REQUEST, NULL, ENVIRONMENT_RULE);
    if (span_contains(o->prefix, SPAN("*")))
        directory_fail(d, ERR_BAD_REQUEST, NULL, "the prefix cannot contain *; it is no pattern");
    while (rest.len && d->err == ERR_OK) {
        struct span word = span_cut(&rest, ',');
        struct object_selector s = { directory_find_kind(word), o->prefix, true };
        if (!s.kind) {
            directory_fail(d, ERR_BAD_REQUEST, NULL,
                           "unknown kind \"%.*s\"; the valid ones are " KIND_SECTIONS,
                           SPAN_ARG(word));
            return;
        }
        if (environment.len && (s.kind == KIND(ENVIRONMENT) || s.kind == KIND(SHARED_RULES)))
            s = (struct object_selector){ s.kind, environment, false };
        else if (environment.len && s.kind->scope == SCOPE_IN_ENVIRONMENT)
            s.name = ARENA_JOIN(&d->arena, environment, SPAN("/"), s.name);
        d->selection[s.kind - directory_kinds] =
            ARENA_JOIN(&d->arena, s.name, span_text(s.is_prefix ? "*" : ""));
        own_within_bounds(d, s);
    }
}

/* ---- the body ---- */

/* Returns the member of "owns" or "objects" for one kind, or NULL. */
static const struct jdoc *section_of(struct directory *d, const char *field,
                                     const struct object_kind *kind)
{
    return jdoc_get(jdoc_get(d->body, field), kind->section);
}

static const char *find_malformed_sections(const struct jdoc *all, enum jdoc_type type)
{
    bool good = !all || all->type == JDOC_OBJECT;
    for (uint32_t i = 0; good && all && i < all->n; i++)
        good = directory_find_kind(all->items[i].name) && all->items[i].type == type;
    return good ? NULL
                : "owns must map kinds to lists, and objects must map kinds to names and values; "
                  "the kinds are " KIND_SECTIONS;
}

static bool read_fields(struct directory *d, struct span *project, struct span *exported)
{
    static const char *const fields[] = { "name",     "project",    "owns", "objects",
                                          "exported", "change_log", NULL };
    const struct jdoc *body = d->body;
    struct arena *arena = &d->arena;
    const char *why;
    bool bad = change_members(body, fields, arena, &why) ||
               change_text(body, "name", DIRECTORY_NAME_MAX, arena, &d->record.name, &why) ||
               change_text(body, "project", PROJECT_NAME_MAX, arena, project, &why) ||
               change_text(body, "exported", SIZE_MAX, arena, exported, &why) ||
               change_text(body, "change_log", CHANGE_LOG_MAX, arena, &d->log, &why) ||
               (why = find_malformed_sections(jdoc_get(body, "owns"), JDOC_ARRAY)) ||
               (why = find_malformed_sections(jdoc_get(body, "objects"), JDOC_OBJECT)) ||
               (d->record.name.len && (why = directory_name_error(d->record.name)));
    if (bad)
        directory_fail(d, ERR_BAD_REQUEST, NULL, "%s", why);
    return !bad;
}

static void read_kind(struct directory *d, const struct object_kind *kind)
{
    const struct jdoc *owns = section_of(d, "owns", kind),
                      *objects = section_of(d, "objects", kind);
    for (uint32_t i = 0; owns && i < owns->n; i++) {
        const char *why = directory_owns_error(kind, &owns->items[i]);
        if (why)
            directory_fail(d, ERR_BAD_REQUEST, NULL, "an entry of owns.%s %s", kind->section, why);
        else
            own_within_bounds(d, selector_of(kind, owns->items[i].text));
    }
    for (uint32_t i = 0; objects && i < objects->n; i++) {
        const struct jdoc *node = jdoc_sorted_member(objects, i);
        directory_add(d, &d->defined, kind, node->name);
        d->defined.items[d->defined.n - 1].node = node;
    }
}

static size_t count_entries(const struct directory *d, const char *field)
{
    const struct jdoc *all = jdoc_get(d->body, field);
    size_t n = 0;
    for (uint32_t i = 0; all && i < all->n; i++)
        n += all->items[i].n;
    return n;
}

static void read_body(struct directory *d)
{
    struct span project = SPAN_NONE;
    if (!read_fields(d, &project, &d->exported_text))
        return;
    if (count_entries(d, "objects") > DIRECTORY_OBJECTS_MAX ||
        count_entries(d, "owns") > DIRECTORY_OWNS_MAX)
        directory_fail(d, ERR_CHANGES, NULL,
                       "a directory can define 200,000 objects, and have 10,000 entries in owns; "
                       "split it into several");
    select_project(d, project);
    for (int kind = 0; kind < KIND_COUNT && d->err == ERR_OK; kind++)
        read_kind(d, &directory_kinds[kind]);
    if (!d->record.name.len)
        d->record.name = d->project.len ? d->project : SPAN("cluster");
    /* The first line of the export's file tells it from other exports. */
    struct span rest = d->exported_text, first = span_cut(&rest, '\n');
    first.len -= first.len && first.data[first.len - 1] == '\r';
    d->record.origin = arena_format_span(&d->arena, "confman/" DIRECTORY_ORIGIN "%08x",
                                         crc32c(0, first.data, first.len));
}

bool directory_read_request(struct directory *d)
{
    if (d->body) {
        read_body(d);
    } else {
        select_project(d, d->options->project);
        select_exported(d);
    }
    drop_covered_entries(d);
    return false;
}
