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
#include "io/password/password.h"
#include "node/identity/account.h"
#include "node/identity/holders.h"
#include "node/identity/identity.h"
#include "node/identity/login_throttle.h"
#include "node/identity/oidc.h"
#include "node/identity/revoke.h"
#include "node/identity/token.h"
#include "node/identity/user_age.h"

/* Interval at which the credentials of all open streams are rechecked even if the store has not
 * changed. This notices, for example, a new certificate revocation list. */
enum { LOGIN_RECHECK_MS = 10000 };

/* The node's authentication state. */
struct logins {
    /* etcd-style simple tokens, keyed by the SHA-256 of their random part. Each entry's number is
     * the log index that issued the token. */
    struct tokens simple;
    /* Recently verified signed tokens. Each entry's number is the auth revision at which it was
     * valid. */
    struct tokens seen;
    /* Verified HTTP Basic credentials. Each entry's number is the user's
     * credential_password_fingerprint at the time of the check. An entry is valid only while the
     * user has that ID, so no change to the users has to clear this cache. */
    struct tokens passwords;
    /* Recently verified client certificates with which Vault tokens were obtained. */
    struct tokens certificates;
    struct password_revisions ages; /* invalidates signed tokens after a password change */
    struct login_throttle tries;    /* failed password attempts */
    /* Salt for the keys of the caches, so that their password hashes are useless outside this
     * process. */
    uint8_t salt[32];
    uint64_t generation; /* incremented on every auth change, to invalidate connection caches */
    struct key *key;     /* signing key; NULL for simple tokens */
    int64_t ttl_ms;      /* of a signed token; for a simple one, the time that it may be idle */
    int64_t session_ms;  /* how long a person's login lasts at least; never below ttl_ms */
    int64_t looked_ms;   /* When the credentials of all open streams were last rechecked. */
    int64_t look_us; /* Earliest time at which the credentials of open streams may be rechecked. */
    bool look;       /* the credentials of open streams must be rechecked */
    /* A stream has lost its credential since the last recheck, which is what ends streams. */
    bool streams_to_end;
    /* While open streams are being rechecked, the user who was deleted or got a new password. */
    struct span changed;
    /* The auth revision at which authentication was last disabled. It can be too high after a
     * restart or after loading a checkpoint. */
    uint64_t disabled_revision;
    /* Every entry committed before this time (loop_lasting_ms) has been applied. It is 0 until this
     * member has caught up for the first time. */
    int64_t caught_up_ms;
    VEC(struct call *) waiting;
    struct login *first, **last; /* queue of password checks and hashes */
    struct map checks; /* the queued and running password checks, by the start of their digest */
    struct worker *workers;
    size_t threads_max, queued;
};

struct initial_root {
    struct waiter waiter; /* must be first, so that a cast recovers this struct */
    struct node *node;
    char hash[PASSWORD_HASH_MAX]; /* empty if there is nothing to do */
    bool paused;                  /* until the next tick */
};

/* Hashes the password in --initial-root-password-file if it is needed. Logs the reason and returns
 * false on failure. */
bool initial_root_load_password_file(struct node *n);
void initial_root_user_setup_step(struct node *n);

/* Tracks the writes of the scan that deletes expired and revoked Vault tokens. */
struct token_sweep {
    struct waiter waiter; /* Must be first, because it is cast to this struct. */
    struct node *node;
    bool failed; /* A write of the current scan has failed, so revoked tokens may remain. */
};

struct identity {
    struct initial_root initial_root;
    struct logins logins;
    struct oidc *oidc; /* NULL if oidc-issuer is not set */
    /* Index 0 is the primary issuer (the field `oidc`). Those of --oidc-issuers-file follow. */
    struct oidc *issuers[OIDC_PLACES];
    /* The set of fingerprints of the keys that an issuer has published, and no longer does. */
    struct map withdrawn_keys;
    /* Maps the hash of a deleted user's name to the store revision of the deletion. */
    struct map deleted_users;
    /* Keys at which the periodic scans of revocations and of Vault tokens resume. */
    struct buf revoked_swept, clients_swept;
    /* The revisions at which the current scan and the last complete scan of Vault tokens began. */
    int64_t clients_sweep_revision, clients_swept_revision;
    struct token_sweep token_sweep;
    struct revision_age revision_ages[REVISION_AGES];
    int64_t keep_signouts_ms; /* see may_forget_signout */
    bool keeps_revocations;   /* see revocations_keep_expired */
    bool has_disabled_users;  /* Some user is or was disabled. */
    uint64_t group_changes;   /* see oidc_follow_groups */
    int64_t expiry_scan_ms;   /* when oidc_expire_roles scans next */
    int64_t login_sweep_ms;   /* when stored_logins_delete_expired scans next */
};

/* Initializes authentication from the server's parameters. On failure, returns false and writes the
 * reason to why (KEY_WHY_MAX bytes). */
bool login_open(struct node *n, char *why);
void login_open_workers(struct node *n); /* called by login_open */
void login_close(struct node *n);        /* call after all calls have ended */
/* If the changes may have revoked account keys or tokens, ends the streams that depend on them.
 * This happens at once, or on a later tick if there are too many streams to check that often. */
void login_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count);

/* Fails with ERR_LOGIN_TRIES if the user or the caller's address is blocked for wrong passwords. A
 * cached password is refused too. Otherwise a blocked caller could keep testing passwords.
 * *use_cache says whether the password is cached, and is cleared if it must be checked anyway. */
enum err login_throttle_basic_credential(struct call *call, struct span user, struct span password,
                                         bool *use_cache) MUST_CHECK;

/* Updates tokens and caches after an auth command was applied. */
void login_on_auth_applied(struct node *n, const struct reply *reply);
void login_clear_caches(struct node *n); /* drops simple tokens and cached signed tokens */
/* Checks a write that a follower forwarded. Returns ERR_AUTH_TOKEN if its author was deleted or got
 * a new password after being authenticated. */
enum err login_check_forwarded_author(struct node *n, const struct request *r);
/* Resumes the calls that no longer need to wait for this member to catch up or for an OIDC issuer's
 * keys. Returns true if any call resumed, since it may have proposed a write. */
bool login_resume_waiting_calls(struct node *n);
void login_tick(struct node *n);
/* True if the mesh certificate of the call's connection has expired or was revoked. */
bool login_mesh_cert_is_expired_or_revoked(const struct call *call);
/* False if the user was deleted, or got a new password, after the credential was verified. */
bool login_user_is_unchanged(const struct call *call, struct span user);

/* Adds the simple token of an applied login, unless it has already expired. */
void login_cache_newly_issued_token(struct node *n, const struct reply *reply);
/* Updates caught_up_ms. It must not be called while an entry is being applied. */
void login_update_last_caught_up_time(struct node *n);
/* Restarts a simple token's idle time, here and at the other members. */
void token_reset_idle_timeout_on_all_members(struct node *n, struct proof *p);
bool token_on_peer_usage_report(struct node *n, uint64_t from, const struct peer_frame *f);

/* Returns in *user the owner of the Vault token string, or ERR_AUTH_TOKEN if the token is not
 * valid. */
enum err client_token_authenticate(struct node *n, struct span text, struct span *user,
                                   uint64_t *index) MUST_CHECK;
void client_tokens_delete_expired(struct node *n); /* on the leader, deletes expired tokens */

/* Returns the ID of the service account key that the Vault token t depends on, or an empty span if
 * no such key remains. The result is valid for this event loop iteration. */
struct span credential_get_account_key_id(struct node *n, const struct bearer_token *t);
/* Returns the time at which the Vault token stored at `key` stops working. That is the earliest
 * expiry of the token, of its ancestors, and of the credential with which the first ancestor was
 * obtained. Returns 0 if none of them expires. */
int64_t client_token_expiry_ms(struct node *n, struct span key);
/* Returns the expiry of a simple or signed token that has authenticated the call, in Unix
 * milliseconds. */
int64_t credential_verified_token_expiry_ms(struct call *call, struct span token);
/* True if expiry_ms has passed, but this member's state is from before that time. */
bool credential_expired_since_sync(struct node *n, int64_t expiry_ms);
/* True if a Vault token or OIDC session has expired in this member's state, but that state is older
 * than the expiry. The member may then have missed a renewal. */
bool credential_may_have_been_renewed(struct node *n, struct span token);
/* False if the recorded credential is a client certificate that this member no longer accepts. */
bool credential_client_cert_is_still_trusted(struct node *n, const struct bearer_origin *o);

void login_fill_random(uint8_t *out, size_t len); /* len must be a multiple of 8 */
void login_on_password_checked(struct call *call, struct span user, enum err e, bool cache_on_conn);
void login_cancel_password_check(
    struct login *l); /* Abandons a password check or hash whose call has ended. */

/* Returns the ID by which this cluster recognizes the signed tokens that it issued. */
uint64_t login_issuer_id(const struct node *n);
/* Returns an ID of the user's password that is equal in all regions, or 0 if there is no password.
 * It may be public: it derives from the stored hash, whose salt is secret. */
uint64_t credential_password_fingerprint(const struct node *n, struct span user);

/* Authenticates the call if the credential is cached on its connection, and then returns true. */
bool login_authenticate_from_conn_cache(struct call *call, struct span credential);
/* login_cache_credential_on_conn caches a valid credential on the call's connection.
 * login_hash_credential computes the salted hash under which the node caches a verified
 * credential. */
void login_cache_credential_on_conn(struct call *call, struct span credential, int64_t until_ms);
void login_hash_credential(struct node *n, struct span credential, uint8_t out[TOKEN_HASH]);

/* Finds the request's token, or with *basic its encoded user and password. */
bool login_find_credential(const struct call *call, const struct http_request *head,
                           struct span *said, bool *basic);
/* Finds a cookie in any of the headers. name includes the equals sign ("x="). */
bool login_find_cookie(const struct http_request *head, const char *name, struct span *value);
/* Resumes the call after an OIDC code exchange, authenticating it with the issuer's token. token is
 * empty if the exchange failed. */
void login_on_code_exchanged(struct call *call, struct span token);
/* Authenticates the call again, after it has waited for this member or for an OIDC issuer. */
void login_retry_authentication(struct call *call);

/* ---- conn_cache.c: anonymous requests ---- */

/* Returns ERR_UNHEALTHY, and makes the client reconnect, if the request may be anonymous only
 * because the TLS handshake did not ask for a mesh certificate. */
enum err login_reconnect_for_mesh_cert(struct call *call, const struct request *r);
