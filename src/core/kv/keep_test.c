/* Tests history retention against a model that drops versions immediately. Two stores free versions
 * at different paces, and one of them is occasionally reloaded from a checkpoint. */
#include "base/prng.h"
#include "base/test.h"
#include "core/kv/kv_int.h"

enum { EVENTS = 600, DAY_MS = 24 * 3600 * 1000, VERSIONS = 400 };

static const char *const NAMES[] = { "confman/config/a", "confman/config/b", "confman/flag/a/x",
                                     "confman/secret/s", "plain" };
enum { KEYS = sizeof(NAMES) / sizeof(NAMES[0]), KEPT = 3 };

struct event {
    int key;
    const struct event *first; /* the event that created the key */
    bool unknown; /* this version was compacted before the store began to record creation times */
    int64_t at_ms;
    bool tombstone, lost;
    uint8_t value;
    int64_t mod, day, number;
};

struct model {
    struct alloc heap;
    struct arena arena;
    struct prng p;
    struct kv *kv[2];
    struct event events[EVENTS];
    size_t n;
    int64_t revision, compact, floor, now_ms;
    int64_t first_day;  /* the day assigned to all writes from before retention was enabled */
    int64_t high[KEYS]; /* each key's highest version number since retention was enabled */
    bool on, births;
};

static const char *const AUTHORS[] = { "ann", "ben", "" };

static uint64_t below(struct model *w, uint64_t limit)
{
    return prng_below(&w->p, limit);
}

static struct event *last(struct model *w, int key, int64_t revision)
{
    for (size_t i = w->n; i-- > 0;)
        if (w->events[i].key == key && w->events[i].mod <= revision)
            return &w->events[i];
    return NULL;
}

/* ---- what the retention rules drop ---- */

static void lose_before(struct model *w, int key, int64_t revision)
{
    const struct event *seen = last(w, key, revision);
    for (size_t i = 0; i < w->n && w->events[i].mod < revision; i++)
        if (w->events[i].key == key && (&w->events[i] != seen || seen->tombstone))
            w->events[i].lost = true;
}

static void lose_all_but(struct model *w, int key, int64_t versions)
{
    struct event *newest[EVENTS];
    size_t n = 0;
    for (size_t i = w->n; i-- > 0;)
        if (w->events[i].key == key && w->events[i].mod <= w->compact)
            newest[n++] = &w->events[i];
    size_t kept = (size_t)versions < n && newest[versions]->tombstone ? (size_t)versions + 1
                                                                      : (size_t)versions;
    for (size_t i = kept; i < n; i++)
        newest[i]->lost = true;
}

static void raise_floor(struct model *w, int64_t day)
{
    size_t i = 0;
    if (w->first_day >= day)
        return;
    while (i < w->n && w->events[i].day < day)
        i++;
    int64_t floor = i < w->n ? w->events[i].mod - 1 : w->revision;
    floor = floor < w->compact ? floor : w->compact;
    w->floor = floor > w->floor ? floor : w->floor;
}

static bool compact_once(struct model *w)
{
    int64_t revision = w->compact + 1 + (int64_t)below(w, 30), days = (int64_t)below(w, 3) * 2;
    struct kv_keep keep = { .versions = 1 + (int64_t)below(w, 6) };
    bool plain = below(w, 5) == 0;
    if (revision < 1 || revision > w->revision)
        return true;
    keep.before_ms = days ? w->now_ms - days * DAY_MS : 0;
    for (int i = 0; i < 2; i++)
        if ((plain ? kv_compact(w->kv[i], revision)
                   : kv_compact_with_retention(w->kv[i], revision, &keep)) != ERR_OK)
            return false;
    w->compact = revision;
    if (w->on && !plain && days)
        raise_floor(w, keep.before_ms / DAY_MS);
    for (int k = 0; k < KEYS; k++) {
        bool kept = w->on && k < KEPT;
        lose_before(w, k, kept ? w->floor : w->compact);
        if (kept && !plain)
            lose_all_but(w, k, keep.versions);
    }
    return true;
}

/* ---- writing ---- */

static bool record_write(struct model *w, int key, const struct kv_change *changes, size_t n)
{
    if (n == 0)
        return true;
    const struct kv_version *v = changes->now;
    const struct event *before = last(w, key, w->revision);
    int64_t number = kv_get_cumulative_version_number(v), high = w->high[key];
    bool good = w->n < EVENTS && v->mod_revision == ++w->revision;
    if (w->on && key < KEPT && !v->tombstone) {
        bool follows = high && before && !before->lost;
        good = good && number > high && (!follows || number == high + 1);
        w->high[key] = number;
    } else if (w->on && key < KEPT) {
        good = good && (number == high || !high);
    } else if (!v->tombstone) {
        good = good && number == kv_version(v);
    }
    const struct event *life = before && !before->tombstone ? before->first : &w->events[w->n];
    w->events[w->n++] = (struct event){ .key = key,
                                        .first = life,
                                        .at_ms = w->now_ms,
                                        .tombstone = v->tombstone,
                                        .value = v->value_size ? v->value[0] : 0,
                                        .mod = w->revision,
                                        .day = w->now_ms / DAY_MS,
                                        .number = number };
    return good;
}

static bool write_once(struct model *w)
{
    int key = (int)below(w, KEYS);
    bool deletes = below(w, 4) == 0, good = true;
    uint8_t value = (uint8_t)(1 + below(w, 200));
    struct kv_put put = { .key = span_text(NAMES[key]), .value = span_of(&value, 1) };
    struct kv_delete del = { .key = put.key };
    struct kv_put_result out;
    struct kv_delete_result gone;
    w->now_ms += below(w, 12) == 0 ? DAY_MS : 1;
    for (int i = 0; i < 2; i++) {
        const struct kv_change *changes;
        size_t n;
        kv_begin(w->kv[i], w->now_ms, span_text(AUTHORS[w->now_ms % 3]));
        enum err e =
            deletes ? kv_delete(w->kv[i], &del, &w->arena, &gone) : kv_put(w->kv[i], &put, &out);
        kv_end(w->kv[i], &changes, &n);
        good = good && e == ERR_OK;
        if (i == 0)
            good = good && record_write(w, key, changes, n);
        else if (n)
            good = good &&
                   kv_get_cumulative_version_number(changes->now) == w->events[w->n - 1].number;
    }
    return good;
}

/* ---- checking reads ---- */

static bool same(const struct kv_version *v, const struct event *e)
{
    return v->mod_revision == e->mod && v->tombstone == e->tombstone &&
           kv_get_cumulative_version_number(v) == e->number &&
           (e->tombstone || v->value[0] == e->value);
}

/* True if a live key reports the right creator. The creator may be unknown if the key's first
 * version was dropped before the store began to record creators. */
static bool birth_agrees(const struct model *w, const struct kv *kv, const struct kv_version *v,
                         const struct event *e)
{
    int64_t at_ms;
    struct span by;
    bool known = !e->tombstone && kv_get_creation_time_and_author(kv, v, &at_ms, &by);
    if (e->tombstone || !w->births)
        return true;
    return known != e->first->unknown &&
           (!known || (at_ms == e->first->at_ms && span_is(by, AUTHORS[at_ms % 3])));
}

static bool versions_agree(struct model *w, const struct kv *kv, int key)
{
    const struct kv_version *out[VERSIONS];
    size_t n = kv_versions(kv, span_text(NAMES[key]), 0, out, VERSIONS), at = 0;
    for (size_t i = w->n; i-- > 0;) {
        const struct event *e = &w->events[i];
        if (e->key != key || e->lost)
            continue;
        /* A deletion only needs the right revision. Its version number may differ from the model's
         * if the deletion happened before retention was enabled. */
        if (at == n || (!same(out[at], e) && !(e->tombstone && out[at]->mod_revision == e->mod)))
            return false;
        if (key < KEPT && !birth_agrees(w, kv, out[at], e))
            return false;
        at++;
    }
    return at == n;
}

static const struct event *first(const struct model *w, int key)
{
    size_t i = 0;
    while (i < w->n && w->events[i].key != key)
        i++;
    return i < w->n ? &w->events[i] : NULL;
}

/* True if reading the key at a past revision agrees with the model. The read may fail with
 * ERR_COMPACTED only if the retention limits have dropped the version.
 *
 * A read at a revision before the key was first written must find nothing. It may fail with
 * ERR_COMPACTED instead if the key's first version has been dropped. */
static bool past_agrees(struct model *w, const struct kv *kv, int key, int64_t revision)
{
    const struct kv_version *v;
    const struct event *e = last(w, key, revision), *taken = e ? e : first(w, key);
    enum err err = kv_get_from_retained_history(kv, span_text(NAMES[key]), revision, &v);
    int64_t floor = w->on && key < KEPT ? w->floor : w->compact;
    if (err == ERR_COMPACTED)
        return !v && (revision < floor || (taken && taken->lost));
    if (err != ERR_OK || revision < floor)
        return false;
    return !e || e->tombstone ? !v : v && same(v, e);
}

static bool pages_agree(struct model *w, const struct kv *kv, int64_t revision)
{
    struct kv_range r = { .key = SPAN("confman/config/"),
                          .range_end = SPAN("confman/config0"),
                          .revision = revision };
    struct kv_range_result strict, kept;
    struct kv_page page;
    size_t n = 0;
    bool known = true;
    for (int k = 0; k < 2; k++) {
        const struct kv_version *v;
        known =
            kv_get_from_retained_history(kv, span_text(NAMES[k]), revision, &v) == ERR_OK && known;
        n += v != NULL;
    }
    enum err e = kv_range(kv, &r, &w->arena, &strict);
    if (e != (revision < w->compact ? ERR_COMPACTED : ERR_OK))
        return false;
    r.kept = true;
    e = kv_range(kv, &r, &w->arena, &kept);
    enum err p = kv_page_kept(kv, r.key, r.range_end, revision, 10, &w->arena, &page);
    if (!known)
        return e == ERR_COMPACTED && p == ERR_COMPACTED;
    return e == ERR_OK && p == ERR_OK && kept.n == n && page.n == n;
}

static bool all_agrees(struct model *w)
{
    bool good = true;
    for (int i = 0; i < 2; i++) {
        for (int k = 0; k < KEYS; k++)
            good = good && versions_agree(w, w->kv[i], k);
        for (int64_t r = 1; good && r <= w->revision; r++) {
            for (int k = 0; k < KEYS; k++)
                good = good && past_agrees(w, w->kv[i], k, r);
            good = good && pages_agree(w, w->kv[i], r);
        }
    }
    return good;
}

static void save(struct kv *kv, struct buf *out)
{
    struct kv_save *s = kv_save_open(kv);
    while (kv_save_step(s, 100, out))
        ;
    kv_save_close(s);
}

/* Saves both stores, and returns true if the saved bytes are equal. The stores may have freed
 * different old versions from memory, and that must not affect what they save. Afterwards, replaces
 * the second store with one loaded from the saved bytes. */
static bool save_once(struct model *w)
{
    struct buf bytes[2];
    uint32_t hashes[3];
    buf_open(&bytes[0], &w->heap);
    buf_open(&bytes[1], &w->heap);
    save(w->kv[0], &bytes[0]);
    save(w->kv[1], &bytes[1]);
    struct kv *loaded = kv_open(&w->heap);
    bool good = span_equal(buf_all(&bytes[0]), buf_all(&bytes[1])) &&
                kv_load(loaded, buf_all(&bytes[0])) == ERR_OK && kv_load_end(loaded) == ERR_OK;
    good = good && kv_hash(w->kv[0], 0, &hashes[0]) == ERR_OK &&
           kv_hash(w->kv[1], 0, &hashes[1]) == ERR_OK && kv_hash(loaded, 0, &hashes[2]) == ERR_OK &&
           hashes[0] == hashes[1] && hashes[0] == hashes[2];
    buf_close(&bytes[0]);
    buf_close(&bytes[1]);
    kv_close(w->kv[1]);
    w->kv[1] = loaded;
    return good;
}

static void enable_retention(struct model *w)
{
    const struct event *newest = w->n ? &w->events[w->n - 1] : NULL;
    w->on = true;
    w->floor = w->compact > 0 ? w->compact : 0;
    w->first_day = newest && newest->mod >= w->compact ? newest->day : 0;
    kv_enable_history_retention(w->kv[0]);
    kv_enable_history_retention(w->kv[1]);
}

static void begin_births(struct model *w)
{
    w->births = true;
    for (size_t i = 0; i < w->n; i++)
        w->events[i].unknown = w->events[i].lost;
    kv_track_creation_info(w->kv[0]);
    kv_track_creation_info(w->kv[1]);
}

static bool step(struct model *w)
{
    uint64_t roll = below(w, 100);
    if (roll < 70)
        return write_once(w);
    if (roll < 78)
        return compact_once(w);
    if (roll < 95)
        kv_compact_step(w->kv[roll % 2], below(w, 20));
    else if (roll < 98)
        return save_once(w);
    else
        return all_agrees(w);
    return true;
}

static bool run(uint64_t seed)
{
    static struct model w;
    w = (struct model){ .p = { seed }, .revision = 1, .compact = -1, .now_ms = 20000LL * DAY_MS };
    alloc_heap(&w.heap);
    arena_open(&w.arena, &w.heap);
    w.kv[0] = kv_open(&w.heap);
    w.kv[1] = kv_open(&w.heap);
    int64_t start = seed % 3 == 0 ? 0 : (int64_t)below(&w, 100);
    int64_t births = start + (seed % 2 ? 0 : (int64_t)below(&w, 200));
    bool good = true;
    for (int i = 0; good && i < 500; i++) {
        if (i == start)
            enable_retention(&w);
        if (i == births)
            begin_births(&w);
        good = step(&w);
        arena_reset(&w.arena);
    }
    good = good && all_agrees(&w) && save_once(&w) && all_agrees(&w);
    kv_close(w.kv[0]);
    kv_close(w.kv[1]);
    arena_close(&w.arena);
    return good && w.heap.used == 0;
}

TEST(kv_keeps_histories_like_the_model)
{
    for (uint64_t seed = 1; seed <= 60; seed++) {
        bool good = run(seed);
        if (!good)
            printf("seed %d\n", (int)seed);
        EXPECT(good);
    }
}

/* Enabling history retention uses no extra memory for ordinary application keys, because compaction
 * still frees all their old versions. */
TEST(kv_keeping_costs_plain_keys_nothing)
{
    struct alloc heaps[2];
    size_t used[2];
    for (int on = 0; on < 2; on++) {
        alloc_heap(&heaps[on]);
        struct kv *kv = kv_open(&heaps[on]);
        if (on)
            kv_enable_history_retention(kv);
        for (int i = 0; i < 3000; i++) {
            char name[20];
            snprintf(name, sizeof(name), "/registry/%d", i % 1000);
            struct kv_put put = { .key = span_text(name), .value = SPAN("value") };
            struct kv_put_result out;
            const struct kv_change *changes;
            size_t n;
            kv_begin(kv, 1000, SPAN_NONE);
            EXPECT(kv_put(kv, &put, &out) == ERR_OK);
            kv_end(kv, &changes, &n);
        }
        EXPECT(kv_compact_with_retention(kv, 3001, &(struct kv_keep){ .versions = 100 }) == ERR_OK);
        while (kv_compact_step(kv, 100))
            ;
        kv_index_close(&kv->index); /* exclude the index, whose size depends on the hash seed */
        used[on] = heaps[on].used;
        kv_close(kv);
    }
    EXPECT(used[1] <= used[0] + 8 * sizeof(struct kv_day));
}
