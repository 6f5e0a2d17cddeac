/* Finds the flags that a user may read. Only the readable ranges are visited, so the time taken
 * does not depend on the number of other teams' flags. */
#include "api/rest/flag/scope.h"
#include "base/hash.h"
#include "base/vec.h"
#include "core/project/project.h"

static bool may_read(const struct flag_reader *r, struct span key, struct span range_end)
{
    return auth_may(r->auth, r->user, auth_revision(r->auth), AUTH_READ, key, range_end) == ERR_OK;
}

bool flag_scope_has_key(const struct flag_reader *r, struct span key)
{
    return may_read(r, key, SPAN_NONE);
}

static bool has_project_role(const struct flag_reader *r, struct arena *arena)
{
    struct auth_names roles = auth_roles_of(r->auth, r->user);
    for (size_t i = 0; i < roles.n; i++)
        if (project_owns_role(r->kv, roles.items[i], arena))
            return true;
    return false;
}

/* Iterates over the readable ranges of one environment's flags. */
struct ranges {
    struct span prefix, end;
    struct auth_permission current;
};

static struct ranges ranges_of(struct span environment, struct arena *arena)
{
    struct span prefix = flagset_key(arena, environment, SPAN_NONE);
    return (struct ranges){ prefix, kv_prefix_end(prefix, arena), { .range_end = prefix } };
}

static bool next_range(const struct flag_reader *r, struct ranges *x, struct arena *arena)
{
    return !span_equal(x->current.range_end, x->end) &&
           auth_first_readable(r->auth, r->user, x->current.range_end, x->end, arena, &x->current);
}

uint64_t flag_scope_id(const struct flag_reader *r, struct arena *arena)
{
    uint64_t id = 0;
    if (!auth_enabled(r->auth))
        return 0;
    struct ranges own = ranges_of(r->levels[0], arena);
    if (may_read(r, own.prefix, own.end) || !has_project_role(r, arena) ||
        !next_range(r, &own, arena))
        return 0;
    for (size_t i = 0; i < r->n_levels; i++) {
        if (!flag_scope_has_key(r, flagset_shared_key(arena, r->levels[i])))
            return 0;
        for (struct ranges x = ranges_of(r->levels[i], arena); next_range(r, &x, arena);)
            id = hash_bytes(x.current.range_end, hash_bytes(x.current.key, id));
    }
    return id | 1;
}

static bool is_overridden(const struct flag_reader *r, size_t level, struct span name,
                          struct arena *arena)
{
    for (size_t i = 0; i < level; i++)
        if (kv_get(r->kv, flagset_key(arena, r->levels[i], name), 0))
            return true;
    return false;
}

/* Merges the flags that were found at one level into the sorted names of the part. */
static void merge(const struct flag_reader *r, size_t level, const struct span *keys, size_t n_keys,
                  struct arena *arena, struct flagset_part *part)
{
    struct span *names = ARENA_ARRAY(arena, struct span, part->n + n_keys);
    size_t n = 0, at = 0;
    for (size_t i = 0; i < n_keys; i++) {
        struct span environment, name;
        if (!flagset_key_split(keys[i], &environment, &name) ||
            is_overridden(r, level, name, arena))
            continue;
        while (at < part->n && span_compare(part->names[at], name) < 0)
            names[n++] = part->names[at++];
        names[n++] = name;
    }
    while (at < part->n)
        names[n++] = part->names[at++];
    *part = (struct flagset_part){ .names = names, .n = n };
}

static bool add_level(const struct flag_reader *r, size_t level, struct arena *arena,
                      struct flagset_part *part)
{
    VEC(struct span) keys = { 0 };
    bool complete = true;
    for (struct ranges x = ranges_of(r->levels[level], arena);
         complete && next_range(r, &x, arena);) {
        struct kv_range_result found;
        struct kv_range range = { .key = x.current.key,
                                  .range_end = x.current.range_end,
                                  .limit = FLAGSET_FLAGS_MAX,
                                  .keys_only = true };
        complete = kv_range(r->kv, &range, arena, &found) == ERR_OK && !found.more &&
                   keys.n + found.n <= FLAGSET_FLAGS_MAX;
        for (size_t i = 0; complete && i < found.n; i++)
            VEC_PUSH(&keys, arena->alloc, kv_key(found.items[i]));
    }
    if (complete && keys.n)
        merge(r, level, keys.items, keys.n, arena, part);
    VEC_CLOSE(&keys, arena->alloc);
    return complete && part->n <= FLAGSET_FLAGS_MAX;
}

static bool reader_has_key(const void *reader, struct span key)
{
    return flag_scope_has_key(reader, key);
}

static void set_reader(struct flagset_part *part, const struct flag_reader *r, struct arena *arena)
{
    part->may_read = reader_has_key;
    part->reader = memcpy(ARENA_NEW(arena, struct flag_reader), r, sizeof(*r));
}

struct flagset_part flag_scope_select(const struct flag_reader *r, struct flagset *set,
                                      const struct span *names, size_t n, struct arena *arena)
{
    struct span *readable = ARENA_ARRAY(arena, struct span, n + 1);
    struct flagset_part part = { .names = readable };
    for (size_t i = 0; i < n; i++) {
        const struct kv_version *v = flagset_find(set, names[i], NULL);
        if (v && (!r || flag_scope_has_key(r, kv_key(v))))
            readable[part.n++] = names[i];
    }
    if (r)
        set_reader(&part, r, arena);
    return part;
}

bool flag_scope_list(const struct flag_reader *r, struct arena *arena, struct flagset_part *out)
{
    *out = (struct flagset_part){ .n = 0 };
    for (size_t i = 0; i < r->n_levels; i++)
        if (!add_level(r, i, arena, out))
            return false;
    set_reader(out, r, arena);
    return true;
}
