/* keyring: archives encryption keys, so that a conflict between regions cannot lose them.
 *
 * A key ring is a list of encryption keys in one store value. After a forced move of the home
 * region, two regions may both write a ring, and the last writer wins. The losing ring's keys may
 * still be needed to decrypt data, so they are copied to an archive entry below "confman/keyring/".
 * Keys that a rotation removes are archived too.
 *
 * An entry's name includes the ring's name and a hash of the entry's contents. The contents have
 * random nonces, so entries with different keys never share a name. The writes may therefore arrive
 * in any order: the ring and its archive together always end up with the same keys.
 *
 * After a conflict, several keys can have the same version number. A reader tries each of them, and
 * the authentication tag shows which is the right one. This module does no I/O. */
#pragma once
#include "core/secret/secret.h"

/* Prefix of the key archive, which is replicated to all regions. */
#define KEYRING_KEPT "confman/keyring/"
/* Encryption keys that are archived in this region only. The leader moves them to KEYRING_KEPT,
 * which is replicated. */
#define KEYRING_NEW "confman/keyring-new/"
/* prefix of the archived seal configurations; each is named by the id of its seal key */
#define KEYRING_SEALS KEYRING_KEPT "config/"
#define KEYRING_DELETED KEYRING_KEPT "deleted/" /* fingerprints of deleted transit keys */

/* True if the store key holds a key ring. */
bool store_key_holds_keyring(struct span key);
/* Like store_key_holds_keyring, but true only for a key of the transit engine. */
bool store_key_holds_vault_transit_key(struct span key);
/* Returns the key prefix for the saved encryption keys of the key ring stored at `ring_key`. `root`
 * is KEYRING_KEPT or KEYRING_NEW. */
struct span keyring_archive_prefix(const char *root, struct span ring_key, struct arena *arena);
/* True if the store key is an entry below KEYRING_KEPT with archived versions of a transit key. */
bool store_key_holds_archived_transit_key(struct span key);
/* Given the store key of an archive entry with versions of a transit key, returns the store key of
 * the transit key itself. */
struct span keyring_transit_key_of_archive(struct span key, struct arena *arena);

struct keyring_entry {
    /* The store key and value; both empty if there is nothing to archive. */
    struct span name, value;
};
/* Encodes encryption keys for archiving. `ring_key` is the store key of their key ring, and `root`
 * is the prefix under which the returned entry is to be stored. */
struct keyring_entry keyring_encode_archive_entry(const char *root, struct span ring_key,
                                                  const struct secret_keys *keys,
                                                  struct arena *arena);

/* Returns the next version number of a transit key whose newest version is `last`. `failover_epoch`
 * selects the range of numbers reserved for the current home region (core/region/table/era.h). */
int64_t keyring_next_version(int64_t last, int64_t failover_epoch);
/* Returns a fingerprint of one version of a transit key. It stays the same if the version is
 * re-encrypted with another root key. */
uint64_t keyring_key_fingerprint(const struct secret_key *k);
/* True if `marker`, the stored record of a transit key's deletion (KEYRING_DELETED), lists the key
 * version with this fingerprint. */
bool keyring_marker_has_fingerprint(struct span marker, uint64_t fingerprint);
/* True if `marker` lists the fingerprint of at least one of `keys`. */
bool keyring_marker_has_any_version(struct span marker, const struct secret_keys *keys);
/* True if the transit key `before` has a version that `after`, which may be empty, lacks. */
bool keyring_has_dropped_key_versions(struct span before, struct span after, struct arena *arena);

/* What is lost when a conflict replaces one version of a key ring with another. */
struct keyring_loss {
    /* The entry to add to the key archive, under the prefix KEYRING_NEW. It holds the encryption
     * keys that only the losing key ring has. */
    struct keyring_entry keep;
    /* True if the two rings differ only in their encryption keys, and not in their settings.
     * Archiving the keys then loses nothing, so no conflict is reported. */
    bool only_keys;
};
/* Finds the encryption keys that are in the key ring `lost`, but not in the ring `won` that
 * replaces it after a conflict. `ring_key` is the ring's path in the store. `won` is empty if no
 * ring remains.
 *
 * Set `deleted` if the winning write is a deletion. For a transit key the result is then empty,
 * because the key was destroyed on purpose. */
struct keyring_loss keyring_find_keys_lost_in_conflict(struct span ring_key, struct span lost,
                                                       struct span won, bool deleted,
                                                       struct arena *arena);
