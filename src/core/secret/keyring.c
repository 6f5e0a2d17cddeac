/* Builds the store entries that preserve encryption keys, and finds the keys that exist only in the
 * losing version of a key ring. */
#include "core/secret/keyring.h"
#include <inttypes.h>
#include "base/check.h"
#include "base/format.h"
#include "base/siphash.h"

#define RESERVED SPAN("confman/")

/* True if the store key holds a Vault transit key. The credentials of Vault's auth methods do not
 * count: they are stored like transit keys, but encrypt nothing. */
bool store_key_holds_vault_transit_key(struct span key)
{
    return span_starts(key, SPAN(SECRET_TRANSIT)) &&
           !span_starts(key, SPAN(SECRET_TRANSIT "~auth:"));
}

bool store_key_holds_keyring(struct span key)
{
    return span_is(key, SECRET_SEAL) || span_starts(key, SPAN(SECRET_SEAL "/")) ||
           span_starts(key, SPAN(SECRET_MESH)) || store_key_holds_vault_transit_key(key);
}

/* Returns the store prefix of a key ring's archived encryption keys. It ends with "//", which no
 * key ring's name contains, so the prefix of ring "a" cannot match the entries of ring "a/b". */
struct span keyring_archive_prefix(const char *root, struct span ring_key, struct arena *arena)
{
    CHECK(span_starts(ring_key, RESERVED));
    return ARENA_JOIN(arena, span_text(root), span_from(ring_key, RESERVED.len), SPAN("//"));
}

/* An archive entry's name ends with two slashes and two 64-bit hashes in hex. */
enum { ENTRY_SUFFIX_BYTES = 2 + 32 };

bool store_key_holds_archived_transit_key(struct span key)
{
    if (!span_starts(key, SPAN(KEYRING_KEPT)))
        return false;
    struct span rest = span_from(key, strlen(KEYRING_KEPT));
    struct span transit = span_from(SPAN(SECRET_TRANSIT), RESERVED.len);
    return span_starts(rest, transit) && rest.len > transit.len + ENTRY_SUFFIX_BYTES &&
           span_starts(span_from(rest, rest.len - ENTRY_SUFFIX_BYTES), SPAN("//"));
}

struct span keyring_transit_key_of_archive(struct span key, struct arena *arena)
{
    CHECK(store_key_holds_archived_transit_key(key));
    struct span rest = span_from(key, strlen(KEYRING_KEPT));
    return ARENA_JOIN(arena, RESERVED, span_of(rest.data, rest.len - ENTRY_SUFFIX_BYTES));
}

struct keyring_entry keyring_encode_archive_entry(const char *root, struct span ring_key,
                                                  const struct secret_keys *keys,
                                                  struct arena *arena)
{
    struct buf b;
    if (!keys->n)
        return (struct keyring_entry){ 0 };
    buf_open(&b, arena->alloc);
    secret_keys_write(keys, &b);
    struct span value = arena_take(arena, &b);
    struct span id = arena_format_span(arena, "%016" PRIx64 "%016" PRIx64,
                                       siphash((struct siphash_key){ 0, 0 }, value, SPAN_NONE),
                                       siphash((struct siphash_key){ 1, 0 }, value, SPAN_NONE));
    return (struct keyring_entry){
        ARENA_JOIN(arena, keyring_archive_prefix(root, ring_key, arena), id), value
    };
}

uint64_t keyring_key_fingerprint(const struct secret_key *k)
{
    struct siphash_key key = { (uint64_t)k->number, (uint64_t)k->created_ms };
    return siphash(key, k->material, SPAN_NONE);
}

bool keyring_marker_has_fingerprint(struct span marker, uint64_t fingerprint)
{
    uint64_t listed;
    while (span_u64(&marker, &listed))
        if (listed == fingerprint)
            return true;
    return false;
}

bool keyring_marker_has_any_version(struct span marker, const struct secret_keys *keys)
{
    for (size_t i = 0; i < keys->n; i++)
        if (keyring_marker_has_fingerprint(marker, keyring_key_fingerprint(&keys->items[i])))
            return true;
    return false;
}

bool keyring_has_dropped_key_versions(struct span before, struct span after, struct arena *arena)
{
    struct secret_keys was, is;
    size_t found = 0;
    if (secret_keys_read(before, arena, &was) != ERR_OK)
        return false;
    if (secret_keys_read(after, arena, &is) != ERR_OK)
        return true;
    /* Both key lists are sorted by version number. */
    for (size_t i = 0; i < is.n && found < was.n; i++)
        found +=
            keyring_key_fingerprint(&is.items[i]) == keyring_key_fingerprint(&was.items[found]);
    return found < was.n;
}

/* True if a and b are the same encryption key. It may return false for a key that was re-encrypted
 * with another root key. That key is then saved twice, which is harmless. */
static bool is_same_key(const struct secret_key *a, const struct secret_key *b)
{
    return a->number == b->number && (span_equal(a->box, b->box) ||
                                      (a->material.len && span_equal(a->material, b->material)));
}

static bool has_same_settings(struct span at, const struct secret_keys *a,
                              const struct secret_keys *b)
{
    if (span_is(at, SECRET_SEAL))
        return !memcmp(a->items[a->n - 1].by, b->items[b->n - 1].by, SECRET_ID_BYTES);
    return a->deletable == b->deletable && span_equal(a->settings, b->settings);
}

struct keyring_loss keyring_find_keys_lost_in_conflict(struct span ring_key, struct span lost,
                                                       struct span won, bool deleted,
                                                       struct arena *arena)
{
    struct keyring_loss out = { 0 };
    struct secret_keys loser, winner;
    size_t n = 0, next = 0;
    if (!store_key_holds_keyring(ring_key) ||
        (deleted && span_starts(ring_key, SPAN(SECRET_TRANSIT))) ||
        secret_keys_read(lost, arena, &loser) != ERR_OK)
        return out;
    if (secret_keys_read(won, arena, &winner) != ERR_OK)
        winner.n = 0;
    out.only_keys = winner.n && has_same_settings(ring_key, &loser, &winner);
    for (size_t i = 0; i < loser.n; i++) { /* both key lists are sorted by version number */
        while (next < winner.n && winner.items[next].number < loser.items[i].number)
            next++;
        if (next == winner.n || !is_same_key(&loser.items[i], &winner.items[next]))
            loser.items[n++] = loser.items[i];
    }
    loser.n = n;
    out.keep = keyring_encode_archive_entry(KEYRING_NEW, ring_key, &loser, arena);
    return out;
}

/* Returns the next version number of a transit key. After a forced move, the new home region uses
 * its own range of numbers, so that two regions never use the same number. `failover_epoch` is the
 * index of that range (core/region/table/era.h).
 *
 * Numbers should stay below 2^31, because some Vault clients store them in 32 bits. So the ranges
 * shrink:
 * - The first WIDE_ERAS ranges have SECRET_ERA_VERSIONS numbers each.
 * - Later ranges have only NARROW_VERSIONS numbers each.
 * - A key that uses up a small range continues in a large one above 2^31. */
int64_t keyring_next_version(int64_t last, int64_t failover_epoch)
{
    enum { WIDE_ERAS = 10000, NARROW_VERSIONS = 1000 };
    int64_t base = failover_epoch * SECRET_ERA_VERSIONS;
    if (failover_epoch >= WIDE_ERAS) {
        int64_t narrow = (int64_t)WIDE_ERAS * SECRET_ERA_VERSIONS +
                         (failover_epoch - WIDE_ERAS) * NARROW_VERSIONS;
        int64_t end = narrow + NARROW_VERSIONS;
        base = last < end && end <= INT32_MAX ? narrow : base + INT32_MAX;
    }
    return (last > base ? last : base) + 1;
}
