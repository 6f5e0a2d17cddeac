/* Linear hashing (Litwin): the table is many small open-addressing tables, and as keys come they
 * are split one after the other. No single insertion moves more than a segment, however many keys
 * there are, and no choice of keys makes the directory larger than their number asks for.
 *
 * A slot holds the top bits of the hash (the tag) above the address of the key. A segment is sorted
 * by its slots, and each stands at the home that its tag leads to, or behind it with no gap between
 * (an ordered hash table, Amble and Knuth). So a search ends early even when 7 of 8 slots are
 * taken, and a segment grows in small steps without a look at its keys. The last slot is free. */
#include "core/kv/kv_int.h"
#include "base/hash.h"
#include "core/kv/key_id.h"

enum {
    SEGMENT_KEYS = 512, /* on the average, before another one is made */
    TAG_BITS = 19,
    TAG_SHIFT = 64 - TAG_BITS,
    SPARE_SLOTS = 8, /* behind the last home or key */
    /* Behind the homes of an only segment: so many that keys do not reach the end, and the bytes
     * that a small store counts do not depend on the seed. */
    SPARE_SLOTS_ALONE = 96,
    LINES_WITH_VALUE = 6, /* cache lines to prefetch for a read */
    AHEAD = 16,           /* keys asked for from memory before their turn */
};

static const uint64_t ADDRESS = ((uint64_t)1 << TAG_SHIFT) - 1; /* in words */
static const uint64_t FREE = UINT64_MAX;

static uint64_t hash_of(const struct kv_index *x, struct span key)
{
    /* Where the table lies is its seed: nobody outside can make keys that collide. The seed moves
     * no result, for nothing walks the table. */
    return hash_bytes(key, (uint64_t)(uintptr_t)x);
}

static uint64_t slot_of(uint64_t hash, const struct kv_key *key)
{
    uint64_t words = (uint64_t)(uintptr_t)key / 8;
    CHECK(words < ADDRESS);
    return (hash & ~ADDRESS) | words;
}

static struct kv_key *key_in(uint64_t slot)
{
    return (struct kv_key *)(uintptr_t)((slot & ADDRESS) * 8);
}

/* Of a hash or a slot. */
static size_t home(const struct kv_segment *s, uint64_t hash)
{
    return (size_t)((hash >> TAG_SHIFT) * s->homes >> TAG_BITS);
}

/* The place of the first slot that is not below the given one. */
static size_t seek(const struct kv_segment *s, uint64_t slot)
{
    size_t i = home(s, slot);
    while (s->slots[i] < slot)
        i++;
    return i;
}

static struct kv_segment *segment_of(const struct kv_index *x, uint64_t hash)
{
    size_t mask = ((size_t)2 << (63 - __builtin_clzll(x->n_segments))) - 1;
    size_t i = (size_t)hash & mask;
    if (i >= x->n_segments)
        i &= mask >> 1;
    return &x->segments[i];
}

/* ---- one segment ---- */

/* A segment of the sorted slots that are not free; `keys` would take 3 of its 4 homes. */
static struct kv_segment lay_out(struct kv_index *x, const uint64_t *sorted, size_t count,
                                 size_t keys)
{
    struct kv_segment s = { .homes = (uint32_t)(keys + keys / 3 + 8) };
    /* Without branches: whether a slot is free cannot be foreseen. */
    size_t end = 0;
    for (size_t i = 0; i < count; i++) {
        size_t taken = sorted[i] != FREE, first = home(&s, sorted[i]) & (0 - taken);
        end = (first > end ? first : end) + taken;
        s.n += (uint32_t)taken;
    }
    s.size = (uint32_t)((end > s.homes ? end : s.homes) + SPARE_SLOTS);
    if (x->n_segments == 1 && s.size < s.homes + SPARE_SLOTS_ALONE)
        s.size = s.homes + SPARE_SLOTS_ALONE;
    s.slots = mem_alloc(x->alloc, s.size * sizeof(*s.slots));
    memset(s.slots, 0xff, s.size * sizeof(*s.slots));
    for (size_t i = 0, at = 0; i < count; i++) {
        size_t taken = sorted[i] != FREE, first = home(&s, sorted[i]) & (0 - taken);
        at = first > at ? first : at;
        s.slots[at] = sorted[i];
        at += taken;
    }
    return s;
}

static void slots_free(struct kv_index *x, const struct kv_segment *s)
{
    mem_free(x->alloc, s->slots, s->size * sizeof(*s->slots));
}

static void lay_out_again(struct kv_index *x, struct kv_segment *s, size_t keys)
{
    struct kv_segment old = *s;
    *s = lay_out(x, old.slots, old.size, keys);
    slots_free(x, &old);
}

static void insert(struct kv_index *x, struct kv_segment *s, uint64_t slot)
{
    if ((uint64_t)s->n * 8 >= (uint64_t)s->homes * 7 || s->slots[s->size - 2] != FREE)
        lay_out_again(x, s, s->n);
    for (uint64_t *at = &s->slots[seek(s, slot)]; slot != FREE; at++) {
        uint64_t next = *at;
        *at = slot;
        slot = next;
    }
    s->n++;
}

static void erase(struct kv_segment *s, uint64_t slot)
{
    size_t i = seek(s, slot);
    CHECK(s->slots[i] == slot);
    for (; s->slots[i + 1] != FREE && home(s, s->slots[i + 1]) <= i; i++)
        s->slots[i] = s->slots[i + 1];
    s->slots[i] = FREE;
    s->n--;
}

/* ---- more segments, and fewer ---- */

static void open_segments(struct kv_index *x, size_t count, size_t keys)
{
    x->segments = mem_alloc(x->alloc, count * sizeof(*x->segments));
    x->n_segments = x->cap_segments = count;
    for (size_t i = 0; i < count; i++)
        x->segments[i] = lay_out(x, NULL, 0, keys / count);
}

void kv_index_open(struct kv_index *x, struct alloc *alloc)
{
    *x = (struct kv_index){ .alloc = alloc };
    open_segments(x, 1, 0);
}

void kv_index_close(struct kv_index *x)
{
    for (size_t i = 0; i < x->n_segments; i++)
        slots_free(x, &x->segments[i]);
    mem_free(x->alloc, x->segments, x->cap_segments * sizeof(*x->segments));
    *x = (struct kv_index){ .alloc = x->alloc };
}

/* The segment that the newest one was split from. */
static size_t parent_of(size_t i)
{
    return i & ~((size_t)1 << (63 - __builtin_clzll(i)));
}

static void split(struct kv_index *x)
{
    if (x->n_segments == x->cap_segments) {
        x->segments = mem_resize(x->alloc, x->segments, x->cap_segments * sizeof(*x->segments),
                                 2 * x->cap_segments * sizeof(*x->segments));
        x->cap_segments *= 2;
    }
    size_t newest = x->n_segments++, n = 0, staying = 0, moving = 0;
    struct kv_segment *from = &x->segments[parent_of(newest)], *to = &x->segments[newest];
    struct kv_segment old = *from;
    uint64_t *all = old.slots, *moved = mem_alloc(x->alloc, old.size * sizeof(*moved));
    for (size_t i = 0; i < old.size; i++) {
        all[n] = all[i];
        n += all[i] != FREE;
    }
    for (size_t i = 0; i < n; i++) {
        uint64_t slot = all[i];
        if (i + AHEAD < n)
            __builtin_prefetch(key_in(all[i + AHEAD]));
        bool moves = segment_of(x, hash_of(x, key_span(key_in(slot)))) == to;
        all[staying] = moved[moving] = slot;
        moving += moves;
        staying += !moves;
    }
    *from = lay_out(x, all, staying, staying);
    *to = lay_out(x, moved, moving, moving);
    mem_free(x->alloc, moved, old.size * sizeof(*moved));
    slots_free(x, &old);
}

/* The newest segment goes back into the one it was split from. */
static void join(struct kv_index *x)
{
    const struct kv_segment *gone = &x->segments[--x->n_segments];
    struct kv_segment *into = &x->segments[parent_of(x->n_segments)];
    lay_out_again(x, into, (size_t)into->n + gone->n);
    for (size_t i = 0; i < gone->size; i++)
        if (gone->slots[i] != FREE)
            insert(x, into, gone->slots[i]);
    slots_free(x, gone);
}

/* ---- the table ---- */

struct kv_key *kv_index_get(const struct kv_index *x, struct span key)
{
    uint64_t hash = hash_of(x, key), tag = hash & ~ADDRESS;
    const struct kv_segment *s = segment_of(x, hash);
    for (const uint64_t *at = &s->slots[seek(s, tag)]; *at < (tag | ADDRESS); at++)
        if (span_equal(key_span(key_in(*at)), key))
            return key_in(*at);
    return NULL;
}

uint64_t kv_key_id(const struct kv *kv, struct span key)
{
    return hash_of(&kv->index, key);
}

struct span kv_key_by_id(const struct kv *kv, uint64_t id)
{
    const struct kv_segment *s = segment_of(&kv->index, id);
    for (const uint64_t *at = &s->slots[seek(s, id & ~ADDRESS)]; *at < (id | ADDRESS); at++)
        if (hash_of(&kv->index, key_span(key_in(*at))) == id)
            return key_span(key_in(*at));
    return SPAN_NONE;
}

/* Returns the key that probably has this hash, or NULL. It does not read the key's memory. */
static const struct kv_key *probable_key(const struct kv_index *x, uint64_t hash)
{
    const struct kv_segment *s = segment_of(x, hash);
    uint64_t slot = s->slots[seek(s, hash & ~ADDRESS)];
    return slot < (hash | ADDRESS) ? key_in(slot) : NULL;
}

void kv_prefetch_for_get(const struct kv *kv, struct span key)
{
    /* The key's first value follows it in memory. */
    prefetch_lines(probable_key(&kv->index, hash_of(&kv->index, key)), LINES_WITH_VALUE);
}

/* Prefetches each key and its newest version, and returns the number of keys found.
 * Each loop follows one pointer that the previous loop has prefetched. */
static size_t prefetch_keys(const struct kv_index *x, const struct span *keys, size_t n,
                            bool for_puts, const struct kv_key *found[KV_PREFETCH_KEYS_MAX])
{
    uint64_t hashes[KV_PREFETCH_KEYS_MAX];
    size_t n_found = 0, lines = for_puts ? 2 : LINES_WITH_VALUE;
    CHECK(n <= KV_PREFETCH_KEYS_MAX);
    for (size_t i = 0; i < n; i++) {
        hashes[i] = hash_of(x, keys[i]);
        const struct kv_segment *s = segment_of(x, hashes[i]);
        prefetch_lines(&s->slots[home(s, hashes[i])], 2);
        if (for_puts)
            prefetch_lines(&s->slots[s->size - 2], 1);
    }
    for (size_t i = 0; i < n; i++)
        if ((found[n_found] = probable_key(x, hashes[i])) != NULL)
            prefetch_lines(found[n_found++], lines);
    for (size_t i = 0; i < n_found; i++)
        if (!found[i]->alone && found[i]->datum)
            prefetch_lines(kv_detail(key_newest(found[i])), lines);
    return n_found;
}

void kv_prefetch_for_gets(const struct kv *kv, const struct span *keys, size_t n)
{
    const struct kv_key *found[KV_PREFETCH_KEYS_MAX];
    prefetch_keys(&kv->index, keys, n, false, found);
}

void kv_prefetch_for_puts(const struct kv *kv, const struct span *keys, size_t n)
{
    const struct kv_key *found[KV_PREFETCH_KEYS_MAX];
    size_t n_found = prefetch_keys(&kv->index, keys, n, true, found);
    for (size_t i = 0; i < n_found; i++)
        prefetch_lines(key_older(found[i]), 1);
    for (size_t i = 0; i < n_found; i++) {
        const struct kv_older *o = key_older(found[i]);
        if (o)
            prefetch_lines(o->items + o->head + o->n, 1);
    }
}

void kv_index_add(struct kv_index *x, struct kv_key *key)
{
    if (x->n + 1 > x->n_segments * SEGMENT_KEYS)
        split(x);
    uint64_t hash = hash_of(x, key_span(key));
    insert(x, segment_of(x, hash), slot_of(hash, key));
    x->n++;
}

/* All segments are made first, so no key is moved twice. Their number is a power of two, which
 * gives each the same share. */
void kv_index_fill(struct kv_index *x, const struct kv_keys *keys)
{
    struct {
        struct kv_segment *segment;
        uint64_t slot;
    } ahead[AHEAD];
    size_t count = 1;
    CHECK(x->n == 0);
    while (count * SEGMENT_KEYS < keys->n)
        count *= 2;
    kv_index_close(x);
    open_segments(x, count, keys->n);
    struct kv_walk w = kv_keys_from(keys, SPAN_NONE, false);
    for (size_t i = 0; i < keys->n + AHEAD; i++) {
        if (i >= AHEAD)
            insert(x, ahead[i % AHEAD].segment, ahead[i % AHEAD].slot);
        if (i >= keys->n)
            continue;
        const struct kv_key *key = kv_walk_key(&w);
        uint64_t hash = hash_of(x, key_span(key));
        struct kv_segment *s = segment_of(x, hash);
        ahead[i % AHEAD].segment = s;
        ahead[i % AHEAD].slot = slot_of(hash, key);
        __builtin_prefetch(&s->slots[home(s, hash)]);
        __builtin_prefetch(&s->slots[s->size - 2]);
        kv_walk_prefetch(&w);
        kv_walk_next(&w);
    }
    x->n = keys->n;
}

void kv_index_replace(struct kv_index *x, const struct kv_key *key, const struct kv_key *by)
{
    uint64_t hash = hash_of(x, key_span(key));
    struct kv_segment *s = segment_of(x, hash);
    erase(s, slot_of(hash, key));
    insert(x, s, slot_of(hash, by));
}

void kv_index_remove(struct kv_index *x, const struct kv_key *key)
{
    uint64_t hash = hash_of(x, key_span(key));
    erase(segment_of(x, hash), slot_of(hash, key));
    x->n--;
    if (x->n_segments > 1 && x->n < (x->n_segments - 1) * (SEGMENT_KEYS / 2))
        join(x);
}
