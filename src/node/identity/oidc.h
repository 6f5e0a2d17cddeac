/* oidc: OpenID Connect authentication: bearer tokens on every API, and single sign-on for the web
 * UI (authorization code flow with PKCE, RFC 7636).
 *
 * The issuer's discovery document and keys are fetched on worker threads (io/fetch), so a slow
 * issuer delays only the calls that need it. They are cached, and refetched when they are old or
 * when a token names an unknown key, but at most once per --oidc-fetch-gap.
 *
 * A caller authenticated as NAME is the core/auth user "oidc:NAME", which is created on first use.
 * Before each request with a newly seen token, the user gains the roles that the token's claims map
 * to and loses the other roles that claims could grant. Manually granted roles are kept.
 * oidc_roles.c decides between tokens that disagree.
 *
 * Additional issuers (oidc-issuers-file) support bearer tokens only; their users are named
 * "oidc-ISSUER:NAME". */
#pragma once
#include <stdbool.h>
#include "base/err.h"
#include "base/span.h"
#include "core/account/issuer.h"

struct call;
struct node;
struct oidc;
struct oidc_code;
struct params;

#define OIDC_USER_PREFIX "oidc:"

enum {
    OIDC_ISSUERS_MAX = 16,
    /* In identity.issuers, the places after those are for the issuers that are registered in the
     * cluster, and then for those that are being tried. */
    OIDC_REGISTERED = OIDC_ISSUERS_MAX,
    OIDC_TRIALS = OIDC_REGISTERED + ISSUERS_MAX,
    OIDC_PLACES = OIDC_TRIALS + 8,
    OIDC_BYTES_MAX = 256 << 10, /* size of one document from the issuer */
    OIDC_FETCH_MS = 5000,       /* timeout of one request to the issuer */
    /* An issuer's signing keys are fetched again when they reach this age. */
    OIDC_KEYS_AGE_MS = 3600 * 1000,
    /* An issuer's signing keys authenticate no new request from this age on. */
    OIDC_KEYS_LAST_MS = 24 * 3600 * 1000,
    OIDC_WAIT_MAX = 500,   /* calls waiting for keys; more are rejected */
    OIDC_CODES_MAX = 200,  /* concurrent code exchanges */
    OIDC_CODE_THREADS = 4, /* threads for code exchanges */
    /* Most OIDC sessions that one member renews, at most half of them for one user. Further
     * sessions simply expire. */
    OIDC_SESSIONS_MAX = 20000,
};

/* Sets up the issuers; n->state.identity->oidc is NULL if oidc-issuer is not set. On failure,
 * returns false and writes the reason to why (KEY_WHY_MAX bytes). */
bool oidc_open(struct node *n, char *why);
void oidc_close(struct node *n); /* call after all calls have ended */
void oidc_tick(struct node *n);
bool oidc_check_settings(struct node *n, const struct params *p, char *why);
void oidc_on_settings_changed(struct node *n, const struct params *before);
/* True if a token of oidc-issuer may get another verdict, user or roles under `b`. */
bool oidc_token_settings_differ(const struct params *a, const struct params *b);
/* True if the key with this fingerprint is one of oidc-issuer, or no issuer has it any more. */
bool oidc_key_is_primary_or_withdrawn(const struct node *n, uint64_t fingerprint);

/* True if the server's parameters name an issuer. */
bool oidc_has_configured_issuers(const struct node *n);
/* True if there is an issuer and the token looks like a JWT. */
bool oidc_token_looks_like_jwt(const struct node *n, struct span token);
/* True if a known key of an issuer has signed the token. Its claims are not checked. */
bool oidc_has_valid_signature(struct call *call, struct span token);
/* True if this member has seen an issuer remove the key with this fingerprint from its key set. */
bool oidc_signing_key_was_removed_by_issuer(const struct node *n, uint64_t fingerprint);
/* Authenticates the call with an OIDC token: fills in call->caller or returns an error. If
 * may_wait is set, the call may instead be suspended (caller.waits) until the issuer's keys are
 * fetched or the user's roles are updated. */
enum err oidc_authenticate(struct call *call, struct span token, bool may_wait) MUST_CHECK;
bool oidc_is_fetching_keys(
    const struct call *call); /* true while the issuer's keys are being fetched */
void oidc_stop_waiting_for_keys(struct call *call);

/* Call this when a call ends while its request to the issuer is in flight; the response is then
 * discarded. */
void oidc_abandon_code_exchange(struct oidc_code *c);
