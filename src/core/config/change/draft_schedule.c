/* Reads the schedule of drafts: when each is due, and which flags it will change. */
#include "base/check.h"
#include "base/number.h"
#include "core/config/config_int.h"
#include "core/flagset/flagset.h"

/* Limit on the total size of the scheduled drafts that one request parses. */
enum { SCHEDULED_BYTES_MAX = 4 << 20 };

bool draft_parse_schedule_key(struct span key, int64_t *at_ms, int64_t *id)
{
    struct span s = span_from(key, keys_prefix(KEYS_DRAFT_DUE).len);
    return s.len == 33 && s.data[16] == '/' && number_read(span_of(s.data, 16), at_ms) &&
           number_read(span_from(s, 17), id);
}

int64_t draft_scheduled_time_ms(const struct kv_version *due)
{
    int64_t at_ms, id;
    return draft_parse_schedule_key(kv_key(due), &at_ms, &id) ? at_ms : 0;
}

/* Adds to `out` the key of the flag `name` in each ancestor of the environment. An empty `name`
 * adds the prefix of all flags.
 *
 * Each item's `before` is set to the draft's record, so that callers can tell whether a flag was
 * written after the draft. They skip such a flag, because it already conflicts with the draft. */
static void add_inherited_flags(const struct kv *kv, const struct draft *d, struct span environment,
                                struct span name, struct arena *arena, struct change_set *out)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t levels = environment_load_ancestry(kv, environment, 0, arena, chain);
    for (size_t i = 1; i < levels; i++)
        *change_set_add_item(out, arena) =
            (struct change){ .key = flagset_key(arena, chain[i], name), .before = d->record };
}

static void add_scheduled_flags(const struct kv *kv, const struct draft *d, struct arena *scratch,
                                struct arena *arena, struct change_set *out)
{
    struct change_set *c = ARENA_NEW(scratch, struct change_set);
    draft_parse_changes(c, d, scratch);
    for (size_t i = 0; i < c->n && i < d->base->n; i++) {
        const struct change *x = &c->items[i];
        struct span environment, name;
        if (draft_base_key_was_modified(d, i, kv, x))
            continue;
        if (span_starts(x->key, keys_prefix(KEYS_ENV)))
            add_inherited_flags(kv, d, span_from(x->key, keys_prefix(KEYS_ENV).len), SPAN_NONE,
                                arena, out);
        if (!span_starts(x->key, keys_prefix(KEYS_FLAG)) ||
            (!x->deletes && flagset_is_flag_switched_off(x->value, scratch)))
            continue;
        *change_set_add_item(out, arena) = (struct change){ .key = arena_copy(arena, x->key) };
        if (!kv_get(kv, x->key, 0) && flagset_key_split(x->key, &environment, &name))
            add_inherited_flags(kv, d, environment, name, arena, out);
    }
}

struct change_set *draft_find_due_flags(const struct kv *kv, struct arena *arena)
{
    struct change_set *out = ARENA_NEW(arena, struct change_set);
    struct kv_range all = { .key = keys_prefix(KEYS_DRAFT_DUE),
                            .range_end = keys_prefix_end(KEYS_DRAFT_DUE),
                            .limit = DRAFT_KEYS_MAX };
    struct kv_range_result found;
    struct arena scratch;
    size_t bytes = 0;
    enum err e = kv_range(kv, &all, arena, &found);
    CHECK(e == ERR_OK);
    arena_open(&scratch, arena->alloc);
    for (size_t i = 0; i < found.n && bytes <= SCHEDULED_BYTES_MAX; i++) {
        struct draft d = { .record = NULL };
        int64_t at_ms, id;
        if (draft_parse_schedule_key(kv_key(found.items[i]), &at_ms, &id) &&
            draft_find(kv, id, &scratch, &d) && d.state == DRAFT_SCHEDULED)
            add_scheduled_flags(kv, &d, &scratch, arena, out);
        bytes += d.record ? d.record->value_size : 0;
        arena_reset(&scratch);
    }
    /* The scan has reached its size limit, and the unread drafts could switch on any flag. So add
     * the prefix that covers all flags to the result. */
    if (bytes > SCHEDULED_BYTES_MAX)
        *change_set_add_item(out, arena) = (struct change){ .key = keys_prefix(KEYS_FLAG) };
    arena_close(&scratch);
    return out;
}
