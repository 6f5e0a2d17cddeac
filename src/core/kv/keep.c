/* Keeps the history of some keys (see core/keys) beyond compaction, so that rollback can read it.
 *
 * Two limits apply to these histories:
 * - The age limit acts as a second compact revision, called the floor. The floor is the newest
 *   revision before a given day, and history below it is gone.
 * - The count limit drops a key's oldest versions, even above the floor. A reader can detect that,
 *   because the oldest remaining version is then not the one that created the key.
 *
 * Version numbers continue across deletions, so that a key never has the same number twice. When a
 * key's whole history is dropped, its last number is forgotten too. To keep that number from being
 * reused, the store-wide counter `gone` is raised, and new keys start counting from there. */
#include "core/kv/kv_int.h"

enum { DAY_MS = 24 * 3600 * 1000 };

bool kv_is_retention_enabled(const struct kv *kv)
{
    return kv->keeping.rules.on;
}

int64_t kv_oldest_retained_revision(const struct kv *kv)
{
    return kv->keeping.rules.on ? kv->keeping.rules.floor : kv->compact > 0 ? kv->compact : 0;
}

/* ---- which versions are kept ---- */

/* Returns the index of the key's oldest version that is kept under `limit`, a maximum number of
 * versions. If a deletion directly precedes that version, the deletion is kept too. Otherwise a
 * recreated key would look as if it had no earlier history. */
static size_t first_within_count(const struct kv_cut *limit, const struct kv_key *key)
{
    size_t n = key_before(key, limit->revision + 1, 0);
    size_t first = n > (uint64_t)limit->versions ? n - (size_t)limit->versions : 0;
    return first && key_at(key, first - 1)->tombstone ? first - 1 : first;
}

size_t kv_first_retained_version_index(const struct kv_rules *rules, const struct kv_key *key,
                                       int64_t compact)
{
    size_t plain = key_kept(key, compact);
    if (!plain || !rules->on || !keys_is_history_retained(key_span(key)))
        return plain;
    size_t first = key_kept(key, rules->floor);
    for (size_t i = 0; i < rules->n_cuts; i++) {
        size_t kept = first_within_count(&rules->cuts[i], key);
        first = kept > first ? kept : first;
    }
    return first < plain ? first : plain;
}

bool kv_trim_old_versions(struct kv *kv, struct kv_key *key, size_t passed)
{
    size_t n = kv_first_retained_version_index(&kv->keeping.rules, key, kv->compact);
    for (n = n < passed ? n : passed; n > 0; n--) {
        struct kv_version *v = key_take_oldest(kv->alloc, key);
        kv_save_creation_info(kv, key, v);
        kv_forget(kv, v);
    }
    if (key_newest(key))
        return false;
    kv_keys_remove(&kv->keys, key);
    kv_index_remove(&kv->index, key);
    key_free(kv->alloc, key);
    return true;
}

/* ---- the trimming scan ---- */

struct kv_key *kv_next_key_with_retained_history(const struct kv *kv, struct buf *at)
{
    for (;;) {
        struct span from = keys_seek_next_prefix_with_history(buf_all(at));
        if (!from.len)
            return NULL;
        struct kv_walk w = kv_keys_from(&kv->keys, from, false);
        struct kv_key *key = kv_walk_key(&w);
        if (!key)
            return NULL;
        buf_reset(at);
        buf_span(at, key_span(key));
        if (keys_is_history_retained(key_span(key)))
            return key;
    }
}

bool kv_retention_scan_step(struct kv *kv, size_t *budget)
{
    struct kv_keeping *k = &kv->keeping;
    for (; k->walking && *budget > 0; --*budget) {
        struct kv_key *key = kv_next_key_with_retained_history(kv, &k->at);
        if (!key) {
            k->walking = false;
            buf_shrink(&k->at, 0);
            break;
        }
        buf_u8(&k->at, 0); /* append a NUL, so that the scan resumes after this key */
        kv_trim_old_versions(kv, key, SIZE_MAX);
    }
    return k->walking;
}

static void restart_scan(struct kv_keeping *k)
{
    buf_reset(&k->at);
    k->walking = true;
}

/* ---- retention rules ---- */

static void add_count_limit(struct kv_keeping *k, int64_t revision, int64_t versions)
{
    struct kv_rules *r = &k->rules;
    size_t gone = 0;
    while (r->n_cuts && r->cuts[r->n_cuts - 1].versions >= versions)
        r->n_cuts--;
    while (gone < r->n_cuts && r->cuts[gone].revision < r->floor)
        gone++;
    r->n_cuts -= gone;
    memmove(r->cuts, r->cuts + gone, r->n_cuts * sizeof(*r->cuts));
    /* Record the new retention limit: of each key's versions up to `revision`, only the newest
     * `versions` are kept. If the array of limits is full, extend the last limit to `revision`
     * instead. The array fills up only if the limit is raised many times in a row. */
    if (r->n_cuts == KV_CUTS_MAX)
        r->cuts[KV_CUTS_MAX - 1].revision = revision;
    else
        r->cuts[r->n_cuts++] = (struct kv_cut){ revision, versions };
    if (versions < k->versions)
        restart_scan(k);
    k->versions = versions;
}

/* Raises the oldest revision whose history is kept (the floor) to the start of the given day, but
 * not beyond the compact revision. */
static void raise_floor(struct kv *kv, int64_t day)
{
    struct kv_keeping *k = &kv->keeping;
    size_t i = 0, whole = 0;
    while (i < k->days.n && k->days.items[i].day < day)
        i++;
    int64_t floor = i < k->days.n ? k->days.items[i].revision - 1 : kv->revision;
    floor = floor < kv->compact ? floor : kv->compact;
    if (floor <= k->rules.floor)
        return;
    k->rules.floor = floor;
    for (size_t j = 0; j < i && k->days.items[j].revision <= floor; j++) {
        k->gone = k->days.items[j].number > k->gone ? k->days.items[j].number : k->gone;
        if (j + 1 < k->days.n && k->days.items[j + 1].revision - 1 <= floor)
            whole = j + 1;
    }
    k->days.n -= whole;
    memmove(k->days.items, k->days.items + whole, k->days.n * sizeof(*k->days.items));
    restart_scan(k);
}

enum err kv_compact_with_retention(struct kv *kv, int64_t revision, const struct kv_keep *keep)
{
    CHECK(keep->versions >= 1);
    enum err e = kv_compact(kv, revision);
    if (e != ERR_OK || !kv->keeping.rules.on)
        return e;
    if (keep->before_ms > 0)
        raise_floor(kv, keep->before_ms / DAY_MS);
    add_count_limit(&kv->keeping, revision, keep->versions);
    return ERR_OK;
}

/* Returns the day of the store's newest write. When history retention is first turned on, all
 * existing versions are dated to that day. They may therefore expire late, but never early. */
static int64_t newest_day(const struct kv *kv)
{
    const struct kv_queue *q = &kv->history;
    const struct kv_version *v = q->n ? kv_queue_at(q, q->n - 1) : NULL;
    return v && v->mod_revision >= kv->compact ? kv_updated_ms(v) / DAY_MS : 0;
}

/* Starts keeping key histories beyond compaction. Versions that were already compacted stay gone.
 *
 * When a deleted key is created again, its version numbers normally continue from the number in its
 * tombstone. But a tombstone at the compact revision may be freed on some members and still exist
 * on others. The members would then assign different numbers. To prevent that, this function clears
 * the version number in each such tombstone that still exists. */
void kv_enable_history_retention(struct kv *kv)
{
    struct kv_keeping *k = &kv->keeping;
    struct kv_key *key;
    CHECK(!kv->writing && !k->rules.on);
    struct kv_day first = { .day = newest_day(kv), .revision = 1 };
    while ((key = kv_next_key_with_retained_history(kv, &k->at)) != NULL) {
        buf_u8(&k->at, 0);
        for (size_t i = key_before(key, kv->compact, 0); i < key_count(key); i++) {
            struct kv_version *v = key_at(key, i);
            if (v->mod_revision > kv->compact)
                break;
            if (v->tombstone)
                version_clear_base(v);
        }
        const struct kv_version *v = key_newest(key);
        if (v->tombstone && v->mod_revision > kv->compact &&
            kv_get_cumulative_version_number(v) > first.number)
            first.number = kv_get_cumulative_version_number(v);
    }
    k->rules.on = true;
    k->rules.floor = kv->compact > 0 ? kv->compact : 0;
    k->versions = INT64_MAX;
    VEC_PUSH(&k->days, kv->alloc, first);
    restart_scan(k);
}

/* ---- version numbers ---- */

int64_t kv_get_cumulative_version_number(const struct kv_version *v)
{
    return kv_version(v) + version_base(v);
}

int64_t kv_next_version_offset(const struct kv *kv, const struct kv_key *key, struct span name)
{
    const struct kv_keeping *k = &kv->keeping;
    if (!k->rules.on || !keys_is_history_retained(name))
        return 0;
    if (!key || kv_first_retained_version_index(&k->rules, key, kv->compact) == key_count(key))
        return k->gone;
    return version_base(key_newest(key));
}

int64_t kv_default_version_offset(const struct kv *kv, const struct kv_version *prev, bool kept,
                                  bool tombstone)
{
    if (!kept || !prev)
        return 0;
    if (tombstone)
        return kv_get_cumulative_version_number(prev);
    return prev->tombstone && !kv->keeping.rules.on ? 0 : version_base(prev);
}

int64_t kv_record_last_version_of_deleted_key(struct kv *kv, const struct kv_key *key)
{
    struct kv_keeping *k = &kv->keeping;
    if (!keys_is_history_retained(key_span(key)))
        return 0;
    int64_t ended = kv_get_cumulative_version_number(key_newest(key));
    k->ended = ended > k->ended ? ended : k->ended;
    return ended;
}

/* Notes the first revision of each day, for the age limit on key histories. If the clock has moved
 * back, the last noted day is corrected. */
void kv_retention_mark_day(struct kv *kv)
{
    struct kv_keeping *k = &kv->keeping;
    int64_t day = kv->now_ms / DAY_MS, ended = k->ended;
    k->ended = 0;
    if (!k->rules.on)
        return;
    struct kv_day *last = &k->days.items[k->days.n - 1];
    if (day > last->day)
        VEC_PUSH(&k->days, kv->alloc, ((struct kv_day){ day, kv->revision, 0 }));
    else if (k->days.n > 1 && day >= last[-1].day)
        last->day = day;
    last = &k->days.items[k->days.n - 1];
    last->number = ended > last->number ? ended : last->number;
}

/* ---- reading old versions ---- */

bool kv_key_has_history_at(const struct kv *kv, const struct kv_key *key, int64_t revision)
{
    size_t first = kv_first_retained_version_index(&kv->keeping.rules, key, kv->compact);
    if (first == key_count(key) || key_before(key, revision + 1, 0) > first)
        return true;
    const struct kv_version *v = key_at(key, first);
    return !v->tombstone && version_begins(v);
}

enum err kv_check_revision_retained(const struct kv *kv, struct span key, struct span range_end,
                                    int64_t revision)
{
    const struct kv_rules *r = &kv->keeping.rules;
    if (revision <= 0 || revision >= kv->compact)
        return kv_check_revision(kv, revision);
    bool all =
        range_end.len ? keys_range_keeps_history(key, range_end) : keys_is_history_retained(key);
    return all && r->on && revision >= r->floor ? ERR_OK : ERR_COMPACTED;
}

enum err kv_check_range_is_readable_at_revision(const struct kv *kv, const struct kv_range *r)
{
    if (!r->kept)
        return kv_check_revision(kv, r->revision);
    enum err e = kv_check_revision_retained(kv, r->key, r->range_end, r->revision);
    if (e != ERR_OK || r->revision <= 0 || r->revision >= kv->compact)
        return e;
    struct kv_bounds b = kv_bounds(r->key, r->range_end);
    const struct kv_key *key = b.single ? kv_index_get(&kv->index, r->key) : NULL;
    if (b.single)
        return !key || kv_key_has_history_at(kv, key, r->revision) ? ERR_OK : ERR_COMPACTED;
    struct kv_walk w = kv_keys_from(&kv->keys, b.begin, false);
    int64_t n = 0; /* visible keys so far; a paged read stops one key after its limit */
    for (; (key = kv_walk_key(&w)) != NULL && !kv_bounds_past(&b, key); kv_walk_next(&w)) {
        if (!kv_key_has_history_at(kv, key, r->revision))
            return ERR_COMPACTED;
        n += kv_visible(key, r->revision) != NULL;
        if (r->page && r->limit > 0 && n > r->limit)
            break;
    }
    return ERR_OK;
}

enum err kv_get_from_retained_history(const struct kv *kv, struct span key, int64_t revision,
                                      const struct kv_version **out)
{
    struct kv_range r = { .key = key, .revision = revision, .kept = true };
    kv_note_read_at(kv, key, SPAN_NONE, revision);
    enum err e = kv_check_range_is_readable_at_revision(kv, &r);
    const struct kv_key *found = e == ERR_OK ? kv_index_get(&kv->index, key) : NULL;
    *out = found ? kv_visible(found, revision > 0 ? revision : kv_newest(kv)) : NULL;
    return e;
}

/* ---- checkpoint ---- */

void kv_save_retention_state(const struct kv *kv, struct buf *out)
{
    const struct kv_keeping *k = &kv->keeping;
    buf_varint(out, (uint64_t)k->rules.floor);
    buf_varint(out, (uint64_t)k->gone);
    buf_varint(out, k->rules.n_cuts);
    for (size_t i = 0; i < k->rules.n_cuts; i++) {
        buf_varint(out, (uint64_t)k->rules.cuts[i].revision);
        buf_varint(out, (uint64_t)k->rules.cuts[i].versions);
    }
    buf_varint(out, k->days.n);
    for (size_t i = 0; i < k->days.n; i++) {
        buf_varint(out, (uint64_t)k->days.items[i].day);
        buf_varint(out, (uint64_t)k->days.items[i].revision);
        buf_varint(out, (uint64_t)k->days.items[i].number);
    }
}

static bool read_in_range(struct span *in, int64_t least, int64_t most, int64_t *out)
{
    uint64_t v;
    bool good = span_varint(in, &v) && v <= INT64_MAX && (int64_t)v >= least && (int64_t)v <= most;
    *out = good ? (int64_t)v : 0;
    return good;
}

static bool load_cuts(struct kv *kv, struct span *in)
{
    struct kv_rules *r = &kv->keeping.rules;
    int64_t n, revision = r->floor - 1, versions = 0;
    bool good = read_in_range(in, 0, KV_CUTS_MAX, &n);
    for (; good && r->n_cuts < (size_t)n; r->n_cuts++) {
        good = read_in_range(in, revision + 1, kv->compact, &revision) &&
               read_in_range(in, versions + 1, INT64_MAX, &versions);
        r->cuts[r->n_cuts] = (struct kv_cut){ revision, versions };
    }
    return good;
}

static bool load_days(struct kv *kv, struct span *in)
{
    struct kv_keeping *k = &kv->keeping;
    struct kv_day d = { 0 };
    int64_t n;
    bool good = read_in_range(in, 1, INT64_MAX, &n) && (uint64_t)n <= in->len;
    while (good && k->days.n < (size_t)n) {
        good = read_in_range(in, d.day, INT64_MAX, &d.day) &&
               read_in_range(in, d.revision + 1, kv->loading.revision, &d.revision) &&
               read_in_range(in, 0, KV_COUNT_MAX, &d.number);
        VEC_PUSH(&k->days, kv->alloc, d);
    }
    return good;
}

enum err kv_load_retention_state(struct kv *kv, struct span in)
{
    struct kv_keeping *k = &kv->keeping;
    bool good = read_in_range(&in, 0, kv->compact > 0 ? kv->compact : 0, &k->rules.floor) &&
                read_in_range(&in, 0, KV_COUNT_MAX, &k->gone) && load_cuts(kv, &in) &&
                load_days(kv, &in);
    k->rules.on = true;
    k->versions = INT64_MAX;
    return good && !in.len ? ERR_OK : ERR_CORRUPT;
}
