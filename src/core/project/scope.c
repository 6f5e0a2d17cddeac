/* Finds the environments that a project reaches, and which of them count as reviewed. */
#include "base/format.h"
#include "base/text.h"
#include "core/project/project.h"

/* Returns the length of the inheritance chain. A raw write can have made a cycle, which ends it. */
static size_t load_chain(const struct kv *kv, struct span name, struct arena *arena,
                         struct span *out)
{
    size_t n = 0;
    while (name.len && n < ENVIRONMENT_LEVELS_MAX && !span_list_contains(out, n, name)) {
        out[n++] = name;
        name = environment_load_parent(kv, name, arena);
    }
    return n;
}

size_t project_sources(const struct kv *kv, struct span environment, struct arena *arena,
                       struct span out[ENVIRONMENT_LEVELS_MAX + 1])
{
    size_t n = load_chain(kv, environment, arena, out);
    if (!span_list_contains(out, n, SPAN(PROJECT_BASE)))
        out[n++] = SPAN(PROJECT_BASE);
    return n;
}

/* Adds the environment unless it is there, and marks it if `reviewed` is set. */
static void include(struct project_environment *items, size_t *n, struct span name, bool reviewed)
{
    size_t i = 0;
    while (i < *n && !span_equal(items[i].name, name))
        i++;
    if (i == *n)
        items[(*n)++] = (struct project_environment){ .name = name };
    items[i].reviewed |= reviewed;
}

static bool has_review(const struct project *p, const struct span *chain, size_t levels)
{
    for (size_t k = 0; k < levels; k++)
        if (project_has(p->review, chain[k]))
            return true;
    return false;
}

/* An own environment adds no ancestor, because its parent is in the scope already. */
static struct project_environment describe_own(const struct kv *kv, const struct project *p,
                                               const struct own_environment *e, struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t levels = p->review.n ? load_chain(kv, e->parent, arena, chain) : 0;
    return (struct project_environment){
        .name = e->name, .listed = true, .reviewed = has_review(p, chain, levels), .own = e
    };
}

static struct project_scope scope_with(const struct kv *kv, const struct project *p,
                                       struct own_environments own, struct arena *arena)
{
    size_t n = p->environments.n;
    struct project_environment *items =
        ARENA_ARRAY(arena, struct project_environment, n * ENVIRONMENT_LEVELS_MAX + 1 + own.n);
    for (size_t i = 0; i < n; i++)
        items[i] = (struct project_environment){ .name = p->environments.items[i], .listed = true };
    for (size_t i = 0; i < p->environments.n; i++) {
        struct span chain[ENVIRONMENT_LEVELS_MAX];
        size_t levels = load_chain(kv, items[i].name, arena, chain);
        bool reviewed = has_review(p, chain, levels);
        for (size_t k = 0; k < levels; k++)
            include(items, &n, chain[k], reviewed);
    }
    include(items, &n, SPAN(PROJECT_BASE), p->review.n > 0);
    for (size_t i = 0; i < own.n; i++)
        items[n++] = describe_own(kv, p, &own.items[i], arena);
    return (struct project_scope){ items, n };
}

struct project_scope project_scope(const struct kv *kv, const struct project *p,
                                   struct arena *arena)
{
    return scope_with(kv, p, own_environments_list(kv, p->name, arena), arena);
}

static bool is_own(const struct kv *kv, const struct project *p, struct span name)
{
    return own_environment_shorten(kv, p->name, name).len < name.len;
}

bool project_find_environment(const struct kv *kv, const struct project *p, struct span name,
                              struct arena *arena, struct project_environment *out)
{
    struct own_environments own = { ARENA_NEW(arena, struct own_environment), 0 };
    own.n = is_own(kv, p, name) && own_environment_load(kv, name, arena, own.items);
    const struct project_environment *e = project_scope_find(scope_with(kv, p, own, arena), name);
    if (e)
        *out = *e;
    return e != NULL;
}

bool project_has_environment(const struct kv *kv, const struct project *p, struct span name)
{
    return project_has(p->environments, name) || is_own(kv, p, name);
}

struct project_names project_environment_names(const struct kv *kv, const struct project *p,
                                               struct arena *arena)
{
    struct own_environments own = own_environments_list(kv, p->name, arena);
    size_t shared = p->environments.n;
    struct span *names = ARENA_ARRAY(arena, struct span, shared + own.n + 1);
    for (size_t i = 0; i < shared + own.n; i++)
        names[i] = i < shared ? p->environments.items[i] : own.items[i - shared].name;
    return (struct project_names){ names, shared + own.n };
}

struct span project_folder_environment(const struct kv *kv, const struct project *p,
                                       struct span folder, struct arena *arena)
{
    if (project_has(p->environments, folder))
        return folder;
    struct span name = own_environment_name(p->name, folder, arena);
    return own_environment_exists(kv, name) ? name : SPAN_NONE;
}

struct span project_shared_folder(const struct kv *kv, struct span environment, struct arena *arena)
{
    struct own_environment e;
    if (!own_environment_load(kv, environment, arena, &e))
        return environment;
    return own_environment_is_preview(&e) && !own_environment_exists(kv, e.parent) ? e.parent
                                                                                   : SPAN_NONE;
}

const struct project_environment *project_scope_find(struct project_scope scope, struct span name)
{
    for (size_t i = 0; i < scope.n; i++)
        if (span_equal(scope.items[i].name, name))
            return &scope.items[i];
    return NULL;
}

struct span project_service_namespace(const struct kv *kv, const struct project *p,
                                      struct span environment, struct arena *arena)
{
    if (span_equal(environment, p->service_environment))
        return SPAN(PROJECT_BASE);
    struct span name = ascii_lower_copy(environment, arena);
    bool has_own = project_has_environment(kv, p, environment) && !span_is(name, PROJECT_BASE);
    return has_own ? name : SPAN_NONE;
}

/* Root can put a preview's parent under review later. The preview then loses what it inherited. */
bool project_is_open_preview(const struct kv *kv, const struct project *p, struct span environment,
                             struct arena *arena)
{
    struct project_environment e, parent;
    return is_own(kv, p, environment) && project_find_environment(kv, p, environment, arena, &e) &&
           e.own && own_environment_is_preview(e.own) &&
           project_find_environment(kv, p, e.own->parent, arena, &parent) && !parent.reviewed;
}

struct project_names project_lookup_namespaces(const struct kv *kv, const struct project *p,
                                               struct span environment, struct arena *arena)
{
    struct span *found = ARENA_ARRAY(arena, struct span, ENVIRONMENT_LEVELS_MAX);
    struct own_environment e;
    size_t n = 0;
    for (size_t i = 0; i < ENVIRONMENT_LEVELS_MAX; i++) {
        found[n] = project_service_namespace(kv, p, environment, arena);
        n += found[n].len > 0;
        if (!is_own(kv, p, environment) || !own_environment_load(kv, environment, arena, &e) ||
            (own_environment_is_preview(&e) && !project_is_open_preview(kv, p, e.name, arena)))
            break;
        environment = e.parent;
    }
    return (struct project_names){ found, n };
}
