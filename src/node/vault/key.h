/* key: the keys of the transit engine.
 *
 * A transit key is stored as a key ring (seal.c) with settings. Each version has key material,
 * which is applied to the client's data. That material is used in Vault's formats, so keys and
 * ciphertexts can move between Vault and confman. Each version also has a key in the ring, which
 * encrypts the material.
 *
 * Versions created before cluster version 8 have no separate material. Their key in the ring
 * encrypts data directly, and binds the ciphertexts to the transit key's name. */
#pragma once
#include "node/vault/vault_int.h"

#define VAULT_KEY_SETTINGS                                                                         \
    "type:s=aes256-gcm96 derived:b exportable:b allow_plaintext_backup:b deletion_allowed:b "      \
    "auto_rotate_period:d min_decryption_version:i min_encryption_version:i "                      \
    "min_available_version:i"
#define VAULT_KEY_RETIRED "another region has retired all versions of this key: rotate it"

enum { VAULT_HMAC_KEY = 32, VAULT_HMAC_KEY_MAX = 512 };

/* How much of a transit key a response reveals. An export needs the key setting "exportable", and a
 * backup also needs "allow_plaintext_backup". */
enum vault_disclosure { VAULT_DISCLOSE_PUBLIC, VAULT_DISCLOSE_EXPORT, VAULT_DISCLOSE_BACKUP };

/* A loaded transit key. It is valid only during the current run of the request's handler. */
struct vault_key {
    const char *name, *at;
    struct key_ring ring;
    struct secret_keys versions; /* empty if the key does not exist */
    size_t capacity;             /* capacity of versions.items; 0 until a version is added */
    json_t *settings;
    const struct crypto_key_type *type;
    int64_t latest, oldest; /* the newest key version, and the oldest one that may still be used */
};

struct vault_archived_versions {
    struct vault_key *items;
    size_t n;
};

struct vault_key_material {
    struct span key, hmac, public_key;
    /* The key version predates cluster version 8, so its ciphertexts are bound to the key's name
     * and are not in Vault's format. */
    bool bound;
};

bool vault_key_load(struct vault_work *w, const char *store_key, struct vault_key *out);
/* Returns the archived transit keys with the same name as `k`. After a forced failover, two regions
 * can write a key of one name concurrently; the write that loses the conflict is archived. Each
 * archived key has its own settings and versions. */
struct vault_archived_versions vault_key_load_archived_versions(struct vault_work *w,
                                                                const struct vault_key *k);
/* Adds archived versions of the transit key to `k`, in memory only; `k` must not be saved
 * afterwards. Skips versions of another key type, and version numbers that `k` already has.
 *
 * `disclosure` says whether the caller is exporting or backing up the key. If a version's settings
 * forbid that operation, the version is skipped with a warning. */
void vault_key_add_archived(struct vault_work *w, struct vault_key *k,
                            enum vault_disclosure disclosure);
/* Returns the lowest key version that is allowed to encrypt and sign.
 *
 * The result can be higher than k->latest. That happens if two regions both acted as the home, and
 * the other one added a newer version and then retired the older ones. */
int64_t vault_key_min_encryption_version(const struct vault_key *k);
/* Returns ERR_OK if the key has this version, and the root key that encrypts the version is
 * available. */
enum err vault_key_check_version_is_available(struct vault_work *w, const struct vault_key *k,
                                              int64_t version);
/* Decrypts the key material of a version. Returns NULL on success, or an error message. */
const char *vault_key_decrypt_material(struct vault_work *w, const struct vault_key *k,
                                       int64_t version, struct vault_key_material *out);
/* Returns the public key in Vault's format. For a derived key, it uses the request's context. */
const char *vault_key_encode_public_key(struct vault_work *w, const struct vault_key *k,
                                        const struct secret_key *key_version);
/* Adds a version in memory. Call vault_ensure_root_key first, and vault_key_save afterwards. */
bool vault_key_add_version(struct vault_work *w, struct vault_key *k, int64_t version,
                           int64_t created_ms, const struct vault_key_material *m);
bool vault_key_save(struct vault_work *w, struct vault_key *k);
/* Stores the transit key's ID in the settings of `k`. Call this before a trim or restore removes
 * the key's first version, from which the ID is normally computed. The ID must not change, because
 * other regions identify a deleted key by it.
 *
 * `old_versions` are the versions before the removal. Does nothing if the cluster has no region
 * table. */
void vault_key_save_id_in_settings(struct vault_work *w, struct vault_key *k,
                                   const struct secret_keys *old_versions);
/* Validates the settings of a new key and assigns them to k. */
bool vault_key_init_settings(struct vault_work *w, struct vault_key *k, json_t *settings);
/* False for a key that was imported into Vault without allow_rotation, and then restored here. */
bool vault_key_may_rotate(const struct vault_key *k);
/* Generates the next version and saves the key. */
bool vault_key_rotate(struct vault_work *w, struct vault_key *k);
/* Rotates the key if its latest version is too old or has performed too many encryptions. */
bool vault_key_rotate_if_due(struct vault_work *w, struct vault_key *k);
/* Ensures that this member may perform `count` more encryptions with the key version. A version
 * allows 2^32 encryptions, which members reserve in blocks through a counter in the store. If
 * `consume` is set, `count` is deducted from this member's block. */
bool vault_key_reserve_encryption_quota(struct vault_work *w, const struct vault_key *k,
                                        int64_t version, int64_t count, bool consume);
