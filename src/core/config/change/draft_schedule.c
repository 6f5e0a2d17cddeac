/* Reads the schedule of drafts: when each is due, and which flags it will change. */
#include "base/check.h"
#include "base/number.h"
#include "core/config/change/draft_approvals.h"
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

/* A walk over the changes that scheduled drafts will make. */
struct walk {
    const struct kv *kv;
    struct arena *arena, scratch;
    void (*visit)(struct walk *w, const struct draft *d, const struct change *x);
    struct change_set *changes;
    int64_t own, rival;
};

/* Returns false if the drafts are too large to read them all. */
static bool walk_scheduled_changes(struct walk *w)
{
    struct kv_range all = { .key = keys_prefix(KEYS_DRAFT_DUE),
                            .range_end = keys_prefix_end(KEYS_DRAFT_DUE),
                            .limit = DRAFT_KEYS_MAX };
    struct kv_range_result found;
    size_t bytes = 0;
    enum err e = kv_range(w->kv, &all, w->arena, &found);
    CHECK(e == ERR_OK);
    arena_open(&w->scratch, w->arena->alloc);
    for (size_t i = 0; i < found.n && bytes <= SCHEDULED_BYTES_MAX; i++) {
        struct draft d = { .record = NULL };
        struct change_set *c = ARENA_NEW(&w->scratch, struct change_set);
        int64_t at_ms, id;
        if (draft_parse_schedule_key(kv_key(found.items[i]), &at_ms, &id) &&
            draft_find(w->kv, id, &w->scratch, &d) && d.state == DRAFT_SCHEDULED)
            draft_parse_changes(c, &d, &w->scratch);
        for (size_t k = 0; k < c->n && k < d.base->n; k++)
            if (!draft_base_key_was_modified(&d, k, w->kv, &c->items[k]))
                w->visit(w, &d, &c->items[k]);
        bytes += d.record ? d.record->value_size : 0;
        arena_reset(&w->scratch);
    }
    arena_close(&w->scratch);
    return bytes <= SCHEDULED_BYTES_MAX;
}

static void add_scheduled_flag(struct walk *w, const struct draft *d, const struct change *x)
{
    struct span environment, name;
    if (span_starts(x->key, keys_prefix(KEYS_ENV)))
        add_inherited_flags(w->kv, d, span_from(x->key, keys_prefix(KEYS_ENV).len), SPAN_NONE,
                            w->arena, w->changes);
    if (!span_starts(x->key, keys_prefix(KEYS_FLAG)) ||
        (!x->deletes && flagset_is_flag_switched_off(x->value, &w->scratch)))
        return;
    *change_set_add_item(w->changes, w->arena) =
        (struct change){ .key = arena_copy(w->arena, x->key) };
    if (!kv_get(w->kv, x->key, 0) && flagset_key_split(x->key, &environment, &name))
        add_inherited_flags(w->kv, d, environment, name, w->arena, w->changes);
}

struct change_set *draft_find_due_flags(const struct kv *kv, struct arena *arena)
{
    struct walk w = { .kv = kv, .arena = arena, .visit = add_scheduled_flag };
    w.changes = ARENA_NEW(arena, struct change_set);
    /* The unread drafts could switch on any flag, so add the prefix that covers all flags. */
    if (!walk_scheduled_changes(&w))
        *change_set_add_item(w.changes, arena) = (struct change){ .key = keys_prefix(KEYS_FLAG) };
    return w.changes;
}

static void note_rival(struct walk *w, const struct draft *d, const struct change *x)
{
    if (d->id != w->own && change_set_find(w->changes, x->key) &&
        draft_effective_state(w->changes->world, w->kv, d) == DRAFT_SCHEDULED)
        w->rival = d->id;
}

int64_t draft_find_scheduled_rival(const struct kv *kv, const struct draft *own,
                                   struct change_set *c, struct arena *arena)
{
    struct walk w = { .kv = kv, .arena = arena, .visit = note_rival, .changes = c, .own = own->id };
    change_set_sort_by_key(c, arena);
    (void)walk_scheduled_changes(&w);
    return w.rival;
}
