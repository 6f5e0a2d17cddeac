/* identity: who a caller is: proven by a token, a password, a certificate or an issuer.
 *
 * A token or password that was found right is remembered for a while (node/token), and by the
 * connection that showed it last, so that proving it again costs a comparison of bytes. What was
 * remembered counts no more once users or roles have changed, but for simple tokens, which end
 * with their user, its password or authentication itself (etcd server/auth/store.go).
 *
 * bcrypt and the signing of tokens run on threads of their own, started when first asked for, with
 * a bounded queue before them. */
#pragma once
#include <stdbool.h>
#include "base/err.h"
#include "core/bearer/bearer.h"
#include "core/machine/machine.h"
#include "io/tcp/tcp.h"
#include "wire/http/http.h"

struct node;
struct call;
struct http_answer;
struct login; /* one password at work */
struct oidc_code;
struct oidc_proof;
struct revoke_find;
struct part;
struct principal; /* somebody known by name: counted, whoever keeps one holds it */
struct work_ops;

extern const struct part identity_part;

struct span principal_name(const struct principal *p); /* "" for NULL */
void principal_drop(struct principal *p);              /* NULL is fine */

enum {
    LOGIN_QUEUE_MAX = 1000,   /* passwords that wait for a thread; more are refused */
    LOGIN_WAIT_MAX = 1000,    /* calls whose token another node has seen, and this one not yet */
    LOGIN_CATCH_UP_MS = 1000, /* an unknown service key waits this long for the latest state */
    LOGIN_THREADS_MAX = 64,
    LOGIN_TRIES = 5,       /* of one password, while users and roles change meanwhile */
    LOGIN_TRUST_MS = 1000, /* a connection's last proof is looked at again after this long */
    LOGIN_SEEN_MS = 60000, /* a password or signed token that was right is not checked again */
};

/* Of a connection: what was shown last, and found right. */
struct proven {
    struct buf said;
    struct principal *who;
    uint64_t revision, generation;
    int64_t until_ms;
};

/* What this room asks of who serves the call. */
/* Where a connection comes from, and what it has shown. */
struct origin {
    int fd;
    bool tls;
    bool local;              /* by a unix socket */
    bool relayed;            /* from another region, which has proven author */
    bool child;              /* a process that this member started: it acts as root */
    bool asks;               /* by an address where nobody is served while auth is disabled */
    bool mesh;               /* author is a service, proven by a certificate of the mesh */
    bool mesh_changed;       /* the authority has changed since that certificate was verified */
    struct buf author;       /* common name of the client certificate */
    struct buf certificate;  /* that names author: PEM if of the mesh, else DER */
    char peer[TCP_PEER_MAX]; /* tcp_peer of fd, once somebody has asked; "": nobody has */
    struct proven proven;
};

struct caller_ops {
    void (*known)(struct call *call); /* it is known who asks, or that nothing proves it: go on */
    void (*answer)(struct call *call, const struct reply *reply);
    void (*end)(struct call *call, enum err e);
    void (*propose)(struct call *call, const struct request *r);
    void (*failed)(struct call *call, struct span user, enum err e); /* a password was wrong */
    void (*answer_http)(struct call *call, const struct http_answer *a);
    void (*refuse_http)(struct call *call, enum err e, const char *detail);
};

/* Of a call. */
struct caller {
    const struct caller_ops *ops;
    struct principal *who; /* held; NULL: nobody is proven */
    uint64_t revision;     /* of auth, at which our token or the password was valid; else 0 */
    enum err err;          /* what was said proves nothing */
    bool basic;            /* a password was said, else a token */
    bool certificate;      /* counts here */
    bool waits;            /* it is not known yet */
    bool granted;          /* its door has judged the request: login_as */
    bool lost;             /* of a stream: login_lost */
    bool confirmed;        /* the credential was checked on an up-to-date state */
    bool for_keys;         /* waits for the issuer's keys (node/oidc) */
    uint8_t issuer;        /* whose token it shows: 0 is oidc-issuer, others are of the file */
    bool has_waited;       /* for them, once */
    bool exchanged;        /* who is not proven by the head, but by a login's code */
    bool by_login;         /* the issuer's token came by a login, not with the request */
    bool ticket;           /* who is proven by a ticket in the URL */
    bool informed;         /* the issuer's userinfo was asked */
    struct span said;      /* in the call's arena; kept where it may be looked at again */
    uint64_t fence;        /* that an unknown service key waits or has waited for; else 0 */
    uint64_t index;        /* waits: until this is applied, */
    int64_t until_ms;      /* but no longer; 0: for a password */
    struct login *login;   /* waits for it */
    struct span nonce;     /* that login's; empty: there is none */
    struct span info;      /* what the issuer's userinfo says; empty: nothing */
    const char *why;       /* the login was refused: for the person */
    int64_t session_ms;    /* until when its session lasts (since 1970) */
    struct span session;   /* under which the issuer may end it: revoke.h; empty: it cannot */
    struct span refresh;   /* by which the issuer renews it; empty: it does not */
    struct oidc_proof *proof;
    struct oidc_code *code;   /* waits for it */
    struct revoke_find *ends; /* the issuer ends these sessions */
};

/* Keeps what proves who asks, from the head that begins the call. Afterwards login_waits may hold:
 * then what comes is to be kept until ops->known. */
void login_head(struct call *call, const struct http_request *head);
bool login_waits(const struct call *call);

/* What nobody has proven to have sent is not even read where it is larger than this: reading JSON
 * costs a hundred times what sending it does. */
enum { LOGIN_UNPROVEN_BYTES_MAX = 64 << 10 };
/* Of so many bytes, when login_waits does not hold. ERR_USER_EMPTY, ERR_AUTH_TOKEN,
 * ERR_AUTH_FAILED. */
enum err login_may_send(const struct call *call, size_t bytes) MUST_CHECK;

/* Of a stream that user has begun: whether what it showed at its head counts no more: a key or a
 * token of Vault's clients that was taken or has ended, any token that was logged out, a password
 * that was changed, and with it the tokens that it was good for. Then it stays so. */
bool login_lost(struct call *call, struct span user);
/* Whether the call rests on a credential that another member may have revoked. */
bool login_unconfirmed(const struct call *call);
/* Checks that credential against the applied state. After ERR_AUTH_TOKEN, login_of fails too. */
enum err login_confirm(struct call *call) MUST_CHECK;
void login_mesh_changed(struct node *n); /* forgets which certificates were found valid */
/* The token that the call has shown stands for nobody any more: here at once, and on all members
 * when the call hears of it. False: it has shown none that proves anything, or there is no need. */
bool login_end(struct call *call);

/* Fills in who asks, as it is now; nobody, if nothing proves it. ERR_AUTH_TOKEN, ERR_AUTH_FAILED:
 * what was said proves nothing. */
enum err login_of(struct call *call, struct request *r) MUST_CHECK;

/* Whether a password has to be compared, or made into a hash, before r goes further. Then
 * login_begin takes it, ends the call if it cannot, and goes on with call_propose. */
bool login_wants(const struct request *r);
void login_begin(struct call *call, const struct request *r);
void login_read(struct call *call); /* the read index that it wanted has come */
/* Proven without a password: the call gets a token for the user, as a reply to AUTHENTICATE.
 * ERR_AUTH_NOT_ENABLED, ERR_AUTH_VERIFY_ONLY, ERR_LOGINS_FULL. */
enum err login_session(struct call *call, struct span user) MUST_CHECK;
/* The reply to what it proposed: *out has the token. False: the password is compared again. */
bool login_replied(struct call *call, const struct reply *reply, struct reply *out);

/* The end of a call's part in all this. */
void login_gone(struct call *call);
void login_conn_close(struct origin *from);

/* ---- for doors that have logins of their own ---- */

/* What is kept of a secret: its SHA-256. */
void login_secret_hash(struct span secret, uint8_t hash[BEARER_HASH]);

/* The door has proven the caller itself. granted: it has also judged the request, so the roles of
 * that name are not asked. */
void login_as(struct call *call, struct span name, bool granted);
/* As login_basic, for a user that the door keeps itself: hash is bcrypt's, or empty.
 * Without caller.said nothing is remembered, and caller.err alone tells the result. */
enum err login_basic_with(struct call *call, struct span user, struct span password,
                          struct span hash) MUST_CHECK;

/* The password is compared; goes on with ops->known. ERR_LOGINS_FULL. */
enum err login_basic(struct call *call, struct span user, struct span password) MUST_CHECK;
/* When a token ends by itself (since 1970); 0: it is of a kind that is not logged out. */
int64_t login_end_ms(struct node *n, struct span said);
bool login_is_issuers(const struct node *n, struct span token); /* for it to judge, by its looks */
int64_t login_ttl_ms(const struct node *n);                     /* of a token that a login gives */

/* ---- credential.c ---- */

/* The credential that has just authenticated the call, in the call's arena. token: as it was shown.
 * unlimited: the lifetime of a session token of ours sets no deadline; its logout still counts. */
struct bearer_origin credential_of(struct call *call, struct span token, bool unlimited);
struct bearer_origin credential_password(struct node *n, struct span user, struct arena *arena);
/* When the origin of t ends or has ended, going by the replicated state; 0: never. */
int64_t credential_end_ms(struct node *n, const struct bearer_token *t);

/* ---- client_token.c: tokens of Vault's clients (core/bearer) ---- */

/* The key of what was shown; "": it is no token of this kind. *index: the place in the log from
 * which on it is known. */
struct span client_token_key(struct node *n, struct span text, uint64_t *index);
/* One that counts now. ERR_AUTH_TOKEN. */
enum err client_token_at(struct node *n, struct span key, struct bearer_token *out) MUST_CHECK;
/* How many made it, one after the other. */
int client_token_generations(struct node *n, const struct bearer_token *t);
/* The origin that a token created by t inherits: that of t's first ancestor. Valid in this turn. */
struct bearer_origin client_token_origin(struct node *n, const struct bearer_token *t);
enum { CLIENT_TOKEN_GENERATIONS_MAX = 32 };

/* ---- reach.c: brings a user or a role to what it shall be (core/auth, struct auth_goal) ---- */

/* One command of the log after the other, and then it goes on with the call that wanted it. What
 * another changed at the same time is seen by the next step. Between the steps others see what is
 * half done: less is permitted then, never more.
 *
 * True: it is over, and *e says how: ERR_OK, it is as it shall be; else what the first step was
 * refused with. False: done is called later, with the same; ERR_TOO_MANY_REQUESTS: REACH_STEPS_MAX.
 * The goal and what it points to are the call's. by_node: the node wants it, not the caller. */
enum { REACH_STEPS_MAX = 1000 }; /* of one goal; it wants fewer unless others work against it */
struct auth_goal;
bool reach_begin(struct call *call, const struct auth_goal *goal, bool by_node,
                 void (*done)(struct call *call, enum err e), enum err *e);
void reach_replied(struct call *call, const struct reply *reply); /* a step of call->reach */

/* ticket.c: in an address for a browser's EventSource: the right of who asks to the events of an
 * environment's flags. "": there is none, or no need. */
struct span ticket_make(struct call *call, struct span environment);

/* ---- accounts and issuers, for calls about them ---- */

/* The account of that name and the revision of its key; ERR_NOT_FOUND: 0. */
struct account;
enum err account_stored(struct node *n, struct span name, struct account *out,
                        int64_t *revision) MUST_CHECK;
/* A token of the call ends at from_ms, and no use of it makes that later; it is forgotten at
 * expires_ms. The call hears of it, or was ended. ERR_REVOKED_FULL: neither. */
enum err revoke_later(struct call *call, struct span token, int64_t from_ms,
                      int64_t expires_ms) MUST_CHECK;

struct oidc_facts {
    struct span issuer, client; /* empty: there is no such login */
    struct span scopes, login_url;
    bool device; /* programs without a browser may log in */
};
void oidc_facts(const struct node *n, struct oidc_facts *out);

void oidc_login_start(struct call *call); /* GET /v1/login/oidc: sends the browser to the issuer */
/* GET /v1/login/callback: it comes back, with a code that the issuer gives a token for. When that
 * is proven, the call goes on with caller.exchanged. */
void oidc_login_back(struct call *call);
/* POST /v1/login with a code: the same for a program on somebody's own machine (RFC 8252), which so
 * needs neither the client's secret nor the issuer's authority. */
void oidc_login_code(struct call *call);
/* POST /v1/login of a program without a browser (RFC 8628): what to show to the person; and whether
 * he has agreed. */
void oidc_login_device(struct call *call);
void oidc_login_poll(struct call *call);
/* With the token of its session: the browser is sent to the page. */
void oidc_login_done(struct call *call, struct span token);
/* The session begins: it is told in the log, and renewed. */
void oidc_keep(struct call *call, struct span token);
/* Such a login has failed: a page for browsers, a problem for programs. */
void oidc_login_fails(struct call *call, enum err e, const char *detail);

/* GET /v1/logout/oidc: the browser signs out at the issuer, too. */
#define OIDC_LOGOUT_PATH "/v1/logout/oidc"
void oidc_logout_there(struct call *call);
/* Where that is, for who cannot come by here; empty: nowhere. hint: the login's token. */
void oidc_logout_url(struct node *n, struct span hint, struct arena *arena, struct span *out);
/* POST there: the issuer tells that somebody has signed out; next: some of his sessions have
 * ended. */
void oidc_logout_told(struct call *call);
void oidc_logout_next(struct call *call);
