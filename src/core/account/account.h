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
#include "core/auth/auth.h"

#define ACCOUNT_ROOT "confman/account/"
#define ACCOUNT_USER_PREFIX "service:"
#define ACCOUNT_TOKEN_PREFIX "cmk_"

enum {
    ACCOUNT_NAME_MAX = 60, /* bytes: letters, digits, hyphens */
    ACCOUNT_KEYS_MAX = 10, /* of one account; the oldest have to be taken before there are more */
    ACCOUNT_ID = 8,        /* hexadecimal digits that tell an account's keys apart */
    ACCOUNT_SECRET = 43,   /* 32 bytes in base64url */
    ACCOUNT_HASH = 32,
    ACCOUNT_NEVER_EXPIRES = -1,
    ACCOUNT_TOKEN_MAX = 4 + ACCOUNT_NAME_MAX + 1 + ACCOUNT_ID + 1 + ACCOUNT_SECRET,
};

struct account_key {
    uint8_t id[ACCOUNT_ID];
    uint8_t hash[ACCOUNT_HASH];
    int64_t created_ms, expires_ms; /* since 1970; expires 0: never */
    int64_t lifetime_ms; /* the original one, if a grace period has shortened it; otherwise 0 */
    /* The users who can have seen it: the one who created it, and the holders of that user's own
     * keys. `items` is NULL for a key of release 0.4 (account_recover_holders). */
    struct auth_names holders;
    /* If these are set, the issuer's tokens for the subject act as the key (issuer.h). */
    struct span issuer, subject;
    bool cors; /* This key of release 0.4 may evaluate flags from the pages of --cors. */
};

struct account {
    bool disabled;                             /* no key of it counts */
    struct account_key keys[ACCOUNT_KEYS_MAX]; /* oldest first */
    size_t n;
    /* The lifetime of the last key, if all keys have been revoked. Otherwise 0. */
    int64_t revoked_lifetime_ms;
    /* Only if its keys are public (public.h): their environment, and the pages allowed. */
    struct span public_environment;
    struct auth_names origins;
};

static inline bool account_is_public(const struct account *a)
{
    return a->public_environment.len > 0;
}

/* Returns the key to which a subject is bound, or NULL. */
const struct account_key *account_bound_key(const struct account *a);
bool account_name_good(struct span name);
/* ERR_CORRUPT: account_write did not write it. jansson's thread only. */
enum err account_read(struct span value, struct arena *arena, struct account *out) MUST_CHECK;
void account_write(const struct account *a, struct buf *out);
/* True if the stored account is disabled. jansson's thread only. */
bool account_is_disabled(struct span value, struct arena *arena);
struct span account_place(struct span name, struct arena *arena); /* its key of the store */
struct span account_user(struct span name, struct arena *arena);

/* Returns the lifetime that a rotation passes on: that of the newest key, or
 * ACCOUNT_NEVER_EXPIRES. */
int64_t account_key_lifetime_ms(const struct account *a);
/* Makes the key expire at `until_ms` at the latest. */
void account_limit_key(struct account_key *k, int64_t until_ms);
/* The parts of a token; false: it is none. */
bool account_token_split(struct span token, struct span *name, struct span *id,
                         struct span *secret);
/* The same for a token with another prefix. */
bool account_token_split_after(struct span front, struct span token, struct span *name,
                               struct span *id, struct span *secret);
/* Whose secret has this hash, as far as it counts at that time; NULL: none. */
const struct account_key *account_find(const struct account *a, struct span id,
                                       const uint8_t hash[ACCOUNT_HASH], int64_t now_ms);

struct journal;
struct kv;
struct kv_version;

/* ---- who has seen a key (holders.c) ---- */

/* Fills in the holders of the keys that record none. `a` was read from `record`. */
void account_recover_holders(const struct kv *kv, const struct journal *journal,
                             const struct kv_version *record, struct arena *arena,
                             struct account *a);
/* Adds to `out` the holders of the keys with which `user` could authenticate at this revision and
 * time, if it is a service account. For revision 0, or a compacted one, it takes today's keys. */
void account_add_holders(const struct kv *kv, const struct journal *journal, struct span user,
                         int64_t revision, int64_t at_ms, struct arena *arena,
                         struct auth_names *out);
/* Adds a copy of the name to the list, unless it is empty or listed already. */
void account_add_holder(struct auth_names *list, struct span name, struct arena *arena);

/* ---- other users (disabled.c) ---- */

/* The record "confman/disabled/USER", which is "disabled MS" or "enabled MS". It outlives the user,
 * so that a token of single sign-on cannot create a disabled user again. Each write of it ends the
 * user's earlier credentials and approvals, so a deletion can write it too. */
struct disabled_user {
    const struct kv_version *record; /* NULL if the user was never disabled */
    bool disabled;
    int64_t disabled_ms; /* when the user was last disabled */
};
struct disabled_user disabled_user_load(const struct kv *kv, struct span user);
void disabled_user_write(struct disabled_user d, struct buf *out);
