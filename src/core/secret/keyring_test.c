/* Tests which keys are kept when one value of a key ring loses to another. */
#include "core/secret/keyring.h"
#include "base/test.h"

#define NAMESPACE SPAN("confman/seal/team")
#define TRANSIT SPAN("confman/transit/orders")

/* Encodes a key ring with one encryption key for each letter. The keys are numbered from 1, in the
 * order of the letters. */
static struct span ring_of(const char *letters, const char *settings, struct arena *arena)
{
    struct secret_keys keys = { .items = ARENA_ARRAY(arena, struct secret_key, strlen(letters)),
                                .settings = span_text(settings) };
    struct buf b;
    for (; letters[keys.n]; keys.n++) {
        uint8_t *box =
            memset(arena_alloc(arena, SECRET_WRAPPED_BYTES), letters[keys.n], SECRET_WRAPPED_BYTES);
        keys.items[keys.n] = (struct secret_key){ .number = (int64_t)keys.n + 1,
                                                  .box = span_of(box, SECRET_WRAPPED_BYTES) };
    }
    buf_open(&b, arena->alloc);
    secret_keys_write(&keys, &b);
    return arena_take(arena, &b);
}

static bool keeps(struct keyring_loss loss, const char *letters, struct arena *arena)
{
    struct secret_keys keys;
    bool same =
        secret_keys_read(loss.keep.value, arena, &keys) == ERR_OK && keys.n == strlen(letters);
    for (size_t i = 0; same && i < keys.n; i++)
        same = keys.items[i].box.data[0] == letters[i];
    return same;
}

TEST(keyring_keeps_what_only_the_loser_has)
{
    struct alloc heap;
    struct arena a;
    alloc_heap(&heap);
    arena_open(&a, &heap);
    struct span lost = ring_of("abc", "", &a), won = ring_of("ax", "", &a);
    struct keyring_loss loss = keyring_find_keys_lost_in_conflict(NAMESPACE, lost, won, false, &a);
    struct keyring_loss other = keyring_find_keys_lost_in_conflict(NAMESPACE, won, lost, false, &a);
    EXPECT(loss.only_keys && keeps(loss, "bc", &a) && keeps(other, "x", &a));
    EXPECT(span_starts(loss.keep.name, keyring_archive_prefix(KEYRING_NEW, NAMESPACE, &a)));
    EXPECT(
        !span_starts(loss.keep.name, keyring_archive_prefix(KEYRING_NEW, SPAN(SECRET_SEAL), &a)));
    EXPECT(!span_equal(loss.keep.name, other.keep.name));
    loss = keyring_find_keys_lost_in_conflict(NAMESPACE, ring_of("a", "", &a), won, false, &a);
    EXPECT(loss.only_keys && !loss.keep.name.len);
    arena_close(&a);
}

TEST(keyring_reports_lost_settings_and_respects_a_destroyed_transit_key)
{
    struct alloc heap;
    struct arena a;
    alloc_heap(&heap);
    arena_open(&a, &heap);
    struct span lost = ring_of("ab", "{}", &a);
    struct keyring_loss loss =
        keyring_find_keys_lost_in_conflict(TRANSIT, lost, ring_of("a", "[]", &a), false, &a);
    EXPECT(!loss.only_keys && keeps(loss, "b", &a));
    loss = keyring_find_keys_lost_in_conflict(TRANSIT, lost, SPAN_NONE, false, &a);
    EXPECT(!loss.only_keys && keeps(loss, "ab", &a));
    EXPECT(!keyring_find_keys_lost_in_conflict(TRANSIT, lost, SPAN_NONE, true, &a).keep.name.len);
    EXPECT(
        keeps(keyring_find_keys_lost_in_conflict(NAMESPACE, lost, SPAN_NONE, true, &a), "ab", &a));
    EXPECT(!keyring_find_keys_lost_in_conflict(SPAN(SECRET_SEAL_CONFIG), lost, SPAN_NONE, false, &a)
                .keep.name.len);
    EXPECT(
        !keyring_find_keys_lost_in_conflict(NAMESPACE, SPAN("damaged"), lost, false, &a).only_keys);
    arena_close(&a);
}

TEST(keyring_versions_of_late_eras_are_distinct_and_fit_32_bits)
{
    EXPECT(keyring_next_version(7, 0) == 8 && keyring_next_version(7, 225) == 22500001);
    for (int64_t era = 9999; era < INT64_C(36000) * 32; era++) {
        int64_t first = keyring_next_version(7, era), next = keyring_next_version(7, era + 1);
        EXPECT(first + 1000 <= next && next <= INT32_MAX);
        EXPECT(keyring_next_version(first, era) == first + 1);
    }
    int64_t full = keyring_next_version(7, 30001) - 1, wide = keyring_next_version(full, 30000);
    EXPECT(wide > INT32_MAX && keyring_next_version(wide, 30000) == wide + 1);
    EXPECT(keyring_next_version(wide, 30001) == wide + SECRET_ERA_VERSIONS);
}
