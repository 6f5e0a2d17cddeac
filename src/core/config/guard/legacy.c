/* Lists and recognizes the environments of releases 0.1 and 0.2. */
#include "core/config/guard/legacy.h"
#include "base/check.h"
#include "core/config/config_int.h"
#include "core/keys/keys.h"

enum {
    LIST_BYTES_MAX = 512 << 10, /* well below the size limit of a request */
    CONFIGS_EXAMINED_MAX = 1000,
};

static bool is_listed(struct span list, struct span name)
{
    for (size_t from = 0; from < list.len;) {
        const uint8_t *at = memmem(list.data + from, list.len - from, name.data, name.len);
        if (!at)
            return false;
        from = (size_t)(at - list.data) + name.len;
        if ((at == list.data || at[-1] <= ' ') && (from == list.len || list.data[from] <= ' '))
            return true;
    }
    return false;
}

static struct kv_range_result read_prefix(const struct kv *kv, struct span prefix, int64_t limit,
                                          struct arena *arena)
{
    struct kv_range range = {
        .key = prefix, .range_end = kv_prefix_end(prefix, arena), .limit = limit, .page = true
    };
    struct kv_range_result found;
    enum err e = kv_range(kv, &range, arena, &found);
    CHECK(e == ERR_OK);
    return found;
}

static void ignore_error(void *context, struct span pointer, const char *why)
{
    (void)context, (void)pointer, (void)why;
}

static void add_name(struct buf *list, struct span name)
{
    if (environment_name_is_valid(name) && list->len < LIST_BYTES_MAX &&
        !is_listed(buf_all(list), name))
        buf_format(list, "%.*s\n", SPAN_ARG(name));
}

static void add_guarded(const struct machine *m, struct arena *arena, struct buf *list)
{
    struct kv_range_result found = read_prefix(m->kv, keys_prefix(KEYS_GUARD), RULES_MAX, arena);
    for (size_t i = 0; i < found.n; i++) {
        struct guard g;
        if (!machine_is_legacy(m, kv_create_revision(found.items[i])) ||
            !guard_read(kv_value(found.items[i]), arena, &g, ignore_error, NULL))
            continue;
        for (uint32_t k = 0; g.environments && k < g.environments->n; k++)
            add_name(list, g.environments->items[k].text);
    }
}

static bool has_legacy_keys(const struct machine *m, struct span name, struct arena *arena)
{
    const struct kv_version *record = kv_get(m->kv, environment_record_key(arena, name), 0);
    if (record && machine_is_legacy(m, kv_create_revision(record)))
        return true;
    struct kv_range_result found = read_prefix(
        m->kv, config_build_store_key(arena, name, SPAN_NONE), CONFIGS_EXAMINED_MAX, arena);
    for (size_t i = 0; i < found.n; i++)
        if (machine_is_legacy(m, kv_create_revision(found.items[i])))
            return true;
    return false;
}

void legacy_list_environments(const struct machine *m, struct arena *arena, struct buf *out)
{
    const struct kv_version *list = kv_get(m->kv, keys_prefix(KEYS_LEGACY_ENVIRONMENTS), 0);
    if (list)
        buf_span(out, kv_value(list));
    if (list || !m->legacy_revision)
        return;
    struct span from = SPAN_NONE, records = keys_prefix(KEYS_ENV), name;
    struct kv_range_result found = read_prefix(m->kv, records, ENVIRONMENTS_MAX, arena);
    add_guarded(m, arena, out);
    for (size_t i = 0; i < found.n; i++)
        if (machine_is_legacy(m, kv_create_revision(found.items[i])))
            add_name(out, span_from(kv_key(found.items[i]), records.len));
    while (out->len < LIST_BYTES_MAX && environment_next_name(m->kv, &from, arena, &name))
        if (has_legacy_keys(m, name, arena))
            add_name(out, name);
}

bool legacy_awaits_migration(const struct machine *m, struct span name, struct arena *arena)
{
    if (!m || machine_has_migrated(m, FEATURE_0_5))
        return false;
    const struct kv_version *list = kv_get(m->kv, keys_prefix(KEYS_LEGACY_ENVIRONMENTS), 0);
    if (list || !m->legacy_revision)
        return list && is_listed(kv_value(list), name);
    struct buf guarded;
    buf_open(&guarded, arena->alloc);
    add_guarded(m, arena, &guarded);
    bool found = is_listed(buf_all(&guarded), name) || has_legacy_keys(m, name, arena);
    buf_close(&guarded);
    return found;
}
