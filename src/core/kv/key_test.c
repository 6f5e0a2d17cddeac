/* Tests the two memory layouts of a key version, the limits that decide which layout is used, and
 * the memory used per key. */
#include "base/test.h"
#include "core/kv/kv_int.h"

static uint8_t bytes[70000];

static bool version_matches(const struct kv_version *v, struct span key, const struct kv_facts *f)
{
    struct kv_stamp stamp = { 0 };
    return span_equal(kv_key(v), key) && span_equal(kv_value(v), f->value) &&
           v->mod_revision == f->mod_revision && kv_create_revision(v) == f->create_revision &&
           kv_version(v) == f->version && kv_lease(v) == f->lease && kv_sub_revision(v) == f->sub &&
           kv_updated_ms(v) == f->updated_at_ms && version_author(v) == f->author &&
           kv_get_cumulative_version_number(v) == f->version + f->base && v->type == f->type &&
           !v->tombstone && kv_stamp_of(v, &stamp) == (f->stamp != NULL) &&
           (!f->stamp || (stamp.hlc == f->stamp->hlc && stamp.dot == f->stamp->dot));
}

/* True if the first version of a key keeps its contents when later versions of the key are
 * added. */
static bool first_version_is_stable(struct span name, struct kv_facts f, bool embedded)
{
    struct alloc heap;
    alloc_heap(&heap);
    struct kv_key *key = key_new_with(&heap, name, &f);
    const struct kv_version *first = key_newest(key);
    bool ok = (first->embedded > 0) == embedded && version_matches(first, name, &f);
    struct kv_facts next = f;
    for (int i = 0; i < 5; i++) {
        next.version++;
        next.updated_at_ms--;
        ok = ok && version_matches(key_push(&heap, key, &next), name, &next) &&
             version_matches(first, name, &f);
    }
    ok = ok && key_count(key) == 6 && key_at(key, 0) == first;
    key_free(&heap, key);
    return ok && heap.used == 0;
}

#define FIRST(...)                                                                                 \
    ((struct kv_facts){ .mod_revision = KV_COUNT_MAX,                                              \
                        .create_revision = KV_COUNT_MAX,                                           \
                        .version = 1,                                                              \
                        __VA_ARGS__ })

TEST(kv_versions_tell_all_in_both_forms)
{
    static const size_t sizes[] = { 1, 7, 8, 9, 240, 241, 65534, 65535, 65536, 70000 };
    const struct kv_stamp stamp = { UINT64_MAX, 3 };
    struct span k = SPAN("key");
    for (size_t i = 0; i < sizeof(bytes); i++)
        bytes[i] = (uint8_t)(i * 7 + 1);
    for (size_t i = 0; i < sizeof(sizes) / sizeof(*sizes); i++)
        EXPECT(
            first_version_is_stable(span_of(bytes, sizes[i]), FIRST(.value = k), sizes[i] <= 240));
    for (int i = 0; i < 8; i++)
        EXPECT(first_version_is_stable(k,
                                       FIRST(.value = k, .lease = i & 1 ? -5 : 0,
                                             .base = i & 2 ? 9 : 0, .stamp = i & 4 ? &stamp : NULL,
                                             .type = KV_JSON),
                                       true));
    EXPECT(first_version_is_stable(k, FIRST(.value = span_of(bytes, 1024)), true));
    EXPECT(first_version_is_stable(k, FIRST(.value = span_of(bytes, 1025)), false));
    EXPECT(first_version_is_stable(k, FIRST(.sub = 255, .author = 4095), true));
    EXPECT(first_version_is_stable(k, FIRST(.sub = 256), false) &&
           first_version_is_stable(k, FIRST(.sub = UINT32_MAX), false));
    EXPECT(first_version_is_stable(k, FIRST(.author = 4096), false) &&
           first_version_is_stable(k, FIRST(.author = AUTHORS_MAX), false));
    EXPECT(first_version_is_stable(k, FIRST(.updated_at_ms = ((int64_t)1 << 46) - 1), true));
    EXPECT(first_version_is_stable(k, FIRST(.updated_at_ms = (int64_t)1 << 46), false));
    EXPECT(first_version_is_stable(k, FIRST(.updated_at_ms = -1), false));
    EXPECT(first_version_is_stable(SPAN("confman/service/a"), FIRST(.value = k), false));
}

static struct span numbered(uint8_t key[32], uint32_t i)
{
    memset(key, 'k', 32);
    for (int j = 0; j < 4; j++)
        key[28 + j] = (uint8_t)(i >> (24 - 8 * j));
    return span_of(key, 32);
}

static void put(struct kv *kv, uint32_t i, size_t value_size)
{
    uint8_t key[32];
    struct kv_put p = { .key = numbered(key, i), .value = span_of(bytes, value_size) };
    struct kv_put_result out;
    const struct kv_change *changes;
    size_t n;
    kv_begin(kv, 1700000000000, SPAN("root"));
    CHECK(kv_put(kv, &p, &out) == ERR_OK);
    kv_end(kv, &changes, &n);
}

static void compact(struct kv *kv, int64_t revision)
{
    CHECK(kv_compact(kv, revision) == ERR_OK);
    while (kv_compact_step(kv, 100))
        ;
}

/* Keys are inserted out of order. Each is then overwritten with an empty value, and a compaction
 * frees the first values. */
TEST(kv_keys_take_little_beyond_their_bytes)
{
    enum { KEYS = 20000 };
    struct alloc heap;
    uint8_t key[32];
    bool found = true;
    alloc_heap(&heap);
    struct kv *kv = kv_open(&heap);
    for (uint32_t i = 0; i < KEYS; i++)
        put(kv, i * 7919 % KEYS, 256);
    size_t filled = heap.used / KEYS;
    for (uint32_t i = 0; i < KEYS; i++)
        put(kv, i, 0);
    compact(kv, kv_revision(kv));
    size_t emptied = heap.used / KEYS;
    struct kv_walk w = kv_keys_from(&kv->keys, SPAN_NONE, true);
    for (uint32_t i = 0; i < KEYS; i++, kv_walk_next(&w)) {
        const struct kv_version *v = kv_get(kv, numbered(key, i), 0);
        found = found && v && kv_version(v) == 2 && key_of(v) == kv_walk_key(&w) &&
                kv_keys_rank(&kv->keys, kv_key(v)) == i;
    }
    kv_close(kv);
    EXPECT(found && heap.used == 0);
    EXPECT(filled <= 32 + 256 + 52);
    EXPECT(emptied <= 32 + 88);
}

TEST(kv_key_with_many_versions_moves_when_few_are_left)
{
    struct alloc heap;
    uint8_t name[32];
    alloc_heap(&heap);
    struct kv *kv = kv_open(&heap);
    for (int i = 0; i < 100; i++)
        put(kv, 1, 10);
    compact(kv, 10);
    bool waited = key_has_slack(kv_index_get(&kv->index, numbered(name, 1)));
    compact(kv, 90);
    const struct kv_key *key = kv_index_get(&kv->index, numbered(name, 1));
    bool moved = !key->embeds && key_count(key) == 12;
    for (int64_t revision = 90; revision <= 101; revision++)
        moved = moved && key_of(kv_get(kv, numbered(name, 1), revision)) == key;
    kv_close(kv);
    EXPECT(waited && moved && heap.used == 0);
}

/* The queue never dereferences its pointers, so the test can use fake addresses. */
TEST(kv_queue_packs_addresses_near_and_far)
{
    static const uintptr_t spans[] = { 1, UINT16_MAX, UINT16_MAX + 1, UINT32_MAX,
                                       (uintptr_t)UINT32_MAX + 1 };
    enum { ALL = 25 * QUEUE_CHUNK + 1, TAKEN = 20 * QUEUE_CHUNK + 3 };
    static struct kv_version *pushed[ALL];
    struct alloc heap;
    struct kv_queue q;
    bool same = true;
    alloc_heap(&heap);
    kv_queue_open(&q, &heap);
    for (size_t i = 0; i < ALL; i++) {
        pushed[i] = (struct kv_version *)(4096 + 8 * (i % 3 ? 0 : spans[i / QUEUE_CHUNK % 5]));
        kv_queue_push(&q, pushed[i]);
    }
    EXPECT(q.chunks[21].width == 2 && q.chunks[22].width == 4 && q.chunks[23].width == 4 &&
           q.chunks[24].width == 8);
    for (size_t i = 0; i < TAKEN; i++) {
        same = same && kv_queue_at(&q, 0) == pushed[i];
        kv_queue_pop(&q);
    }
    for (size_t i = TAKEN; i < ALL; i++)
        same = same && kv_queue_at(&q, i - TAKEN) == pushed[i];
    kv_queue_close(&q);
    EXPECT(same && heap.used == 0);
}
