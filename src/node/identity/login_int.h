/* login_int: what the files of this room share. */
#pragma once
#include "api/etcd/etcd.h"
#include "api/gateway/gateway.h"
#include "api/rest/rest.h"
#include "io/tcp/tcp.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/serve/serve.h"
#include "base/vec.h"
#include "io/key/key.h"
#include "node/identity/account.h"
#include "node/identity/identity.h"
#include "node/identity/login_throttle.h"
#include "node/identity/oidc.h"
#include "node/identity/revoke.h"
#include "node/identity/token.h"
#include "node/identity/user_age.h"

/* Of the node. */
struct logins {
    struct tokens simple;        /* by SHA-256 of their letters; number: their index */
    struct tokens seen;          /* passwords and signed tokens; number: the revision of auth */
    struct tokens certificates;  /* origins of Vault tokens that were recently found valid */
    struct user_ages ages;       /* for signed tokens */
    struct login_throttle tries; /* passwords that were wrong */
    uint8_t salt[32];    /* before what seen hashes: what is in memory is of no use elsewhere */
    uint64_t generation; /* rises with every change of auth */
    struct key *key;     /* NULL: simple tokens */
    int64_t ttl_ms;      /* of a token */
    int64_t looked_ms;   /* when streams were last looked at, */
    int64_t look_us;     /* from when on they may be again, */
    bool look;           /* and that it is due */
    struct span changed; /* while streams are judged: whose password has changed */
    VEC(struct call *) waiting;
    struct login *first, **last; /* the queue */
    struct login_thread *threads;
    size_t n_threads, queued;
};

struct identity {
    struct logins logins;
    struct oidc *oidc;                      /* NULL: no issuer is named */
    struct oidc *issuers[OIDC_ISSUERS_MAX]; /* that one, then those of oidc-issuers-file */
    struct map deleted_users;               /* hash of the name -> store revision */
    /* Where the sweeps of tokens go on. */
    struct buf revoked_swept, clients_swept;
    /* The revisions at which the current and the last complete sweep of Vault tokens began. */
    int64_t clients_sweep_revision, clients_swept_revision;
};

/* From the parameters. False: why, KEY_WHY_MAX bytes. */
bool login_open(struct node *n, char *why);
void login_close(struct node *n); /* when all calls are gone */
/* Ends the streams that count no more when such keys or tokens are among what was changed: at once,
 * or, where there are so many streams that it takes long, with the next sweep. */
void login_changed(struct node *n, const struct kv_change *changes, size_t count);

/* A command about auth was applied. */
void login_applied(struct node *n, const struct reply *reply);
void login_forget(struct node *n); /* the state is another one */
/* ERR_AUTH_TOKEN if the author was deleted or got a new password after it was authenticated. */
enum err login_check_forwarded(struct node *n, const struct request *r);
/* More is applied: tokens that waited may be known. True: some calls go on, and may propose. */
bool login_turn(struct node *n);
void login_sweep(struct node *n);

/* Whose token this is, if it is one that counts now; text as it was shown. ERR_AUTH_TOKEN. */
enum err client_token_prove(struct node *n, struct span text, struct span *user,
                            uint64_t *index) MUST_CHECK;
void client_tokens_sweep(struct node *n); /* removes those that have ended, on the leader */

/* The ID of the service account key that t depends on, in the turn's arena; empty: none is left. */
struct span credential_key_id(struct node *n, const struct bearer_token *t);
/* False if the origin is a certificate that this member no longer accepts. */
bool credential_is_trusted(struct node *n, const struct bearer_origin *o);

void login_basic_done(struct call *call, struct span user, enum err e);
void login_drop(struct login *l); /* its call is gone */

/* For who proves callers otherwise: the connection remembers what was said and found right; what a
 * secret is remembered by (struct logins.seen). */
void login_remember(struct call *call, struct span said, int64_t until_ms);
void login_seen_hash(struct node *n, struct span said, uint8_t out[TOKEN_HASH]);

/* The cookie of that name ("x=") in any of the headers. */
bool login_cookie(const struct http_request *head, const char *name, struct span *value);
/* What a login's code came to: the issuer's token, which proves who the call is from now on; empty:
 * there is none. Goes on with the call. */
void login_exchanged(struct call *call, struct span token);
void login_again(struct call *call); /* more is known: what was said is looked at anew */
