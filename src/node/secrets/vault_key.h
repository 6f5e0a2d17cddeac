/* vault_key: the keys of the transit engine.
 *
 * A key is a ring (seal.c) with settings. Each version's ring key seals that version's material.
 * Versions from before level 8 have no material: their ring key encrypts, and binds ciphertexts to
 * the key's name. All others use Vault's formats, so keys and ciphertexts can move between both. */
#pragma once
#include "node/secrets/vault_int.h"

#define VAULT_KEY_SETTINGS                                                                         \
    "type:s=aes256-gcm96 derived:b exportable:b allow_plaintext_backup:b deletion_allowed:b "      \
    "auto_rotate_period:d min_decryption_version:i min_encryption_version:i "                      \
    "min_available_version:i"

enum { VAULT_HMAC_KEY = 32, VAULT_HMAC_KEY_MAX = 512 };

/* Valid for one pass. */
struct vault_key {
    const char *name, *at;
    struct ring ring;
    struct secret_keys versions; /* none: the key does not exist */
    size_t room;                 /* for versions, once one was added */
    json_t *settings;
    const struct crypto_type *type;
    int64_t latest, oldest; /* oldest: that may be used */
};

struct vault_material {
    struct span key, hmac, public_key;
    bool bound; /* from before level 8 */
};

bool vault_key_load(struct vault_work *w, const char *at, struct vault_key *out);
/* Returns NULL, or why there is none. */
const char *vault_key_material(struct vault_work *w, const struct vault_key *k, int64_t version,
                               struct vault_material *out);
/* As Vault shows it; of a derived key, for the request's context. */
const char *vault_key_public(struct vault_work *w, const struct vault_key *k,
                             const struct secret_key *v);
/* Adds a version, after vault_root_ready; vault_key_save writes it. */
bool vault_key_add(struct vault_work *w, struct vault_key *k, int64_t version, int64_t created_ms,
                   const struct vault_material *m);
bool vault_key_save(struct vault_work *w, struct vault_key *k);
/* Checks the settings of a new key, and gives them to k. */
bool vault_key_define(struct vault_work *w, struct vault_key *k, json_t *settings);
/* Generates the next version and saves the key. */
bool vault_key_rotate(struct vault_work *w, struct vault_key *k);
/* Rotates first if the latest version is too old or has encrypted too much. */
bool vault_key_refresh(struct vault_work *w, struct vault_key *k);
/* Makes sure that this member may make so many encryptions; takes: and counts them. */
bool vault_key_allow(struct vault_work *w, const struct vault_key *k, int64_t version,
                     int64_t count, bool takes);
