/* revoke: tokens that end before their time, on every member: at once, or at a time that is set.
 *
 * A token that is logged out leaves the key "confman/revoked/<SHA-256 of it, in hexadecimal>", its
 * value when it would have ended by itself (ms since 1970), and behind a blank from when on it does
 * not count, if that was later: so all members know, also after a restart. (One that knows no such
 * times, of level 4, takes it for ended.) What is hashed is the
 * token without what stands behind its last dot: a signature can be written in more than one way,
 * and what it is of cannot. The leader takes the keys away when the tokens have ended anyway.
 * Only root writes there (core/machine/permit.c).
 *
 * In the same way "confman/revoked/oidc:NAME" says until when a token counts by which that user had
 * roles (node/identity/oidc.c). */
#pragma once
#include <stdbool.h>
#include "base/err.h"
#include "base/span.h"
#include "core/kv/kv.h"
#include "node/identity/token.h"

struct call;
struct node;

bool revoke_has(struct node *n, struct span token);
void revoke_hash(struct span token, uint8_t hash[TOKEN_HASH]);
/* From when on the token with this hash is revoked (since 1970); 0: that is not planned. */
int64_t revoke_time_ms(struct node *n, const uint8_t hash[TOKEN_HASH]);
/* A token of the call, which has been proven, ends; it would have at expires_ms (since 1970). The
 * call hears of it, or was ended. ERR_REVOKED_FULL: neither. */
enum err revoke_begin(struct call *call, struct span token, int64_t expires_ms) MUST_CHECK;
/* What was said so is made later, unless the token has been ended meanwhile. */
void revoke_extend(struct node *n, struct span token, int64_t from_ms, int64_t expires_ms);

/* ---- sessions that the issuer may end ---- */

/* "confman/revoked/session:NAME" with the hash of its token behind it: the caller's session
 * (struct caller), which revoke_later writes. NAME is of the subject and of his session at the
 * issuer (oidc_logout.c). Others know them by the beginning, or by a part, of NAME. */
struct revoke_find {
    struct span prefix, part; /* part empty: any */
};
/* Some of them end, max at most, and the call hears of it, or *e says why not. False: none is
 * left. */
bool revoke_found(struct call *call, const struct revoke_find *f, size_t max, enum err *e);

/* Until when the user's claims are vouched for; 0: they are not. */
int64_t revoke_vouched(struct node *n, struct span user);
void revoke_vouch(struct node *n, struct span user, int64_t until_ms);

void revoke_changed(struct node *n, const struct kv_change *changes, size_t count);
/* Whether what was written there ends a token now. */
bool revoke_ends(const struct node *n, const struct kv_version *v);
void revoke_sweep(struct node *n);
size_t revoke_count(const struct node *n);
