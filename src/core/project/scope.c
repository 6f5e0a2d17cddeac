/* Finds the environments that a project reaches, and which of them count as reviewed. */
#include "base/text.h"
#include "core/project/project.h"

/* Returns the length of the inheritance chain. A raw write can have made a cycle, which ends it. */
static size_t load_chain(const struct kv *kv, struct span name, struct arena *arena,
                         struct span *out)
{
    size_t n = 0;
    while (name.len && n < ENVIRONMENT_LEVELS_MAX && !span_list_contains(out, n, name)) {
        const struct kv_version *v = kv_get(kv, environment_record_key(arena, name), 0);
        out[n++] = name;
        name = v ? environment_parse_parent(kv_value(v), arena) : SPAN_NONE;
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

struct project_scope project_scope(const struct kv *kv, const struct project *p,
                                   struct arena *arena)
{
    size_t n = p->environments.n;
    struct project_environment *items =
        ARENA_ARRAY(arena, struct project_environment, n * ENVIRONMENT_LEVELS_MAX + 1);
    for (size_t i = 0; i < n; i++)
        items[i] = (struct project_environment){ p->environments.items[i], true, false };
    for (size_t i = 0; i < p->environments.n; i++) {
        struct span chain[ENVIRONMENT_LEVELS_MAX];
        size_t levels = load_chain(kv, items[i].name, arena, chain);
        bool reviewed = false;
        for (size_t k = 0; k < levels; k++)
            reviewed |= project_has(p->review, chain[k]);
        for (size_t k = 0; k < levels; k++)
            include(items, &n, chain[k], reviewed);
    }
    include(items, &n, SPAN(PROJECT_BASE), p->review.n > 0);
    return (struct project_scope){ items, n };
}

const struct project_environment *project_scope_find(struct project_scope scope, struct span name)
{
    for (size_t i = 0; i < scope.n; i++)
        if (span_equal(scope.items[i].name, name))
            return &scope.items[i];
    return NULL;
}

struct span project_service_namespace(const struct project *p, struct span environment,
                                      struct arena *arena)
{
    if (span_equal(environment, p->service_environment))
        return SPAN(PROJECT_BASE);
    struct span name = ascii_lower_copy(environment, arena);
    bool has_own = project_has(p->environments, environment) && !span_is(name, PROJECT_BASE);
    return has_own ? name : SPAN_NONE;
}
