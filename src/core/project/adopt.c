/* Finds the existing data that a new project takes over, and the roles that already reach it. */
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "base/vec.h"
#include "core/flagset/segment.h"
#include "core/keys/keys.h"
#include "core/project/plan.h"

struct search {
    const struct kv *kv;
    struct arena *arena;
    const struct project *project;
    struct project_scope scope;
    VEC(struct auth_permission) ranges; /* those that hold some of the data */
    struct span unlisted;               /* an environment with data that the roles do not reach */
};

static int64_t count_range(struct search *s, struct span key, struct span end)
{
    int64_t n = kv_count(s->kv, key, end);
    struct auth_permission range = { AUTH_READ, key, end };
    if (n)
        VEC_PUSH(&s->ranges, s->arena->alloc, range);
    return n;
}

static int64_t count_prefix(struct search *s, struct span prefix)
{
    return count_range(s, prefix, kv_prefix_end(prefix, s->arena));
}

static int64_t count_segments(struct search *s, struct span prefix)
{
    struct kv_range r = { .key = prefix, .range_end = kv_prefix_end(prefix, s->arena) };
    struct kv_range_result found;
    int64_t n = 0;
    CHECK(kv_range(s->kv, &r, s->arena, &found) == ERR_OK);
    for (size_t i = 0; i < found.n; i++)
        n += segment_is_key(kv_key(found.items[i]));
    return n;
}

/* Counts the project's configs or flags in all environments, listed or not. */
static int64_t count_values(struct search *s, enum keys_prefix_id kind, struct span project)
{
    struct span root = keys_prefix(kind);
    struct kv_range r = { .key = root, .range_end = keys_prefix_end(kind), .limit = 1 };
    struct kv_range_result found;
    int64_t n = 0;
    for (;;) {
        CHECK(kv_range(s->kv, &r, s->arena, &found) == ERR_OK);
        if (!found.n)
            return n;
        struct span rest = span_from(kv_key(found.items[0]), root.len);
        struct span environment = span_cut(&rest, '/');
        struct span folder = ARENA_JOIN(s->arena, root, environment, SPAN("/"));
        int64_t here = count_prefix(s, ARENA_JOIN(s->arena, folder, project, SPAN("."))) +
                       count_prefix(s, ARENA_JOIN(s->arena, folder, project, SPAN("/")));
        if (here && !project_scope_find(s->scope, environment))
            s->unlisted = environment;
        n += here;
        if (kind == KEYS_FLAG)
            n -= count_segments(s, ARENA_JOIN(s->arena, folder, project, SPAN(".")));
        /* A raw write can have made a key without that slash, which sorts before other names. */
        r.key = span_starts(kv_key(found.items[0]), folder)
                    ? kv_prefix_end(folder, s->arena)
                    : ARENA_JOIN(s->arena, kv_key(found.items[0]), SPAN("\0"));
    }
}

static int64_t count_services(struct search *s, const struct project *p)
{
    int64_t n = 0;
    for (size_t i = 0; i < p->services.n; i++) {
        int64_t instances = 0;
        for (size_t k = 0; k < p->environments.n; k++) {
            struct span name_space =
                project_service_namespace(s->kv, p, p->environments.items[k], s->arena);
            if (name_space.len)
                instances +=
                    count_prefix(s, ARENA_JOIN(s->arena, keys_prefix(KEYS_SERVICE), name_space,
                                               SPAN("/"), p->services.items[i], SPAN("/")));
        }
        n += instances > 0;
    }
    return n;
}

static bool overlaps(const struct auth_permission *p, const struct auth_permission *range)
{
    if (span_compare(p->key, range->range_end) >= 0)
        return false;
    if (!p->range_end.len)
        return span_compare(p->key, range->key) >= 0;
    return span_equal(p->range_end, SPAN("\0")) || span_compare(p->range_end, range->key) > 0;
}

static bool reaches(const struct search *s, const struct auth *auth, struct span role)
{
    struct auth_permissions held;
    if (!s->ranges.n || span_equal(role, AUTH_ROOT) || project_owns_role(s->kv, role, s->arena) ||
        auth_role_permissions(auth, role, s->arena, &held) != ERR_OK)
        return false;
    for (size_t i = 0; i < held.n; i++)
        for (size_t k = 0; k < s->ranges.n; k++)
            if (overlaps(&held.items[i], &s->ranges.items[k]))
                return true;
    return false;
}

/* Finds a config that refers to a secret of another namespace. Looks at the first configs of each
 * range only, so that the time is bounded. */
static struct span find_outside_reference(const struct search *s)
{
    struct span any = SPAN("${secret:"),
                own = ARENA_JOIN(s->arena, any, s->project->name, SPAN("/"));
    for (const struct auth_permission *p = s->ranges.items; p < s->ranges.items + s->ranges.n;
         p++) {
        struct kv_range r = { .key = p->key, .range_end = p->range_end, .limit = 10000 };
        struct kv_range_result found = { 0 };
        if (span_starts(p->key, keys_prefix(KEYS_CONFIG)))
            CHECK(kv_range(s->kv, &r, s->arena, &found) == ERR_OK);
        for (size_t i = 0; i < found.n; i++)
            if (span_contains(kv_value(found.items[i]), any) &&
                !span_contains(kv_value(found.items[i]), own))
                return span_from(kv_key(found.items[i]), keys_prefix(KEYS_CONFIG).len);
    }
    return SPAN_NONE;
}

static const char *describe_unreached(const struct search *s, int64_t secrets)
{
    const struct project *p = s->project;
    struct span config = find_outside_reference(s);
    struct buf b;
    for (size_t i = 0; i < p->environments.n; i++) {
        struct span folder = ARENA_JOIN(s->arena, keys_prefix(KEYS_SECRET), p->name, SPAN("/"),
                                        p->environments.items[i], SPAN("/"));
        secrets -= kv_count(s->kv, folder, kv_prefix_end(folder, s->arena));
    }
    buf_open(&b, s->arena->alloc);
    if (s->unlisted.len)
        buf_format(&b,
                   "; members cannot read the data in %.*s, which is not one of the project's "
                   "environments",
                   SPAN_ARG(s->unlisted));
    if (secrets)
        buf_format(&b,
                   "; keys and developers cannot read the secrets outside an environment's "
                   "folder (%lld)",
                   (long long)secrets);
    if (config.len)
        buf_format(&b,
                   "; %.*s refers to a secret outside the project, which a key can read only "
                   "with a further role",
                   SPAN_ARG(config));
    const char *text = arena_take_text(s->arena, &b);
    return text[0] ? text + 2 : NULL;
}

struct project_adoption project_find_adopted(const struct kv *kv, const struct auth *auth,
                                             const struct project *p, struct arena *arena)
{
    struct search s = { kv, arena, p, project_scope(kv, p, arena), { 0 }, SPAN_NONE };
    struct project_adoption out;
    struct auth_names roles;
    size_t n = 0;
    out.configs = count_values(&s, KEYS_CONFIG, p->name);
    out.flags = count_values(&s, KEYS_FLAG, p->name);
    out.secrets = count_prefix(&s, ARENA_JOIN(arena, keys_prefix(KEYS_SECRET), p->name, SPAN("/")));
    out.services = count_services(&s, p);
    out.warning = describe_unreached(&s, out.secrets);
    auth_roles(auth, arena, &roles);
    for (size_t i = 0; i < roles.n; i++)
        if (reaches(&s, auth, roles.items[i]))
            roles.items[n++] = arena_copy(arena, roles.items[i]);
    out.roles = (struct project_names){ roles.items, n };
    VEC_CLOSE(&s.ranges, arena->alloc);
    return out;
}
