/* Looks up the schemas and guards that apply to a config, by its key and the key's prefixes. */
#include "base/check.h"
#include "core/config/config_int.h"

bool config_key_prefix_iterator_next(struct key_prefix_iterator *iterator)
{
    if (!iterator->begun) {
        iterator->begun = true;
        iterator->name = iterator->key;
        iterator->over = !iterator->key.len;
        return true;
    }
    if (iterator->over)
        return false;
    size_t n = iterator->name.len - 1; /* find the next shorter prefix that ends with a slash */
    while (n && iterator->key.data[n - 1] != '/')
        n--;
    iterator->name.len = n;
    iterator->over = n == 0;
    return true;
}

struct span config_build_schema_or_guard_key(enum keys_prefix_id kind, struct span name,
                                             struct arena *arena)
{
    struct span root = keys_prefix(kind);
    uint8_t *p = arena_alloc(arena, root.len + name.len);
    memcpy(p, root.data, root.len);
    if (name.len)
        memcpy(p + root.len, name.data, name.len);
    return span_of(p, root.len + name.len);
}

const struct kv_version *config_find_schema_or_guard(const struct kv *kv, enum keys_prefix_id kind,
                                                     struct span name, struct arena *arena)
{
    return kv_get(kv, config_build_schema_or_guard_key(kind, name, arena), 0);
}

int64_t config_count_schemas_or_guards(const struct kv *kv, enum keys_prefix_id kind,
                                       struct arena *arena)
{
    struct kv_range all = { .key = keys_prefix(kind), .count_only = true };
    struct kv_range_result r;
    all.range_end = kv_prefix_end(all.key, arena);
    enum err e = kv_range(kv, &all, arena, &r);
    CHECK(e == ERR_OK);
    return r.count;
}

struct kv_compare config_prefix_unchanged(const struct kv *kv, enum keys_prefix_id keys)
{
    return (struct kv_compare){ .key = keys_prefix(keys),
                                .range_end = keys_prefix_end(keys),
                                .target = KV_IF_MOD,
                                .result = KV_IF_LESS,
                                .number = kv_revision(kv) + 1 };
}
