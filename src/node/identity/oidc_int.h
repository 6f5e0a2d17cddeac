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
};

enum oidc_stage { OIDC_IDLE, OIDC_DISCOVERY, OIDC_KEYS };

/* One request to the issuer, run on a worker thread. */
struct oidc_job {
    struct job job;
    struct fetch fetch;
    struct alloc alloc; /* the worker thread's allocator, for body */
    struct buf body, url, form, head;
    enum err err;
};

/* An issuer's settings, from the parameters or from an entry of oidc-issuers-file. */
struct oidc_settings {
    const char *name; /* empty for the primary issuer (oidc-issuer) */
    const char *issuer, *audience, *client_id, *user_claim, *map, *tenants, *ca_file;
};

struct oidc {
    struct node *node;
    struct oidc_settings is;
    struct arena texts; /* holds the strings of the settings */
    struct oidc_rule rules[OIDC_RULES_MAX];
    size_t n_rules;
    char audiences[2 * PARAM_TEXT_MAX]; /* for bearer tokens: oidc-audience, oidc-client-id */
    struct buf secret;                  /* client secret; empty if none */
    bool in_head;                       /* send the secret in a Basic header, not in the form */
    bool ending;                        /* shutting down; no new requests start */

    enum oidc_stage stage;
    struct worker *worker; /* fetches discovery and keys; NULL until first use */
    struct oidc_job job;
    struct arena found, ids;         /* memory for the discovery document, and for key IDs */
    struct oidc_discovery discovery; /* its issuer is empty until fetched */
    VEC(struct oidc_checker) keys;
    size_t n_ids;              /* distinct keys; keys has an entry per key and algorithm */
    int64_t keys_ms, tried_ms; /* times of the last successful fetch and last attempt; 0 if never */
    bool due;                  /* fetch the keys as soon as the rate limit allows */
    size_t waiting;            /* calls waiting for the keys */
    int64_t fault_ms;          /* when a fetch failure was last logged; 0 after a success */
    int64_t told_ms;           /* start of the window in which told counts rejections */
    unsigned told;
    int64_t quiet_ms; /* no userinfo requests until then, after a failure */
    char why[400];    /* why the last fetch failed */

    VEC(struct oidc_session *) sessions;       /* sessions being renewed (oidc_renew.c) */
    struct worker *threads[OIDC_CODE_THREADS]; /* run the exchanges */
    size_t n_codes, next_thread;
};

/* ---- oidc_issuers.c ---- */

struct oidc *
oidc_caller_issuer(const struct call *call); /* the issuer selected for the caller's token */
/* Selects the issuer by the token's "iss" claim, which is not yet verified. */
void oidc_select_issuer(struct call *call, struct span token);

/* ---- oidc_keys.c: the issuer's discovery document and keys ---- */

/* Starts fetching the discovery document and keys, if the rate limit allows. */
void oidc_refresh(struct oidc *o);
/* Makes the call wait, at most once, for the issuer's discovery document and keys; it resumes
 * through ops->known. Returns false if the call does not wait. */
bool oidc_wait_for_issuer(struct call *call);
void oidc_keys_tick(struct oidc *o);
void oidc_keys_forget(struct oidc *o);

void oidc_job_open(struct oidc_job *j, const char *ca_file);
void oidc_job_close(struct oidc_job *j);
void oidc_job_run(struct job *job);

/* Verifies the token's signature. On OIDC_FINE, *signer is the only issuer that the key signs for,
 * if it is restricted. Otherwise *why is the reason, and *again is true if freshly fetched keys
 * might verify the token. */
enum oidc_fault oidc_verify_signature(struct oidc *o, struct span token, struct jwt_parts *parts,
                                      struct span *signer, bool *again,
                                      const char **why) MUST_CHECK;

/* ---- oidc.c: tokens ---- */

/* Counts and logs a rejected token. call may be NULL; if it is a login, it receives the reason. */
void oidc_refused(struct node *n, struct call *call, enum oidc_fault f, const char *why);
struct oidc_wanted oidc_wanted(const struct oidc *o, bool of_login);
/* Returns the user name "oidc:NAME". With several tenants it is "oidc:NAME@TENANT", because names
 * are unique only within a tenant. */
struct span oidc_user(const struct oidc *o, const struct oidc_claims *c, struct arena *arena);
/* True if a refreshed token is valid for the user and would revoke none of the user's roles.
 * *ends_ms is then the new expiry of the session. */
bool oidc_verify_refreshed(struct node *n, struct span token, struct span info, struct span user,
                           int64_t *ends_ms);

/* ---- oidc_exchange.c ---- */

/* The requests to the issuer for one login: first for tokens, then for claims that the tokens
 * lack. */
struct oidc_exchange {
    struct oidc_job job; /* must be first, because the job is cast to this struct */
    struct node *node;
    struct arena arena; /* holds the responses */
    struct buf wanted;  /* the form body, without client credentials */
    void (*done)(struct oidc_exchange *x);
    bool in_head, retried;
    struct oidc_answer answer;
    struct span info;      /* the userinfo response, or empty */
    enum oidc_fault fault; /* OIDC_FINE if answer is valid */
    struct span code;      /* on failure, the issuer's error code; may be empty */
    const char *why;       /* on failure, a human-readable message */
};

void oidc_exchange_open(struct oidc_exchange *x, struct node *n,
                        void (*done)(struct oidc_exchange *x));
void oidc_exchange_close(struct oidc_exchange *x);
void oidc_exchange_tokens(struct oidc_exchange *x); /* x->wanted holds the grant */
/* Queries only the userinfo endpoint. */
void oidc_exchange_info(struct oidc_exchange *x, struct span access, int64_t timeout_ms);
void oidc_exchange_device(struct oidc_exchange *x); /* the response is in job.body */
void oidc_append_param(struct buf *out, const char *name,
                       struct span value); /* appends "&name=value" */

/* ---- oidc_call.c ---- */

/* The authorization code that a client brings back from the issuer, and the values that its login
 * began with. */
struct oidc_return {
    struct span code, verifier, nonce, url;
};
/* Starts the code exchange; the call waits for its identity. Fails with ERR_LOGINS_FULL. */
enum err oidc_begin_code(struct call *call, const struct oidc_return *back) MUST_CHECK;

/* Makes the call wait for the userinfo of a bearer token. Returns false if userinfo is not
 * queried. */
bool oidc_request_userinfo(struct call *call, struct span token);

/* ---- oidc_logout.c ---- */

/* Sets caller.session to the name by which the issuer identifies the new session. */
void oidc_session_name(struct call *call, const struct oidc_claims *c);
/* Adds the cookie that lets the browser sign out at the issuer later. */
void oidc_add_hint_cookie(struct call *call, bool secure, struct http_answer *out);

/* ---- oidc_renew.c ---- */

void oidc_sessions_tick(struct oidc *o);
void oidc_sessions_close(struct oidc *o);
