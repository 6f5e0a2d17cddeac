/* revoke: revokes tokens before their expiry, on all members, either at once or at a scheduled
 * time.
 *
 * A logout writes the key "confman/revoked/<SHA-256 of the token, in hexadecimal>", so all members
 * know of it, even after a restart. The value is the token's natural expiry in Unix milliseconds.
 * For a scheduled revocation, a space and the time of revocation follow. The hash leaves out the
 * text after the token's last dot, because a signature has several valid encodings whereas the
 * signed content has only one. The leader deletes the keys once the tokens have expired anyway.
 * Only root may write under this prefix (core/machine/permit.c).
 *
 * The records "confman/revoked/oidc:NAME" of oidc_roles.c expire in the same way. */
#pragma once
#include <stdbool.h>
#include "base/err.h"
#include "base/span.h"
#include "core/kv/kv.h"
#include "node/identity/token.h"

struct call;
struct node;

/* Measures the age of records without the wall clock. Element i has a period of 2^i seconds. */
enum { REVISION_AGES = 26 };
struct revision_age {
    int64_t since_ms, revision; /* the start of the current period, and the store's revision then */
    int64_t aged_revision;      /* this revision is at least one period old */
};

void revoke_compute_token_hash(struct span token, uint8_t hash[TOKEN_HASH]);
/* Returns the revocation time of the token with this hash, in Unix milliseconds, or 0 if none is
 * scheduled. */
int64_t token_revocation_time_ms(struct node *n, const uint8_t hash[TOKEN_HASH]);
/* Like token_revocation_time_ms, but takes the token itself. */
int64_t token_revoked_from_ms(struct node *n, struct span token);
/* Revokes the call's verified token now. expires_ms is when the token would have expired by itself
 * (Unix milliseconds). The call either gets a reply or is ended with an error, unless this returns
 * ERR_REVOKED_FULL. */
enum err revoke_token_now(struct call *call, struct span token, int64_t expires_ms) MUST_CHECK;
/* Postpones a scheduled revocation, unless the token has been revoked meanwhile. */
void token_postpone_revocation(struct node *n, struct span token, int64_t from_ms,
                               int64_t expires_ms);

/* ---- sessions that the OIDC issuer can revoke ---- */

/* Selects OIDC sessions by a prefix or a substring of their name. Each session is stored under the
 * key "confman/revoked/session:", followed by its name and its token's hash. The name is derived
 * from the OIDC subject and the issuer's session ID (oidc_logout.c). */
struct revoke_session_filter {
    /* `part` is the substring to look for; if it is empty, any name matches. */
    struct span prefix, part;
};
/* Proposes the revocation of up to max matching sessions; the call gets a reply unless *e is an
 * error. Returns false if no matching session is left. */
bool revoke_matching_sessions(struct call *call, const struct revoke_session_filter *f, size_t max,
                              enum err *e);

/* With regions, proposes a record of the logout, for the sessions that have not arrived here yet.
 * Returns true if the call gets a reply. */
bool revoke_sessions_of_other_regions(struct call *call, const struct revoke_session_filter *f);

void revocations_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count);
/* True if v is a revocation record that is in effect now. */
bool revocation_is_in_effect(const struct node *n, const struct kv_version *v);
/* Deletes expired records, and ends the sessions that a back-channel logout has missed. */
void revocations_tick(struct node *n);
size_t revocations_count(const struct node *n);
/* Revokes the token without making a call wait for that. */
void revoke_token_in_background(struct node *n, struct span token, int64_t expires_ms);
