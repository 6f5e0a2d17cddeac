/* oidc_int: internals shared by the OIDC files. */
#pragma once
#include "base/vec.h"
#include "io/fetch/fetch.h"
#include "node/identity/login_int.h"
#include "node/identity/oidc.h"
#include "wire/jwt/jwt.h"
#include "wire/oidc/oidc.h"

struct oidc_checker {
    struct span id;     /* key ID; may be empty */
    struct span issuer; /* the only issuer that this key signs for; empty for any */
    struct key *key;
    uint64_t fingerprint; /* equal on all members, and never 0 */
};

enum oidc_stage { OIDC_IDLE, OIDC_DISCOVERY, OIDC_KEYS };

/* One request to the issuer, run on a worker thread. */
struct oidc_job {
    struct job job;
    struct fetch fetch;
    /* Allocates the buffers, including the response body, which the worker thread fills. */
    struct alloc alloc;
    struct buf body, url, form, head;
    enum err err;
};

/* An issuer's settings, from the parameters or from an entry of oidc-issuers-file. */
struct oidc_settings {
    const char *name; /* empty for the primary issuer (oidc-issuer) */
    const char *issuer, *audience, *client_id, *user_claim, *map, *tenants, *ca_file, *require;
    const char *groups_claim;
};

struct oidc {
    struct node *node;
    struct oidc_settings is;
    struct arena texts; /* holds the strings of the settings, but those of oidc-issuer are params */
    /* Counts the changes of the issuer or the client. What the issuer gave to the previous one must
     * be sent nowhere. */
    uint32_t client_epoch;
    struct oidc_rule rules[OIDC_RULES_MAX];
    size_t n_rules;
    /* The audiences accepted in bearer tokens: --oidc-audience and --oidc-client-id,
     * comma-separated. */
    char audiences[2 * PARAM_TEXT_MAX];
    struct buf secret;  /* client secret; empty if none */
    bool in_head;       /* send the secret in a Basic header, not in the form */
    atomic_bool ending; /* shutting down; no new requests start */
    /* True if the issuer refuses the client secret in logins with a loopback redirect, and in
     * device logins. */
    bool loopback_is_public, device_is_public;

    enum oidc_stage stage;
    struct worker *key_worker; /* fetches the discovery document and the keys */
    struct oidc_job job;
    struct arena found, ids; /* memory for the discovery document, and for key IDs */
    /* The issuer's discovery document; its `issuer` field is empty until it has been fetched. */
    struct oidc_discovery discovery;
    struct span plain_login_url; /* without what oidc_adapt_scopes adds */
    struct span
        scopes; /* oidc-scopes, without those that the issuer refuses; set with `discovery` */
    VEC(struct oidc_checker) keys;
    /* Number of distinct signing keys; the vector `keys` has one entry for each key and
     * algorithm. */
    size_t n_ids;
    int64_t keys_ms, tried_ms; /* times of the last successful fetch and last attempt; 0 if never */
    bool due;                  /* fetch the keys as soon as the rate limit allows */
    size_t waiting;            /* calls waiting for the keys */
    int64_t fault_ms;          /* when a fetch failure was last logged; 0 after a success */
    /* Start of the current log rate limit window, in which the field `told` counts rejected
     * tokens. */
    int64_t told_ms;
    unsigned told;
    int64_t quiet_ms; /* After a failed userinfo request, no more are sent until this time. */
    char why[400];    /* why the last fetch failed */

    VEC(struct oidc_session *) sessions; /* sessions being renewed (oidc_renew.c) */
    struct worker *token_workers;        /* send the token and userinfo requests */
    size_t n_codes;

    struct issuer record; /* of a registered issuer or a trial; otherwise its url is empty */
    int64_t revision;     /* of that record; for oidc-issuer, counts the changes of its settings */
    bool outdated;        /* The running fetch began with other settings. */
    void (*on_tried)(void *context); /* is called when the fetch of a trial has ended */
    void *context;
};

/* ---- oidc_issuers.c ---- */

/* Fills a place of identity.issuers with an issuer that has no settings yet. */
struct oidc *oidc_open_issuer(struct node *n, size_t place);
/* Returns the index of the issuer with this URL. Issuers from --oidc-issuers-file are numbered from
 * 1. If none of them matches, returns 0, which stands for --oidc-issuer. */
uint8_t oidc_issuer_index(const struct node *n, struct span issuer);
/* Parses the map into `rules`. Returns why the settings are invalid, or NULL. */
const char *oidc_validate_settings(const struct oidc_settings *is, struct oidc_rule *rules,
                                   size_t *n_rules);
/* Returns why no request to the issuer can work, or NULL. It blocks, so it is only for the start.
 * For an issuer that is set later, the first request loads libcurl on its worker. */
const char *oidc_prepare_requests(const struct oidc_settings *is);
/* True if an issuer of the server's parameters may have this URL. */
bool oidc_may_be_configured(const struct node *n, struct span url);
struct oidc *
oidc_get_caller_issuer(const struct call *call); /* the issuer selected for the caller's token */
/* Returns the issuer whose users have names like this one, or NULL. */
const struct oidc *oidc_issuer_of_user(const struct node *n, struct span user);
/* Selects the issuer by the token's "iss" claim, which is not yet verified. */
void oidc_select_issuer(struct call *call, struct span token);

/* ---- issuer/primary.c ---- */

/* Returns why the settings of oidc-issuer cannot work, or NULL. */
const char *oidc_open_primary(struct node *n);

/* ---- oidc_keys.c: the issuer's discovery document and keys ---- */

/* Suspends the call, at most once, until the issuer's discovery document and keys have been
 * fetched; it resumes through the callback caller_ops.known. Returns false if the call was not
 * suspended. */
bool oidc_wait_for_issuer_keys(struct call *call);
void oidc_refresh_keys_if_due(struct oidc *o);
bool oidc_has_current_keys(const struct oidc *o);
void oidc_discard_keys(struct oidc *o);
void oidc_adapt_scopes(struct oidc *o);
/* Discards the keys, and invalidates the tokens that they have signed, even for open streams. */
void oidc_withdraw_keys(struct oidc *o);
/* Gets the keys anew after o->record has changed. The old ones stay valid until then. */
void oidc_restart_fetching(struct oidc *o);
/* Tells the caller why this member has no keys of the issuer, and returns ERR_OIDC_AWAY. */
enum err oidc_explain_missing_keys(struct call *call);

void oidc_init_http_request(struct oidc_job *j, const char *ca_file);
void oidc_free_http_request(struct oidc_job *j);
void oidc_run_http_request(struct job *job);

/* Verifies the token's signature. On success (OIDC_FINE), *signer is the issuer that the signing
 * key is restricted to, or empty. On failure, *why is the reason, and *refetch_keys is true if
 * freshly fetched keys might verify the token. */
enum oidc_fault oidc_verify_signature(struct oidc *o, struct span token, struct jwt_parts *parts,
                                      struct span *signer, bool *refetch_keys,
                                      const char **why) MUST_CHECK;
/* Like oidc_verify_signature, for the call's own token, whose key it records in caller.signing_key.
 * An open stream may use keys of any age, so that it survives an outage of the issuer. */
enum oidc_fault oidc_verify_caller_signature(struct call *call, struct span token,
                                             struct jwt_parts *parts, struct span *signer,
                                             bool *refetch_keys, const char **why) MUST_CHECK;

/* ---- oidc.c: tokens ---- */

struct span oidc_user_name(const struct oidc *o, const struct oidc_claims *c, struct arena *arena);
/* Counts and logs a rejected token. call may be NULL; if it is a login, the reason is saved in it
 * to be shown to the user. */
void oidc_refused(struct node *n, struct call *call, enum oidc_fault f, const char *why);
/* Returns the issuer, audiences and time that a token's claims are checked against. A token from a
 * login flow must name the client ID as its audience. */
struct oidc_expected_claims oidc_expected_claims(const struct oidc *o, bool from_login_flow);
/* True if a refreshed token is valid for the user and would revoke none of the user's roles.
 * *ends_ms is then the new expiry of the session. Sets *needs_keys if a newer key of the issuer may
 * verify the token. */
bool oidc_verify_refreshed_token(struct node *n, struct span token, struct span info,
                                 struct span user, int64_t *ends_ms, bool *needs_keys);

/* Marks the nonce of a login to the web UI. The ID token of such a login is not accepted as a
 * bearer token, because a logout puts it into a URL, and so into the browser's history. */
#define OIDC_WEB_NONCE_PREFIX "confman-ui-"

/* ---- oidc_roles.c ---- */

/* Fills in the roles that goal->user must gain and lose because of a token with these claims. If
 * `records` is set, it also proposes a record of the claims, which later tokens are compared with.
 * Returns the Unix time, in milliseconds, at which the token or one of the kept roles expires. */
int64_t oidc_compute_role_changes_from_claims(struct call *call, const struct oidc_claims *c,
                                              bool records, struct arena *arena,
                                              struct auth_goal *goal);

/* ---- oidc_exchange.c ---- */

/* The requests to the issuer for one login: first for tokens, then for claims that the tokens
 * lack. */
struct oidc_exchange {
    struct oidc_job job; /* must be first, because the job is cast to this struct */
    struct node *node;
    struct oidc *issuer;
    uint32_t client_epoch; /* the issuer's, when the exchange began */
    struct arena arena;    /* holds the responses */
    /* The form body of the request to the issuer, without the client credentials. */
    struct buf wanted;
    void (*done)(struct oidc_exchange *x);
    /* Remembers whether the issuer refuses the client secret for this kind of grant. It is NULL
     * for the web UI's login, which always has the secret. */
    bool *grant_is_public;
    bool is_public, in_head;             /* the request has no secret; the secret is in a header */
    bool switched_public, switched_head; /* each is tried the other way at most once */
    bool is_scheduled; /* the caller repeats a token request that fails temporarily */
    struct oidc_answer answer;
    struct span info; /* the userinfo response, or empty */
    /* OIDC_FINE if the exchange succeeded and the field `answer` is valid. */
    enum oidc_fault fault;
    struct span code; /* on failure, the issuer's error code; may be empty */
    const char *why;  /* on failure, a human-readable message */
};

void oidc_init_token_exchange(struct oidc_exchange *x, struct node *n, bool *grant_is_public,
                              void (*done)(struct oidc_exchange *x));
void oidc_free_token_exchange(struct oidc_exchange *x);
/* Requests tokens from the issuer's token endpoint. x->wanted must hold the form fields of the
 * grant. */
void oidc_send_token_request(struct oidc_exchange *x);
/* Sends a request to the issuer's userinfo endpoint with the given access token. */
void oidc_send_userinfo_request(struct oidc_exchange *x, struct span access_token,
                                int64_t timeout_ms);
/* Requests a device code from the issuer (RFC 8628). The response is left in x->job.body. */
void oidc_send_device_code_request(struct oidc_exchange *x);
void oidc_append_param(struct buf *out, const char *name,
                       struct span value); /* appends "&name=value" */

/* ---- oidc_call.c ---- */

/* Asks the issuer's userinfo endpoint for claims that a bearer token lacks, and suspends the call.
 * Returns false if no request is sent. */
bool oidc_request_userinfo(struct call *call, struct span token);

/* ---- oidc_logout.c ---- */

/* Derives the new session's name from the token's subject and session ID, and stores it in
 * caller.session for back-channel logout. */
void oidc_store_session_id(struct call *call, const struct oidc_claims *c);
/* Adds a cookie with the login's ID token, which a later logout sends to the issuer as
 * id_token_hint. */
void oidc_add_logout_hint_cookie(struct call *call, bool secure, struct http_answer *out);

/* ---- oidc_renew.c ---- */

void oidc_renew_due_sessions(struct oidc *o);
void oidc_free_sessions(struct oidc *o);
