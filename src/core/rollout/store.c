/* Rollouts in the store: their keys, and the index that tracks which rollouts are active. */
#include <stdio.h>
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "core/rollout/rollout_int.h"

/* ---- keys ---- */

struct span rollout_build_store_key(enum keys_prefix_id prefix, int64_t id, const char *below,
                                    struct arena *arena)
{
    return arena_format_span(arena, "%.*s%016lld%s", SPAN_ARG(keys_prefix(prefix)), (long long)id,
                             below);
}

struct span rollout_build_staged_value_key(int64_t id, bool is_split_flag, struct span key,
                                           struct keys_buffer *key_buffer)
{
    struct span rest = span_from(key, SPAN(ROLLOUT_ROOT).len);
    int len = snprintf((char *)key_buffer->bytes, KEYS_BUFFER_BYTES, "%.*s%016lld/%s/%.*s",
                       SPAN_ARG(keys_prefix(KEYS_ROLLOUT)), (long long)id,
                       is_split_flag ? "mix" : "new", SPAN_ARG(rest));
    CHECK(len > 0 && len < KEYS_BUFFER_BYTES);
    return key_buffer->key = span_of(key_buffer->bytes, (size_t)len);
}

int64_t rollout_id_from_state_key(const struct kv_version *state)
{
    struct span digits = span_from(kv_key(state), keys_prefix(KEYS_ROLLOUT_STATE).len);
    int64_t id;
    return digits.len == 16 && number_read(digits, &id) ? id : 0;
}

/* ---- loading ---- */

struct kv_range_result rollout_list_state_records(const struct kv *kv, int64_t revision,
                                                  struct arena *arena)
{
    struct kv_range all = { .key = keys_prefix(KEYS_ROLLOUT_STATE),
                            .range_end = keys_prefix_end(KEYS_ROLLOUT_STATE),
                            .revision = revision };
    struct kv_range_result found;
    return kv_range(kv, &all, arena, &found) == ERR_OK ? found : (struct kv_range_result){ 0 };
}

/* True if the key still has the value that the plan was made for. If the key did not exist then, it
 * must have stayed absent since the rollout started. Creating it and deleting it again counts as a
 * change. */
static bool is_unchanged(const struct kv *kv, const struct rollout_change *c, int64_t started,
                         int64_t revision)
{
    const struct kv_version *v = kv_get(kv, c->key, revision);
    if (v)
        return kv_get_cumulative_version_number(v) == c->version &&
               rollout_value_checksum(v) == c->crc;
    return !c->version && (!kv_versions(kv, c->key, revision, &v, 1) || v->mod_revision < started);
}

static struct span overtaken_key(const struct kv *kv, const struct rollout *r, int64_t started,
                                 int64_t revision)
{
    for (size_t i = 0; i < r->plan.n_changes; i++) {
        const struct rollout_change *c = &r->plan.changes[i];
        struct keys_buffer key_buffer;
        bool staged =
            c->deletes ||
            kv_get(kv, rollout_build_staged_value_key(r->id, false, c->key, &key_buffer), revision);
        if (!staged || !is_unchanged(kv, c, started, revision))
            return c->key;
    }
    return SPAN_NONE;
}

struct rollout *rollout_load(const struct kv *kv, int64_t id, int64_t revision, struct arena *arena)
{
    const struct kv_version *plan =
        kv_get(kv, rollout_build_store_key(KEYS_ROLLOUT, id, "", arena), revision);
    const struct kv_version *state =
        kv_get(kv, rollout_build_store_key(KEYS_ROLLOUT_STATE, id, "", arena), revision);
    if (!id || !plan || !state)
        return NULL;
    struct rollout *r = ARENA_NEW(arena, struct rollout);
    r->id = id;
    r->plan_revision = plan->mod_revision;
    r->state_revision = state->mod_revision;
    r->started_ms = kv_updated_ms(plan);
    r->author = arena_copy(arena, kv_author(kv, plan));
    r->text = arena_copy(arena, kv_value(plan));
    if (!rollout_plan_decode(r->text, arena, &r->plan) ||
        !rollout_state_decode(arena_copy(arena, kv_value(state)), arena, &r->state) ||
        !r->plan.n_waves || r->state.n_waves > r->plan.n_waves)
        return NULL;
    if (r->state.phase < ROLLOUT_DONE)
        r->overtaken = overtaken_key(kv, r, plan->mod_revision, revision);
    return r;
}

static void load_overrides(struct rollout_set *s, const struct kv *kv, int64_t revision,
                           struct arena *arena)
{
    struct kv_range_result all = rollout_list_local_flag_overrides(kv, revision, arena);
    struct span *keys = all.n ? ARENA_ARRAY(arena, struct span, all.n) : NULL;
    struct keys_buffer buffer;
    for (size_t i = 0; i < all.n; i++)
        if (rollout_override_key_to_flag_key(kv_key(all.items[i]), &buffer).len)
            keys[s->n_overrides++] = arena_copy(arena, buffer.key);
    s->overrides = keys;
}

static const struct rollout_set *set_load(const struct kv *kv, int64_t revision, struct span region,
                                          struct arena *arena)
{
    struct rollout_set *s = ARENA_NEW(arena, struct rollout_set);
    struct kv_range_result states = { 0 };
    s->region = arena_copy(arena, region);
    if (kv) {
        states = rollout_list_state_records(kv, revision, arena);
        load_overrides(s, kv, revision, arena);
    }
    for (size_t i = 0; i < states.n && s->n < ROLLOUTS_MAX; i++) {
        if (rollout_encoded_state_is_finished(kv_value(states.items[i])))
            continue;
        struct rollout *r =
            rollout_load(kv, rollout_id_from_state_key(states.items[i]), revision, arena);
        if (!r || r->state.phase >= ROLLOUT_DONE)
            continue;
        struct rollout_region_report own =
            rollout_region_report_load(kv, region, r->id, revision, arena);
        rollout_apply_local_region_report(r, &own);
        s->items[s->n++] = r;
    }
    return s;
}

/* ---- sets ---- */

const struct rollout *rollout_find_active_by_id(const struct rollout_set *s, int64_t id)
{
    for (size_t i = 0; i < s->n; i++)
        if (s->items[i]->id == id)
            return s->items[i];
    return NULL;
}

const struct rollout *rollout_find_active_by_changed_key(const struct rollout_set *s,
                                                         struct span key)
{
    for (size_t i = 0; i < s->n; i++)
        if (!s->items[i]->overtaken.len && rollout_plan_find_change(&s->items[i]->plan, key))
            return s->items[i];
    return NULL;
}

bool rollout_key_may_affect_active_rollouts(const struct rollout_set *s, struct span key)
{
    bool touched =
        span_starts(key, SPAN(ROLLOUT_ROOT "rollout")) || span_starts(key, ROLLOUT_OVERRIDES);
    for (size_t i = 0; i < s->n && !touched; i++)
        touched = rollout_plan_find_change(&s->items[i]->plan, key) != NULL;
    return touched;
}

/* Returns the environment and the first segment of the key, such as "prod/app". */
static struct span key_scope(const struct rollout_change *c)
{
    struct span environment, name;
    rollout_parse_key_environment_and_name(c->key, &environment, &name);
    struct span first = span_cut(&name, '/');
    return span_of(environment.data, (size_t)(first.data - environment.data) + first.len);
}

static bool scopes_overlap(const struct rollout_plan *a, const struct rollout_plan *b)
{
    struct span last = SPAN_NONE;
    for (size_t i = 0; i < a->n_changes; i++) {
        struct span area = key_scope(&a->changes[i]);
        for (size_t k = 0; k < b->n_changes && !span_equal(area, last); k++)
            if (span_equal(area, key_scope(&b->changes[k])))
                return true;
        last = area;
    }
    return false;
}

int64_t rollout_find_blocking_rollout_id(const struct rollout_set *s, const struct rollout *r)
{
    if (r->plan.beside || r->state.n_waves)
        return 0;
    for (size_t i = 0; i < s->n && s->items[i]->id < r->id; i++)
        if (scopes_overlap(&r->plan, &s->items[i]->plan))
            return s->items[i]->id;
    return 0;
}

/* ---- the index ---- */

struct rollout_index {
    struct alloc *alloc;
    /* Memory for the rollout sets `now` and `before`. Each reload reuses the older arena. */
    struct arena arenas[2];
    size_t current_arena;
    const struct rollout_set *now, *before;
    struct rollout_set in_effect; /* active rollouts, except those ended by a direct write */
    int64_t since;
    struct rollout_service_index registry;
};

static void reload(struct rollout_index *x, const struct kv *kv, struct span region)
{
    x->current_arena = !x->current_arena;
    arena_reset(&x->arenas[x->current_arena]);
    x->now = set_load(kv, 0, region, &x->arenas[x->current_arena]);
    x->in_effect = *x->now;
    x->in_effect.n = 0;
    for (size_t i = 0; i < x->now->n; i++)
        if (!x->now->items[i]->overtaken.len)
            x->in_effect.items[x->in_effect.n++] = x->now->items[i];
}

struct rollout_index *rollout_index_open(struct alloc *alloc)
{
    struct rollout_index *x = mem_zero(alloc, sizeof(*x));
    x->alloc = alloc;
    arena_open(&x->arenas[0], alloc);
    arena_open(&x->arenas[1], alloc);
    map_open(&x->registry.records, alloc);
    rollout_index_rebuild_from_store(x, NULL, SPAN_NONE);
    return x;
}

void rollout_index_close(struct rollout_index *index)
{
    arena_close(&index->arenas[0]);
    arena_close(&index->arenas[1]);
    rollout_service_index_clear(&index->registry);
    map_close(&index->registry.records);
    mem_free(index->alloc, index, sizeof(*index));
}

/* Returns the latest revision at which a rollout or a local flag override ended, or 0 if none has
 * ended. Call it only while no rollout is active. The revision is found from two kinds of keys:
 * - A rollout's state record is last written when the rollout ends.
 * - The key "confman/pending/" is written whenever a flag override is deleted. */
static int64_t last_end(const struct kv *kv, struct arena *arena)
{
    struct kv_range_result all = rollout_list_state_records(kv, 0, arena);
    const struct kv_version *override = kv_get(kv, keys_prefix(KEYS_PENDING), 0);
    int64_t last = override ? override->mod_revision : 0;
    for (size_t i = 0; i < all.n; i++)
        last = all.items[i]->mod_revision > last ? all.items[i]->mod_revision : last;
    return last;
}

void rollout_index_rebuild_from_store(struct rollout_index *index, const struct kv *kv,
                                      struct span region)
{
    reload(index, kv, region);
    index->before = index->now;
    bool active = index->now->n || index->now->n_overrides;
    index->since = !kv      ? 0
                   : active ? kv_revision(kv)
                            : last_end(kv, &index->arenas[index->current_arena]);
    rollout_service_index_clear(&index->registry);
}

void rollout_index_apply_changes(struct rollout_index *index, const struct kv *kv,
                                 struct span region, const struct kv_change *changes, size_t n)
{
    bool touched = false;
    index->before = index->now;
    for (size_t i = 0; i < n; i++) {
        touched =
            touched || rollout_key_may_affect_active_rollouts(index->now, kv_key(changes[i].now));
        if (index->registry.built)
            rollout_service_index_apply_kv_change(&index->registry, kv, &changes[i]);
    }
    if (touched) {
        reload(index, kv, region);
        index->since = kv_revision(kv);
    }
}

const struct rollout_set *rollout_get_active_rollouts(const struct rollout_index *index)
{
    return index->now;
}

const struct rollout_set *rollout_get_rollouts_still_in_effect(const struct rollout_index *index)
{
    return &index->in_effect;
}

const struct rollout_set *rollout_index_previous(const struct rollout_index *index)
{
    return index->before;
}

int64_t rollout_active_mod_revision(const struct rollout_index *index)
{
    return index->since;
}

struct rollout_service_index *rollout_get_service_index(struct rollout_index *index)
{
    return &index->registry;
}

const struct rollout_set *rollouts_active_at_revision(const struct rollout_index *index,
                                                      const struct kv *kv, int64_t revision,
                                                      struct arena *arena)
{
    if (!revision || (revision >= index->since && revision >= kv_compact_revision(kv)))
        return index->now;
    return set_load(kv, revision, index->now->region, arena);
}

size_t rollout_synthesize_flag_change_events(const struct rollout_index *index, const struct kv *kv,
                                             struct arena *arena, struct kv_change **out)
{
    int64_t revision = kv_revision(kv);
    size_t n = 0, total = index->before->n + index->now->n;
    *out = NULL;
    if (index->before == index->now)
        return 0;
    struct rollout_view before =
        rollout_make_client_view(index->before, kv, revision - 1, SPAN_NONE);
    struct rollout_view now = rollout_make_client_view(index->now, kv, revision, SPAN_NONE);
    *out = ARENA_ARRAY(arena, struct kv_change, total * ROLLOUT_CHANGES_MAX + 1);
    for (size_t i = 0; i < total; i++) {
        const struct rollout *r =
            i < index->now->n ? index->now->items[i] : index->before->items[i - index->now->n];
        if (i >= index->now->n && rollout_find_active_by_id(index->now, r->id))
            continue;
        for (size_t k = 0; k < r->plan.n_changes; k++) {
            struct span key = r->plan.changes[k].key;
            const struct kv_version *v = r->plan.changes[k].flag ? kv_get(kv, key, 0) : NULL;
            if (!v || v->mod_revision == revision ||
                rollout_select_key_version_for_client(&before, key, v) ==
                    rollout_select_key_version_for_client(&now, key, v))
                continue;
            (*out)[n++].now = kv_stand_in(v, revision, arena);
        }
    }
    return n;
}
