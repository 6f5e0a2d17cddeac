/* Decides which readers a rollout affects. */
#include "core/config/change/rollout.h"
#include "base/check.h"
#include "core/config/config_int.h"
#include "core/config/reference_filter.h"

enum { REFERRERS_SCAN_MAX = 10000 };

static bool reads_directly(const struct rollout_change *c, const struct rollout_reader *reader,
                           const struct kv *kv, struct arena *arena)
{
    struct span environment, name;
    rollout_parse_key_environment_and_name(c->key, &environment, &name);
    if (c->flag != reader->flags ||
        !(reader->exact ? span_equal(name, reader->text) : span_starts(name, reader->text)))
        return false;
    for (size_t i = 0; i < reader->n_levels; i++) {
        if (span_equal(reader->levels[i], environment))
            return true;
        if (kv_get(kv,
                   flag_build_store_key(c->flag ? KEYS_FLAG : KEYS_CONFIG, reader->levels[i], name,
                                        arena),
                   0))
            return false;
    }
    return false;
}

/* True if the config `v` refers, directly or indirectly, to a key that the rollout changes. The
 * cost of the search is added to *work, which is shared by all configs of one environment. Once
 * *work exceeds its limit, this always returns true, which is the safe answer. */
static bool refers_to_plan(const struct rollout_plan *p, const struct kv_version *v,
                           const struct rollout_reader *reader, const struct kv *kv,
                           struct arena *arena, size_t *work)
{
    enum { WORK_BYTES_MAX = 64 << 20 };
    struct config_callbacks unrestricted = { .links = reader->filter->links };
    struct read_set seen = { .arena = arena };
    struct resolve_context r = { .world = &unrestricted, .kv = kv, .arena = arena, .seen = &seen };
    struct span value;
    bool does = resolve(&r, kv_key(v), reader->levels[0], kv_value(v), v->type, &value) ==
                ERR_REFERENCE_LIMIT;
    reader->filter->references += r.n;
    *work += resolve_reset_limits(&r);
    does = does || seen.over || *work > WORK_BYTES_MAX;
    if (does || reference_filter_should_build(reader->filter))
        reference_filter_build(reader->filter);
    for (size_t i = 0; i < seen.n && !does; i++)
        does = rollout_plan_find_change(p, seen.items[i].key) != NULL;
    return does;
}

static bool environment_refers_to_plan(const struct rollout_plan *p,
                                       const struct rollout_reader *reader, size_t level,
                                       const struct kv *kv, struct arena *arena)
{
    struct kv_range range = { .key = config_build_store_key(arena, reader->levels[level],
                                                            reader->text),
                              .limit = REFERRERS_SCAN_MAX };
    struct kv_range_result found;
    struct arena scratch;
    size_t work = 0;
    range.range_end = kv_prefix_end(range.key, arena);
    CHECK(kv_range(kv, &range, arena, &found) == ERR_OK);
    /* If there are too many configs to search, assume that one of them refers to a key of the
     * rollout. That is the safe answer. */
    bool does = found.more && !reader->exact && !reader->flags;
    arena_open(&scratch, arena->alloc);
    bool filtered = reader->filter->built;
    if (!reference_filter_may_match(reader->filter, reader->levels, reader->n_levels, found.n))
        found.n = 0;
    for (size_t i = 0; i < found.n && !does && filtered == reader->filter->built; i++) {
        struct rollout_change own = { .key = kv_key(found.items[i]) };
        does = resolve_has_references(kv_value(found.items[i])) &&
               reference_filter_may_match_config(reader->filter, own.key) &&
               reads_directly(&own, reader, kv, &scratch) &&
               refers_to_plan(p, found.items[i], reader, kv, &scratch, &work);
        arena_reset(&scratch);
    }
    arena_close(&scratch);
    return does;
}

bool rollout_affects_client(const struct rollout_plan *p, const struct rollout_reader *reader,
                            const struct kv *kv, struct arena *arena)
{
    bool does = false;
    for (size_t i = 0; i < p->n_changes && !does; i++)
        does = reads_directly(&p->changes[i], reader, kv, arena);
    for (size_t i = 0; i < reader->n_levels && reader->resolves && !does; i++) {
        bool filtered = reader->filter->built;
        does = environment_refers_to_plan(p, reader, i, kv, arena);
        /* If the search above has built the reference filter, it stopped early at that point. Run
         * it again with the filter. Start over instead of continuing, so that the search's limits
         * are the same for this reader as for the readers that are examined after the filter was
         * built. */
        if (filtered != reader->filter->built)
            does = environment_refers_to_plan(p, reader, i, kv, arena);
    }
    return does;
}
