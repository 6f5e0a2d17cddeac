/* login_int: internals of the identity module. */
#pragma once
#include "api/etcd/etcd.h"
#include "api/gateway/gateway.h"
#include "api/rest/rest.h"
#include "io/tcp/tcp.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/call/call.h"
#include "base/vec.h"
#include "io/key/key.h"
#include "node/identity/account.h"
#include "node/identity/identity.h"
#include "node/identity/login_throttle.h"
#include "node/identity/oidc.h"
#include "node/identity/revoke.h"
#include "node/identity/token.h"
#include "node/identity/user_age.h"

/* The node's authentication state. */
struct logins {
    struct tokens simple;        /* keyed by SHA-256 of the letters; number is the log index */
    struct tokens seen;          /* passwords and signed tokens; number is the auth revision */
    struct tokens certificates;  /* recently verified certificates of Vault token origins */
    struct user_ages ages;       /* invalidates signed tokens after a password change */
    struct login_throttle tries; /* failed password attempts */
    uint8_t salt[32];            /* salts the hashes in seen, so that they are useless elsewhere */
    uint64_t generation; /* incremented on every auth change, to invalidate connection caches */
    struct key *key;     /* signing key; NULL for simple tokens */
    int64_t ttl_ms;      /* token lifetime */
    int64_t looked_ms;   /* time of the last recheck of all streams */
    int64_t look_us;     /* earliest time of the next recheck */
    bool look;           /* a recheck is pending */
    struct span changed; /* during a recheck, the user whose password has changed */
    VEC(struct call *) waiting;
    struct login *first, **last; /* queue of password checks and hashes */
    struct login_thread *threads;
    size_t n_threads, queued;
};

struct identity {
    struct logins logins;
    struct oidc *oidc;                      /* NULL if oidc-issuer is not set */
    struct oidc *issuers[OIDC_ISSUERS_MAX]; /* oidc first, then those of oidc-issuers-file */
    struct map deleted_users;               /* hash of the name -> store revision */
    /* Keys at which the periodic scans of revocations and of Vault tokens resume. */
    struct buf revoked_swept, clients_swept;
    /* The revisions at which the current scan and the last complete scan of Vault tokens began. */
    int64_t clients_sweep_revision, clients_swept_revision;
};

/* Initializes from the parameters. On failure, returns false and writes the reason to why
 * (KEY_WHY_MAX bytes). */
bool login_open(struct node *n, char *why);
void login_close(struct node *n); /* call after all calls have ended */
/* If the changes may have revoked account keys or tokens, ends the streams that depend on them.
 * This happens at once, or on a later tick if there are too many streams to check that often. */
void login_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count);

/* Updates tokens and caches after an auth command was applied. */
void login_on_auth_applied(struct node *n, const struct reply *reply);
void login_clear_caches(struct node *n); /* drops simple tokens and cached credentials */
/* Returns ERR_AUTH_TOKEN if the author was deleted or got a new password after being
 * authenticated. */
enum err login_check_forwarded(struct node *n, const struct request *r);
/* Resumes the calls whose wait for a token or for keys is over. Returns true if any call resumed,
 * since it may have proposed a write. */
bool login_resume_waiting(struct node *n);
void login_tick(struct node *n);

/* Returns in *user the owner of the Vault token string, or ERR_AUTH_TOKEN if the token is not
 * valid. */
enum err client_token_authenticate(struct node *n, struct span text, struct span *user,
                                   uint64_t *index) MUST_CHECK;
void client_tokens_expire(struct node *n); /* on the leader, deletes expired tokens */

/* Returns the ID of the service account key that t depends on, in the per-iteration arena. The
 * result is empty if no such key remains. */
struct span credential_key_id(struct node *n, const struct bearer_token *t);
/* False if the origin is a certificate that this member no longer accepts. */
bool credential_is_trusted(struct node *n, const struct bearer_origin *o);

void login_basic_done(struct call *call, struct span user, enum err e);
void login_drop(struct login *l); /* abandons the work when its call has ended */

/* Helpers for the other authentication methods. login_cache_on_conn caches a valid credential on
 * the connection. login_cache_key computes a credential's key in logins.seen. */
void login_cache_on_conn(struct call *call, struct span said, int64_t until_ms);
void login_cache_key(struct node *n, struct span said, uint8_t out[TOKEN_HASH]);

/* Finds a cookie in any of the headers. name includes the equals sign ("x="). */
bool login_cookie(const struct http_request *head, const char *name, struct span *value);
/* Resumes the call after an OIDC code exchange, authenticating it with the issuer's token. token is
 * empty if the exchange failed. */
void login_on_code_exchanged(struct call *call, struct span token);
void login_retry(struct call *call); /* checks the credential again after a wait */
