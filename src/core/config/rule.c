/* Looks up the schemas and guards that apply to a config, by its key and the key's prefixes. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/config_int.h"

bool config_rule_walk_next_name(struct rule_walk *w)
{
    if (!w->begun) {
        w->begun = true;
        w->name = w->key;
        w->over = !w->key.len;
        return true;
    }
    if (w->over)
        return false;
    size_t n = w->name.len - 1; /* the next name is at least one byte shorter */
    while (n && w->key.data[n - 1] != '/')
        n--;
    w->name.len = n;
    w->over = n == 0;
    return true;
}

struct span config_rule_key(enum keys_name kind, struct span name, struct arena *arena)
{
    struct span root = keys_prefix(kind);
    uint8_t *p = arena_alloc(arena, root.len + name.len);
    memcpy(p, root.data, root.len);
    if (name.len)
        memcpy(p + root.len, name.data, name.len);
    return span_of(p, root.len + name.len);
}

const struct kv_version *config_rule_find(const struct kv *kv, enum keys_name kind,
                                          struct span name, struct arena *arena)
{
    return kv_get(kv, config_rule_key(kind, name, arena), 0);
}

int64_t config_rule_count(const struct kv *kv, enum keys_name kind, struct arena *arena)
{
    struct kv_range all = { .key = keys_prefix(kind), .count_only = true };
    struct kv_range_result r;
    all.range_end = kv_prefix_end(all.key, arena);
    enum err e = kv_range(kv, &all, arena, &r);
    CHECK(e == ERR_OK);
    return r.count;
}

bool schema_find_foreign_environment(const struct config_callbacks *world, const struct kv *kv,
                                     struct span name, struct arena *arena, struct span *out)
{
    bool prefix = !name.len || name.data[name.len - 1] == '/';
    struct span from = SPAN_NONE;
    while (world->permits && environment_iterate_names(kv, &from, arena, out)) {
        struct span key = config_key(arena, *out, name);
        struct request admin = { .type = REQUEST_PUT };
        if (prefix ? !kv_count(kv, key, kv_prefix_end(key, arena)) : !kv_get(kv, key, 0))
            continue;
        admin.put.key = environment_key(arena, *out);
        if (world->permits(world->context, &admin) != ERR_OK)
            return true;
    }
    return false;
}

/* The permission on a schema's key is the same for the admins of all environments. */
bool schema_find_admin_error(const struct config_callbacks *world, const struct kv *kv,
                             struct span key, struct arena *arena, struct config_fault *out)
{
    struct span name = span_from(key, keys_prefix(KEYS_SCHEMA).len), environment;
    if (!schema_find_foreign_environment(world, kv, name, arena, &environment))
        return false;
    *out = (struct config_fault){ .message = arena_format_span(
                                      arena,
                                      "the schema covers configs of environment %.*s, so changing "
                                      "it needs the verb admin there too",
                                      SPAN_ARG(environment)) };
    return true;
}
