/* identity: authenticates callers by token, password, client certificate or OIDC issuer.
 *
 * A verified token or password is cached for a while in two places:
 * - On the connection that last presented it. Any change to users or roles invalidates these
 *   entries, which are cheap to refill.
 * - On the node (token.h). A user's entries there survive changes to other users and roles.
 *
 * etcd's "simple" tokens (--auth-token simple) also survive changes to other users and roles. They
 * are revoked when their user is deleted, the password changes or auth is disabled (as in etcd's
 * server/auth/store.go).
 *
 * bcrypt and token signing run on worker threads, which start on first use and have a bounded
 * queue. */
#pragma once
#include <stdbool.h>
#include "base/err.h"
#include "core/bearer/bearer.h"
#include "core/machine/machine.h"
#include "io/tcp/tcp.h"
#include "wire/http/http.h"

struct node;
struct params;
struct call;
struct http_answer;
struct login; /* a password check or hash in progress */
struct oidc_code;
struct oidc_proof;
struct revoke_session_filter;
struct subsystem;
struct txn;
struct principal; /* a reference-counted user name */
struct work_ops;

extern const struct subsystem identity_subsystem;

struct span principal_name(const struct principal *p); /* returns an empty span if p is NULL */
void principal_unref(struct principal *p);             /* releases one reference; p may be NULL */

enum {
    /* Maximum number of distinct password checks that may wait for a worker thread; more are
     * rejected. */
    LOGIN_QUEUE_MAX = 1000,
    /* Maximum number of calls that may wait for this node to apply the log entry that issued their
     * token. */
    LOGIN_WAIT_MAX = 1000,
    /* How long a call with an unknown service account key waits for this member to catch up. */
    LOGIN_CATCH_UP_MS = 1000,
    /* A login's password check is repeated if users or roles change meanwhile. This limits the
     * number of attempts. */
    LOGIN_TRIES = 5,
    LOGIN_TRUST_MS = 1000, /* lifetime of a connection's cached credential */
    /* The longest time that a verified signed token stays cached. A verified password stays cached
     * until it has been unused for this long. */
    LOGIN_SEEN_MS = 60000,
};

/* The last valid credential that a connection presented. */
struct proven {
    struct buf credential;
    struct principal *who;
    uint64_t revision, generation, signing_key;
    int64_t until_ms;
    /* True if the cached credential is a password. Such an entry must never match a token.
     * Otherwise a client could guess passwords without limit by sending them as tokens, because
     * wrong tokens are not throttled. */
    bool basic;
};

/* The remote end of a client connection, and the credentials that it has presented. */
struct origin {
    /* The name of the API, such as "consul", if the listener serves only that API; NULL for the
     * general client listeners. */
    const char *protocol;
    int fd;
    bool tls;
    bool local; /* connected through a Unix socket */
    /* The requests were forwarded by another region, which has authenticated the user in
     * `author`. */
    bool relayed;
    /* Identifies the credential of a forwarded request (credential_id_for_forwarding), or empty. */
    struct span forwarded_credential;
    bool child; /* The peer is a child process of this member, and acts as the root user. */
    /* True if the connection came in on a public listener, which refuses requests until
     * authentication is enabled. */
    bool asks;
    /* The peer is a service, authenticated by a mesh certificate; `author` holds its name. */
    bool mesh;
    bool mesh_changed; /* the mesh CA has changed since the certificate was verified */
    /* True if the connection was accepted before this member first loaded a mesh CA. */
    bool predates_mesh_ca;
    bool must_reconnect; /* the connection closes once its open requests have finished */
    /* When the mesh certificate expires, in Unix milliseconds; BEARER_ENDED if it was revoked. */
    int64_t mesh_expiry_ms;
    struct buf mesh_serial;
    struct buf author; /* common name of the client certificate */
    /* The client certificate: PEM if it is a mesh certificate, otherwise DER. */
    struct buf certificate;
    char peer[TCP_PEER_MAX]; /* The peer's address as text. */
    struct proven proven;
};

/* Callbacks from authentication into the API handler that serves the call. */
struct caller_ops {
    void (*known)(struct call *call); /* authentication has finished, successfully or not */
    void (*answer)(struct call *call, const struct reply *reply);
    void (*end)(struct call *call, enum err e);
    void (*propose)(struct call *call, const struct request *r);
    void (*failed)(struct call *call, struct span user, enum err e); /* reports a wrong password */
    void (*answer_http)(struct call *call, const struct http_answer *a);
    void (*refuse_http)(struct call *call, enum err e, const char *detail);
};

/* A service account key that has been verified against the account's record. */
struct verified_key {
    /* Revision of the account's record when the key was verified; 0 if no key was verified. */
    int64_t account_revision;
    int64_t expires_ms; /* 0 if the key never expires */
    uint8_t token_hash[32];
    int64_t binding_expires_ms; /* the same for the key as which an issuer's token acts */
};

/* The authentication state of one call. */
struct caller {
    const struct caller_ops *ops;
    /* The authenticated user, as a counted reference; NULL if unauthenticated. */
    struct principal *who;
    /* The user or login that a token with a name of its own belongs to, for rate limits and the
     * audit log. It is in the call's arena, and NULL for all other credentials. */
    const struct span *owner;
    /* The auth revision at which the confman token or the password was valid; 0 for other
     * credentials. */
    uint64_t revision;
    /* The fingerprint of the OIDC issuer's key that signed the token; 0 for other credentials. */
    uint64_t signing_key;
    enum err err;     /* why the credential was rejected, or ERR_OK */
    bool basic;       /* the credential is a password, not a token */
    bool certificate; /* the client certificate may authenticate this call */
    bool waits;       /* authentication is still in progress */
    /* True if the protocol has authorized the request by its own rules, so roles are not checked
     * (login_set_identity). */
    bool granted;
    /* True if an earlier check of this stream accepted its credential. */
    bool was_authenticated;
    bool lost; /* a stream's credential was revoked (login_credential_is_revoked) */
    /* True if the credential seems to have expired, but this member lags behind the cluster and may
     * have missed its renewal. */
    bool maybe_renewed;
    bool confirmed; /* the credential was checked against up-to-date state */
    bool for_keys;  /* the call is waiting for the OIDC issuer's signing keys */
    /* Index of the OIDC issuer in identity.issuers; 0 is --oidc-issuer. */
    uint8_t issuer;
    bool has_waited;       /* has already waited once for the issuer's keys */
    bool exchanged;        /* authenticated by an OIDC code exchange, not by a header */
    uint32_t client_epoch; /* under which a login got its tokens; see struct oidc */
    /* The OIDC token was obtained by a login flow, rather than presented in the request. */
    bool by_login;
    bool wants_session; /* The login is a person's, and lasts a working day. */
    bool public_grant;  /* The login's tokens were requested without the client secret. */
    bool ticket;        /* authenticated by a signed URL parameter (ticket.h) */
    /* Whether a page of another origin makes the call, and if it only evaluates flags. */
    enum { PAGE_NONE, PAGE_EVALUATES, PAGE_OTHER } page;
    bool informed; /* the issuer's userinfo endpoint has been queried */
    /* A credential may be checked several times, but each metric counts it once per call. */
    bool token_refusal_counted, key_refusal_counted, oidc_refusal_counted;
    bool long_lived; /* The call is a stream or a waiting request (call_expect_wait). */
    /* The credential's expiry as of its last recheck, in Unix milliseconds. It is 0 before the
     * first recheck. */
    int64_t recheck_at_ms;
    /* The credential as the client sent it, kept in the call's arena if it may have to be checked
     * again. */
    struct span said;
    struct verified_key verified;
    /* The read barrier that the call waits for, or 0. It is needed when the credential may be newer
     * than this member's state: an unknown service account key, or a signed token obtained with a
     * password that this member has not seen yet. */
    uint64_t fence;
    uint64_t index; /* log index that must be applied before the call resumes */
    /* Deadline for the call's authentication. It is 0 while the call waits for a password check. */
    int64_t until_ms;
    struct login *login; /* the pending password check */
    struct span nonce;   /* nonce of the OIDC login; empty if none */
    struct span info;    /* the issuer's userinfo response; empty if none */
    const char *why;     /* why the OIDC login or token was rejected, shown to the user */
    int64_t session_ms;  /* expiry of the session, in Unix milliseconds */
    /* The name by which a back-channel logout from the OIDC issuer finds this session (revoke.h).
     * Empty if the issuer does not support back-channel logout. */
    struct span session;
    struct span refresh; /* OIDC refresh token; empty if none */
    /* The update of a user or role that is running (reconcile.c), in the call's arena, or NULL. */
    struct reach *reach;
    struct oidc_proof *proof;
    struct oidc_code *code;             /* the pending request to the issuer */
    struct revoke_session_filter *ends; /* sessions that a back-channel logout revokes */
};

/* Starts authenticating the call from its request headers. If login_is_pending is true afterwards,
 * the call's further input must be buffered until the callback caller_ops.known reports that
 * authentication has finished. */
void login_authenticate_from_headers(struct call *call, const struct http_request *head);
bool login_is_pending(const struct call *call);

/* The largest request body that is parsed for an unauthenticated caller. It is limited because
 * parsing JSON costs a hundred times as much as sending it. */
enum { LOGIN_UNPROVEN_BYTES_MAX = 64 << 10 };
/* Checks that the caller may send a body of this size. Call it only when login_is_pending is false.
 * Fails with ERR_USER_EMPTY, ERR_AUTH_TOKEN or ERR_AUTH_FAILED. */
enum err login_check_body_size(const struct call *call, size_t bytes) MUST_CHECK;

/* True if the credential with which `user` opened a stream is no longer valid. A service account
 * key or Vault token may have been revoked or have expired, or a token may have been logged out. A
 * password change invalidates both the password and the tokens obtained with it. An OIDC issuer
 * may have withdrawn the signing key. Once true, the result stays true. */
bool login_credential_is_revoked(struct call *call, struct span user);
/* Returns the error that ends a stream or waiting request whose credential is no longer valid:
 * normally ERR_AUTH_TOKEN. If this member lags and may have missed the credential's renewal,
 * returns ERR_UNHEALTHY, so that the client tries again. */
enum err login_get_error_for_invalid_credential(const struct call *call);
/* True if the user must be refused even with a valid credential. Either the user is
 * disabled, or this region's copy of the users and roles is too stale to be trusted. */
bool login_user_is_blocked(struct node *n, struct span user);
/* True if the credential that opened this stream is no longer valid, but the stream has not been
 * ended yet. No data may be sent on such a stream; treat it as if its send queue were full. */
bool login_stream_credential_ended(struct call *call, struct span user);
/* Ends the streams and waiting requests that have lost their credential. Must be called on every
 * tick, with all open calls. */
void login_recheck_streams_if_due(struct node *n, struct call *const *calls, size_t count);
/* If the settings that judge the tokens of oidc-issuer have changed, ends the streams of such
 * tokens as unavailable, so that their clients present them again. */
void login_end_streams_of_old_issuer(struct node *n, const struct params *before,
                                     struct call *const *calls, size_t count);
/* An HTTP request can be refused before it has been authenticated. This function then tries to
 * identify its user, for the audit log. It never waits, so it skips the credentials whose check may
 * have to wait: passwords and OIDC tokens. */
void login_identify_refused_caller(struct call *call);
/* Checks the credential again when a gRPC call's first message arrives, and makes the request fail
 * if it is no longer valid. The call was authenticated from its headers, and a client can send the
 * message much later. */
void login_recheck_first_message(struct call *call);
/* True if the token has a revocation record that is in effect, as after a logout (revoke.h). */
bool token_is_revoked(struct node *n, struct span token);
/* True if the call's credential must still be checked against up-to-date state. The credential may
 * have been revoked through another member, and this member may not have applied that yet. */
bool login_needs_credential_recheck(const struct call *call);
/* Rechecks the call's credential against this member's applied state. Returns ERR_AUTH_TOKEN if it
 * was revoked; from then on login_set_request_author fails for this call too. */
enum err login_recheck_credential(struct call *call) MUST_CHECK;
void login_on_mesh_ca_changed(struct node *n); /* clears the cache of verified certificates */
/* Revokes the token that the call presented. The call gets its reply once the revocation is
 * applied. Returns false if the call has no valid token or the token needs no revocation. */
bool login_revoke_callers_token(struct call *call);
/* True if the HTTP request has a token or a session cookie, whether or not it is valid. */
bool login_request_has_token(struct call *call);
/* If logging out cannot revoke the call's credential, returns a message that says how to revoke it.
 * Otherwise returns NULL. */
const char *login_why_logout_keeps_credential(struct call *call);

/* Sets r's author and auth revision from the caller's current identity; the author is empty for an
 * anonymous caller. Returns ERR_AUTH_TOKEN or ERR_AUTH_FAILED if the credential is invalid. */
enum err login_set_request_author(struct call *call, struct request *r) MUST_CHECK;

/* True if the request has a password that must be verified or hashed before it is proposed. In that
 * case pass it to login_start_password_request, which later proposes the request or ends the call
 * with an error. */
bool login_request_has_password(const struct request *r);
void login_start_password_request(struct call *call, const struct request *r);
void login_on_read_index(struct call *call); /* continues a login when its read index arrives */
/* Issues a token to a user who was authenticated without a password; the call receives it as an
 * AUTHENTICATE reply. Fails with ERR_AUTH_NOT_ENABLED, ERR_AUTH_VERIFY_ONLY or ERR_LOGINS_FULL. */
enum err login_issue_session_token(struct call *call, struct span user) MUST_CHECK;
/* Handles the reply to a login's Raft proposal, and writes the client's reply, with the token, to
 * *out. Returns false if there is no reply yet because the password is being checked again. */
bool login_on_proposal_reply(struct call *call, const struct reply *reply, struct reply *out);

/* Releases the call's authentication state when the call ends. */
void login_on_call_end(struct call *call);
void login_clear_conn_cache(struct origin *from);

/* ---- for APIs that have their own logins ---- */

/* Computes the SHA-256 hash that is stored in place of a secret. */
void login_hash_secret(struct span secret, uint8_t hash[BEARER_HASH]);

/* Returns the user that the connection itself authenticates, as by a certificate; may be empty. */
struct span login_connection_user(const struct call *call);
/* Sets the caller's user name, for an API that does its own authentication. If `granted` is set,
 * that API has also authorized the request, so the user's roles are not checked. */
void login_set_identity(struct call *call, struct span name, bool granted);
/* Starts checking `password` against the bcrypt `hash`, which may be empty. This is for APIs that
 * store their own users. The result goes to call->caller.err. To have a successful check cached,
 * first set call->caller.said to the credential as the client sent it. */
enum err login_check_password_hash(struct call *call, struct span user, struct span password,
                                   struct span hash) MUST_CHECK;

/* Starts checking a user's password, and calls the callback caller_ops.known when done. Fails with
 * ERR_LOGINS_FULL. */
enum err login_check_password(struct call *call, struct span user, struct span password) MUST_CHECK;
/* Returns the time at which the token `said` expires, in Unix milliseconds. Returns 0 for a kind of
 * token that does not support logout. */
int64_t login_token_expiry_ms(struct node *n, struct span said);
/* True if an OIDC issuer is configured and the token looks like a JWT. */
bool login_is_oidc_token(const struct node *n, struct span token);
int64_t login_token_ttl_ms(const struct node *n); /* of a program's token */
/* Returns how long the token of the call's login lasts even if it is not used. */
int64_t login_lifetime_ms(const struct call *call);
/* Returns until when the end of a session of single sign-on must stay recorded, so that the record
 * outlasts the session's token. */
int64_t login_session_record_end_ms(const struct node *n, int64_t ends_ms);
/* Revokes the session in the request's cookie, which a new login is about to replace. The browser
 * could not sign out of it afterwards. */
void login_end_replaced_session(struct call *call);

/* ---- credential.c ---- */

/* Returns a record of the credential that has just authenticated the call, allocated in the call's
 * arena. token is the string that the caller presented. */
struct bearer_origin credential_describe_call(struct call *call, struct span token);
/* Returns a record of the session of oidc_plan_session, which follows the session's renewals. */
struct bearer_origin credential_describe_session(struct call *call, struct span name);
struct bearer_origin credential_describe_for_password_login(struct node *n, struct span user,
                                                            struct arena *arena);
/* Returns the expiry time of the credential that was used to obtain the Vault token t, according to
 * the replicated state. The time is in Unix milliseconds and may be in the past; 0 means never. */
int64_t credential_expiry_ms(struct node *n, const struct bearer_token *t);
/* Returns bytes that identify the call's credential but contain no secret, allocated in the call's
 * arena. They are empty if the call has no credential that this cluster could revoke. */
struct span credential_encode_id(struct call *call);
/* True if the credential that `reference` identifies has been revoked. Also true if it had already
 * expired at presented_at_ms (Unix milliseconds), the time when `user` presented it. A credential
 * that expired only after that time does not count as revoked. */
bool credential_id_is_revoked(struct node *n, struct span user, struct span reference,
                              int64_t presented_at_ms);
/* Returns the ID of the call's credential, to send with a forwarded request. The home region uses
 * it to check whether the credential was revoked (see credential_encode_id).
 * The ID is empty for Vault tokens and certificates, because only the region that accepted them can
 * verify them. */
struct span credential_id_for_forwarding(struct call *call);
/* The leader normally deletes a token's revocation record once the token has expired. While `keep`
 * is true, it keeps such records, unless there are too many. credential_id_is_revoked needs them to
 * tell whether a token was revoked before it expired. */
void revocations_keep_expired(struct node *n, bool keep);

/* ---- client_token.c: Vault tokens (core/bearer) ---- */

/* Returns the store key of the Vault token `vault_token`, or an empty span if `vault_token` is not
 * a Vault token. Sets *creation_log_index to the Raft log index at which the token was created. */
struct span client_token_to_store_key(struct node *n, struct span vault_token,
                                      uint64_t *creation_log_index);
/* Reads the token stored at key. Returns ERR_AUTH_TOKEN unless it is currently valid. */
enum err client_token_load_if_valid(struct node *n, struct span key,
                                    struct bearer_token *out) MUST_CHECK;
/* Returns the number of ancestors (parent, grandparent and so on) of the Vault token t. */
int client_token_count_ancestors(struct node *n, const struct bearer_token *t);
/* Returns the credential that was used for the login from which `vault_token` descends. It is found
 * by following the token's parents up to the token that the login created. If `vault_token` creates
 * a child token, the child depends on this credential too. The result is valid for this event loop
 * iteration. */
struct bearer_origin client_token_origin(struct node *n, const struct bearer_token *vault_token);
enum { CLIENT_TOKEN_GENERATIONS_MAX = 32 };

/* ---- reconcile.c: brings a user or role to its desired state (struct auth_goal) ---- */

/* Maximum number of auth commands proposed to reconcile one user or role. It is reached only if
 * concurrent changes interfere. */
enum { RECONCILE_STEPS_MAX = 1000 };
struct auth_goal;

enum reconcile_mode {
    /* Makes the change with the client's permissions. It is the request's last write. */
    RECONCILE_LAST_WRITE,
    /* Makes the change with the client's permissions. The request has more writes afterwards. */
    RECONCILE_FIRST_WRITE,
    RECONCILE_BY_NODE, /* The node makes the change with its own permissions. */
};

/* Changes a user or role to match `goal` with one atomic command, and then resumes the call.
 * `goal` and its data must live as long as the call.
 *
 * Returns true if it finished at once, with the result in *e. Otherwise `done` gets the result
 * later. After RECONCILE_STEPS_MAX commands it gives up with ERR_TOO_MANY_REQUESTS. */
bool auth_start_reconciling(struct call *call, const struct auth_goal *goal,
                            enum reconcile_mode mode, void (*done)(struct call *call, enum err e),
                            enum err *e);
/* Abandons the call's change of a user or role, if it has one. */
void auth_stop_reconciling(struct call *call);
/* Handles the reply to the command that auth_start_reconciling proposed. */
void auth_reconcile_on_reply(struct call *call, const struct reply *reply);
/* True if the call is proposing a change to a user or role, and has more to write afterwards. */
bool auth_reconcile_is_partial(const struct call *call);

/* Returns a signed URL ticket (ticket.c) that lets a browser's EventSource receive an environment's
 * flag events with the caller's permissions. Returns an empty span if a ticket is unavailable or
 * unnecessary. */
struct span url_ticket_create_for_flag_stream(struct call *call, struct span environment);

/* ---- service accounts and OIDC, for the REST handlers ---- */

struct account;
/* Reads the named account and its mod revision. It returns ERR_NOT_FOUND, with revision 0, if there
 * is no such account. */
enum err account_load(struct node *n, struct span name, struct account *out,
                      int64_t *revision) MUST_CHECK;
/* True for a service account whose keys have all ended, and that cannot log in otherwise. */
bool account_user_has_no_credential(struct node *n, struct span user);
/* Proposes to revoke the token from the time from_ms on, even if it is still in use then. The
 * record of the revocation is kept until expires_ms. Returns ERR_REVOKED_FULL if there are too many
 * such records. Otherwise the call later gets a reply or is ended with an error. */
enum err revoke_token_at(struct call *call, struct span token, int64_t from_ms,
                         int64_t expires_ms) MUST_CHECK;

struct oidc_login_settings {
    struct span issuer, client; /* empty if OIDC login is not configured */
    struct span scopes, login_url;
    bool device; /* the issuer supports the device flow */
};
void oidc_login_settings(const struct node *n, struct oidc_login_settings *out);

/* Suspends the call, at most once, until the issuer's endpoints are known. Returns false if the
 * call was not suspended. */
bool oidc_await_discovery(struct call *call);

/* The authorization code that a client brings back from the issuer, and the values that its login
 * began with. */
struct oidc_authorization {
    struct span code, verifier, nonce, url;
    bool loopback; /* a program on the user's machine has received the code (RFC 8252) */
};
/* Returns the address of the issuer's login page. a->code is not used. */
struct span oidc_build_login_url(const struct node *n, const struct oidc_authorization *a,
                                 struct span state, struct arena *arena);
/* Starts exchanging an authorization code for tokens, and suspends the call until it is
 * authenticated. Fails with ERR_LOGINS_FULL. */
enum err oidc_start_code_exchange(struct call *call,
                                  const struct oidc_authorization *authorization) MUST_CHECK;
/* Adds to `t` the records of the OIDC session that the call has just logged in to, for a login that
 * gets no login token. `name` is a random text. Fails with ERR_REVOKED_FULL. */
enum err oidc_plan_session(struct call *call, struct span name, struct txn *t) MUST_CHECK;
/* Renews that session, and the Vault token stored at `token_key` with it, while the token lasts. */
void oidc_register_vault_session(struct call *call, struct span name, struct span token_key);

void oidc_start_browser_login(struct call *call); /* GET /v1/login/oidc: redirects to the issuer */
/* GET /v1/login/callback: exchanges the browser's authorization code for a token. Once the token is
 * verified, the call resumes with caller.exchanged set. */
void oidc_handle_login_callback(struct call *call);
/* POST /v1/login with a code: performs the code exchange for a native application (RFC 8252), which
 * therefore needs neither the client secret nor the issuer's CA certificate. */
void oidc_handle_authorization_code_login(struct call *call);
/* Handlers of POST /v1/login for the device flow (RFC 8628). oidc_start_device_login responds with
 * the code and URL to show to the user; oidc_poll_device_login asks the issuer whether the user has
 * approved. */
void oidc_start_device_login(struct call *call);
void oidc_poll_device_login(struct call *call);
/* Completes a browser login: sets the session cookie to token and redirects to the web UI. */
void oidc_finish_browser_login(struct call *call, struct span token);
/* Logs the start of a session and registers the session for renewal. */
void oidc_register_session_for_renewal(struct call *call, struct span token);
/* Responds to a failed OIDC login, with an HTML page for browsers and a problem document for other
 * clients. */
void oidc_send_login_error(struct call *call, enum err e, const char *detail);

/* GET /v1/logout/oidc: redirects the browser so that it also signs out at the issuer. */
#define OIDC_LOGOUT_PATH "/v1/logout/oidc"
void oidc_redirect_to_logout(struct call *call);
/* Builds the OIDC issuer's logout URL, for clients that cannot follow the redirect from
 * OIDC_LOGOUT_PATH. *out is empty if the issuer has no logout endpoint. `id_token_hint` is the ID
 * token from the user's login. */
void oidc_build_logout_url(struct node *n, struct span id_token_hint, struct arena *arena,
                           struct span *out);
/* oidc_handle_backchannel_logout handles POST /v1/logout/oidc, by which the issuer reports a
 * logout. oidc_continue_backchannel_logout is called after each batch of the user's sessions has
 * been revoked. */
void oidc_handle_backchannel_logout(struct call *call);
void oidc_continue_backchannel_logout(struct call *call);

/* Returns why the group (auth_is_group) cannot be given a role, or NULL. */
const char *oidc_group_error(const struct node *n, struct span name, struct arena *arena);
bool oidc_is_user_name(const struct node *n,
                       struct span name); /* of one of this server's issuers */
/* True if the user or service account is disabled. Its roles then grant no permissions, not even
 * for work that it scheduled, started or approved earlier. */
bool user_is_disabled(struct node *n, struct span user);
