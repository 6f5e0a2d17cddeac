/* Reads the configs of a subscription that asks for resolved references, in the same way as a REST
 * list that resolves them. */
#include "api/rest/config/item.h"
#include "api/rest/push/push.h"
#include "base/check.h"
#include "base/hash.h"
#include "base/siphash.h"

static struct kv_range_result list_configs(const struct push_view_reader *reader,
                                           struct arena *arena)
{
    struct push_range ranges[PUSH_RANGES_MAX];
    struct kv_txn_result levels = { .n_ops = push_list_key_ranges(reader->scope, arena, ranges) };
    struct kv_range_result merged;
    size_t limit = PUSH_VIEW_CONFIGS_MAX + 1 + rollout_count_staged_deletes(reader->rollouts);
    size_t total = 1;
    levels.ops = ARENA_ARRAY(arena, struct kv_op_result, levels.n_ops);
    for (size_t i = 0; i < levels.n_ops; i++) {
        struct kv_range range = {
            .key = ranges[i].key, .range_end = ranges[i].end, .limit = (int64_t)limit, .page = true
        };
        enum err e =
            reader->read_range(reader->callbacks->context, &range, arena, &levels.ops[i].range);
        CHECK(e == ERR_OK);
        rollout_select_client_versions(reader->rollouts, &range, arena, &levels.ops[i].range);
        total += levels.ops[i].range.n;
    }
    configs_merge_inherited(&levels, total < PUSH_VIEW_CONFIGS_MAX ? total : PUSH_VIEW_CONFIGS_MAX,
                            arena, &merged);
    return merged;
}

static struct kv_range_result find_configs(const struct push_view_reader *reader,
                                           struct arena *arena)
{
    const struct kv_version **items =
        ARENA_ARRAY(arena, const struct kv_version *, reader->n_names + 1);
    struct arena scratch;
    size_t n = 0;
    arena_open_small(&scratch, arena->alloc);
    for (size_t i = 0; i < reader->n_names; i++) {
        size_t level;
        items[n] = push_find_served_version(reader->scope, reader->rollouts, reader->names[i],
                                            &scratch, &level);
        n += items[n] != NULL;
        arena_reset(&scratch);
    }
    arena_close(&scratch);
    return (struct kv_range_result){ .items = items, .n = n };
}

bool push_view_is_too_large(size_t configs, size_t bytes, size_t work)
{
    return configs > PUSH_VIEW_CONFIGS_MAX || bytes > PUSH_VIEW_BYTES_MAX ||
           work > PUSH_VIEW_WORK_MAX;
}

/* Hashes a config to detect changes. Leaves out fields that a compaction can change, such as the
 * creation time. */
static uint64_t hash_item(const struct config_item *item, uint64_t seed)
{
    uint64_t hash = hash_bytes(item->value, seed + (uint64_t)item->revision);
    hash = hash_bytes(item->mark.key, hash);
    hash = hash_bytes(span_text(item->unresolved ? item->unresolved : ""), hash);
    return hash_bytes(span_text(item->template_hash ? item->template_hash : ""), hash);
}

/* A hash of a value that has a secret would allow offline guessing of the secret. */
static uint64_t digest_item(const struct config_item *item)
{
    struct siphash_key key = { (uint64_t)item->revision, (uint64_t)item->updated_ms };
    key.low = siphash(key, item->mark.key, item->environment);
    key.low = siphash(key, span_text(item->unresolved ? item->unresolved : ""),
                      span_text(item->template_hash ? item->template_hash : ""));
    return siphash(key, item->secret ? SPAN_NONE : item->value, span_of(&item->type, 1));
}

/* True if the error is a temporary problem of this member, not a problem of the config. */
static bool is_local_failure(enum err e)
{
    return e == ERR_SEALED || e == ERR_PROVIDER || e == ERR_UNHEALTHY || e == ERR_AUDIT_FAILING ||
           e == ERR_ROTATION_PAUSED;
}

static enum err visit_config(const struct push_view_reader *reader, struct resolve_context *r,
                             const struct kv_version *v, struct buf *json,
                             struct push_view_config *config)
{
    struct config_item item;
    struct jsonw w;
    config_item_load_value(reader->rollouts, v, reader->scope->environment, &item);
    /* Omit the rollout's ID if this client still gets the old value. Such a client is not notified
     * when the rollout changes, so the ID that it holds would become stale. */
    if (!item.mark.staged)
        item.mark.id = 0;
    enum err e = config_item_resolve_references(r, &item);
    if (is_local_failure(e))
        return e;
    config->hash = config->digest = hash_item(&item, reader->seed);
    config->value = item.value;
    config->type = item.type;
    config->template_hash = r->template_hash;
    config->bytes = config->name.len + item.value.len;
    config->work = resolve_reset_limits(r);
    config->err = e;
    if (!reader->wants_values) {
        config_item_load_author_and_change_log(reader->kv, &item);
        buf_reset(json);
        jsonw_open(&w, json);
        config_item_write_json(&w, &item);
        config->json = buf_all(json);
        config->bytes = json->len;
        config->digest = digest_item(&item);
    }
    if (e != ERR_OK)
        config->detail = resolve_error_message(r, item.mark.key, item.environment, r->arena);
    reader->on_config(reader->callbacks->context, config);
    return ERR_OK;
}

enum err push_visit_configs_in_scope(const struct push_view_reader *reader, struct arena *arena,
                                     const char **detail)
{
    struct arena scratch;
    struct buf json;
    size_t bytes = 0, work = 0;
    struct kv_range_result found =
        (reader->is_partial ? find_configs : list_configs)(reader, arena);
    struct resolve_context r = { .world = reader->callbacks,
                                 .kv = reader->kv,
                                 .arena = &scratch,
                                 .view = reader->rollouts,
                                 .secrets = true,
                                 .on_lookup = reader->on_lookup,
                                 .on_lookup_context = reader->callbacks->context };
    enum err e = found.more ? ERR_VIEW_TOO_LARGE : ERR_OK;
    *detail = NULL;
    arena_open(&scratch, arena->alloc);
    buf_open(&json, arena->alloc);
    for (size_t i = 0; i < found.n && e == ERR_OK; i++) {
        const struct kv_version *v = found.items[i];
        struct span key = rollout_get_served_version_info(reader->rollouts, v).key;
        struct span environment, name;
        config_split_key(key, &environment, &name);
        if (!reader->is_listed(reader->callbacks->context, name))
            continue;
        struct push_view_config config = { .name = name };
        e = visit_config(reader, &r, v, &json, &config);
        bytes += config.bytes;
        work += config.work;
        if (e != ERR_OK)
            *detail = resolve_error_message(&r, key, reader->scope->environment, arena);
        else if (push_view_is_too_large(0, bytes, work))
            e = ERR_VIEW_TOO_LARGE;
    }
    buf_close(&json);
    arena_close(&scratch);
    return e;
}
