/* account: service accounts: programs that prove who they are by a key of ours,
 * "cmk_NAME_ID_SECRET".
 *
 * An account is one key of the store, "confman/account/NAME", its value JSON: which keys it has, of
 * each the SHA-256 of its secret, never the secret, which is 32 random bytes. It stands for the
 * user "service:NAME" of core/auth, whose roles say what it may. Pure. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

#define ACCOUNT_ROOT "confman/account/"
#define ACCOUNT_USER_PREFIX "service:"
#define ACCOUNT_TOKEN_PREFIX "cmk_"

enum {
    ACCOUNT_NAME_MAX = 60, /* bytes: letters, digits, hyphens */
    ACCOUNT_KEYS_MAX = 10, /* of one account; the oldest have to be taken before there are more */
    ACCOUNT_ID = 8,        /* hexadecimal digits that tell an account's keys apart */
    ACCOUNT_SECRET = 43,   /* 32 bytes in base64url */
    ACCOUNT_HASH = 32,
    ACCOUNT_TOKEN_MAX = 4 + ACCOUNT_NAME_MAX + 1 + ACCOUNT_ID + 1 + ACCOUNT_SECRET,
};

struct account_key {
    uint8_t id[ACCOUNT_ID];
    uint8_t hash[ACCOUNT_HASH];
    int64_t created_ms, expires_ms; /* since 1970; expires 0: never */
    /* Vault tokens from release 0.1 or 0.2 record no key, and pass from key to key at a rotation.
     * This key has taken over those that were created from this time on; 0: none. */
    int64_t inherits_ms;
};

struct account {
    bool disabled;                             /* no key of it counts */
    struct account_key keys[ACCOUNT_KEYS_MAX]; /* oldest first */
    size_t n;
};

bool account_name_good(struct span name);
/* ERR_CORRUPT: account_write did not write it. jansson's thread only. */
enum err account_read(struct span value, struct arena *arena, struct account *out) MUST_CHECK;
void account_write(const struct account *a, struct buf *out);
/* True if the stored account is disabled. jansson's thread only. */
bool account_is_disabled(struct span value, struct arena *arena);
struct span account_place(struct span name, struct arena *arena); /* its key of the store */
struct span account_user(struct span name, struct arena *arena);

/* A Vault token that records no key depends on this one if it was created at or after this time. */
int64_t account_key_since_ms(const struct account_key *k);
/* The parts of a token; false: it is none. */
bool account_token_split(struct span token, struct span *name, struct span *id,
                         struct span *secret);
/* Whose secret has this hash, as far as it counts at that time; NULL: none. */
const struct account_key *account_find(const struct account *a, struct span id,
                                       const uint8_t hash[ACCOUNT_HASH], int64_t now_ms);

/* ---- other users (disabled.c) ---- */

struct kv;
struct kv_version;

/* The record "confman/disabled/USER", which is "disabled MS" or "enabled MS". It outlives the user,
 * so that a token of single sign-on cannot create a disabled user again. */
struct disabled_user {
    const struct kv_version *record; /* NULL if the user was never disabled */
    bool disabled;
    int64_t disabled_ms; /* when the user was last disabled */
};
struct disabled_user disabled_user_load(const struct kv *kv, struct span user);
void disabled_user_write(struct disabled_user d, struct buf *out);
