/* oidc_int: what the files about an issuer share. */
#pragma once
#include "base/vec.h"
#include "io/fetch/fetch.h"
#include "node/identity/login_int.h"
#include "node/identity/oidc.h"
#include "wire/jwt/jwt.h"
#include "wire/oidc/oidc.h"

struct oidc_checker {
    struct span id;     /* of the key; may be empty */
    struct span issuer; /* whose tokens alone it signs; empty: any */
    struct key *key;
};

enum oidc_stage { OIDC_IDLE, OIDC_DISCOVERY, OIDC_KEYS };

/* One request to the issuer, on a thread. */
struct oidc_job {
    struct job job;
    struct fetch fetch;
    struct alloc alloc; /* of body: the thread's */
    struct buf body, url, form, head;
    enum err err;
};

/* From the parameters, or from an entry of oidc-issuers-file. */
struct oidc_settings {
    const char *name; /* "": it is oidc-issuer */
    const char *issuer, *audience, *client_id, *user_claim, *map, *tenants, *ca_file;
};

struct oidc {
    struct node *node;
    struct oidc_settings is;
    struct arena texts; /* of the settings */
    struct oidc_rule rules[OIDC_RULES_MAX];
    size_t n_rules;
    char audiences[2 * PARAM_TEXT_MAX]; /* of bearer tokens: oidc-audience, oidc-client-id */
    struct buf secret;                  /* of the client; empty: it has none */
    bool in_head;                       /* where the issuer wants it */
    bool ending;                        /* nothing more is asked */

    enum oidc_stage stage;
    struct worker *worker; /* of documents; NULL: not started yet */
    struct oidc_job job;
    struct arena found, ids;         /* of discovery, of keys */
    struct oidc_discovery discovery; /* issuer empty: not yet */
    VEC(struct oidc_checker) keys;
    size_t n_ids;              /* keys, each counted once for all its methods */
    int64_t keys_ms, tried_ms; /* when they came, when last asked for; 0: never */
    bool due;                  /* they are asked for as soon as that may be */
    size_t waiting;            /* calls */
    int64_t fault_ms;          /* when the log was last told that there are none; 0: there are */
    int64_t told_ms;           /* since when refusals are counted that the log tells */
    unsigned told;
    int64_t quiet_ms; /* userinfo is not asked for tokens until then: it did not answer */
    char why[400];    /* the issuer's document was refused */

    VEC(struct oidc_session *) sessions;       /* that are renewed: oidc_renew.c */
    struct worker *threads[OIDC_CODE_THREADS]; /* of exchanges */
    size_t n_codes, next_thread;
};

/* ---- oidc_issuers.c ---- */

struct oidc *oidc_of(const struct call *call); /* the issuer that has to vouch for the caller */
/* Picks it by what the token says; nothing is proven yet. */
void oidc_choose(struct call *call, struct span token);

/* ---- oidc_keys.c: what the issuer tells of itself ---- */

/* Begins to ask, if that may be now. */
void oidc_refresh(struct oidc *o);
/* What the call needs of the issuer's documents is not here: it waits for them, once, and is taken
 * up anew (call_known). False: it does not. */
bool oidc_wait(struct call *call);
void oidc_keys_sweep(struct oidc *o);
void oidc_keys_forget(struct oidc *o);

void oidc_job_open(struct oidc_job *j, const char *ca_file);
void oidc_job_close(struct oidc_job *j);
void oidc_job_run(struct job *job);

/* FINE: signed by the issuer; *signer: whose tokens alone that key signs. *again: it may be, by a
 * key that is not here yet. Else *why says it. */
enum oidc_fault oidc_signed(struct oidc *o, struct span token, struct jwt_parts *parts,
                            struct span *signer, bool *again, const char **why) MUST_CHECK;

/* ---- oidc.c: tokens ---- */

/* Counted, and told in the log. call: who hears of it, when it is a login's; or NULL. */
void oidc_refused(struct node *n, struct call *call, enum oidc_fault f, const char *why);
struct oidc_wanted oidc_wanted(const struct oidc *o, bool of_login);
/* "oidc:NAME"; with more than one tenant "oidc:NAME@TENANT", for a name is one tenant's. */
struct span oidc_user(const struct oidc *o, const struct oidc_claims *c, struct arena *arena);
/* Whether the issuer's token still speaks for the user, and takes no role that he has; then until
 * when a session may last by it. */
bool oidc_stands(struct node *n, struct span token, struct span info, struct span user,
                 int64_t *ends_ms);

/* ---- oidc_exchange.c ---- */

/* What the issuer is asked for one login: for tokens, and for the claims that they do not have. */
struct oidc_exchange {
    struct oidc_job job; /* first, so that it converts by a cast */
    struct node *node;
    struct arena arena; /* of what came */
    struct buf wanted;  /* the form, but for who asks */
    void (*done)(struct oidc_exchange *x);
    bool in_head, retried;
    struct oidc_answer answer;
    struct span info;      /* of userinfo, or empty */
    enum oidc_fault fault; /* FINE: the answer is there */
    struct span code;      /* else the issuer's word for it; may be empty */
    const char *why;       /* and for people */
};

void oidc_exchange_open(struct oidc_exchange *x, struct node *n,
                        void (*done)(struct oidc_exchange *x));
void oidc_exchange_close(struct oidc_exchange *x);
void oidc_exchange_tokens(struct oidc_exchange *x);                   /* x->wanted says for what */
/* info alone */
void oidc_exchange_info(struct oidc_exchange *x, struct span access, int64_t timeout_ms);
void oidc_exchange_device(struct oidc_exchange *x);                   /* the answer is job.body */
void oidc_pair(struct buf *out, const char *name, struct span value); /* "&name=value" */

/* ---- oidc_call.c ---- */

/* What a browser, or a program, brings back from the issuer, and what it began with. */
struct oidc_return {
    struct span code, verifier, nonce, url;
};
/* From here on the call waits for who it is. ERR_LOGINS_FULL. */
enum err oidc_begin_code(struct call *call, const struct oidc_return *back) MUST_CHECK;

/* The call waits for what userinfo says of a bearer token. False: it cannot. */
bool oidc_ask_more(struct call *call, struct span token);

/* ---- oidc_logout.c ---- */

/* Keeps in caller.session what the issuer calls the session that the login begins. */
void oidc_session_name(struct call *call, const struct oidc_claims *c);
/* Adds the cookie by which the browser signs out at the issuer, too. */
void oidc_hint(struct call *call, bool secure, struct http_answer *out);

/* ---- oidc_renew.c ---- */

void oidc_sessions_sweep(struct oidc *o);
void oidc_sessions_close(struct oidc *o);
