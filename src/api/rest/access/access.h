/* access: users, roles, service accounts and logins over REST. */
#pragma once
#include "api/rest/rest.h"
#include "core/account/account.h"

enum {
    REST_USER_ROLES_MAX = 64,                  /* that one PUT of a user names */
    REST_GRANTS_MAX = 256,                     /* ranges of keys that one PUT of a role comes to */
    REST_ACCOUNTS_MAX = 1000,                  /* service accounts that a list tells of */
    REST_KEY_TTL_MAX_S = 10 * 366 * 24 * 3600, /* of a service account's key, if it ends at all */
};

/* Of users, roles, logins. */
enum access_verb {
    ACCESS_ME,
    ACCESS_LOGINS, /* how one may log in */
    ACCESS_LOGIN,
    ACCESS_LOGOUT,
    ACCESS_OIDC_START, /* a browser is sent to the issuer of logins, and comes back from it */
    ACCESS_OIDC_BACK,
    ACCESS_OIDC_CODE,   /* a program has come back, and brings the code */
    ACCESS_OIDC_DEVICE, /* one without a browser wants to log in, */
    ACCESS_OIDC_POLL,   /* and asks whether it may now */
    ACCESS_OIDC_OUT,    /* a browser signs out at the issuer, */
    ACCESS_OIDC_ENDS,   /* and the issuer tells that somebody has */
    ACCESS_USERS,
    ACCESS_USER,
    ACCESS_USER_SET,
    ACCESS_USER_PASSWORD,
    ACCESS_USER_OWN, /* the same, by who has the password of before */
    ACCESS_DELETE,
    ACCESS_ACCOUNTS,
    ACCESS_ACCOUNT,
    ACCESS_ACCOUNT_SET,
    ACCESS_ACCOUNT_KEY,  /* a new one */
    ACCESS_ACCOUNT_DROP, /* of a key */
    ACCESS_ACCOUNT_DELETE,
    ACCESS_ROLES,
    ACCESS_ROLE,
    ACCESS_ROLE_SET, /* it and what follows change a role */
    ACCESS_ROLE_GRANT,
    ACCESS_ROLE_REVOKE,
};

struct access_ask {
    enum access_verb verb;
    struct span name, password;
    struct span old;                         /* OWN: the password of before */
    struct span code, verifier, back, nonce; /* OIDC_CODE: what the program began with */
    bool cookie;                             /* LOGIN: the token comes as a cookie alone */
    struct auth_goal goal;                   /* the verbs that SET, GRANT, REVOKE: what shall be */
    /* of service accounts */
    bool disabled, rotates; /* rotates: the other keys end after grace_s */
    int64_t ttl_s, grace_s; /* ttl 0: the key does not end */
    struct span key_id;
    unsigned tries;                  /* the node's */
    char key[ACCOUNT_TOKEN_MAX + 1]; /* that the node made: told once */
    struct span token;               /* likewise, of a login by an issuer */
};

/* The cookie that a login of the page is kept in. */
#define REST_SESSION_COOKIE "confman_session"

/* What the node knows for an answer about users, roles and logins. */
struct access_facts {
    const struct auth *auth;
    struct span author;                 /* who asks; "" nobody is proven */
    struct span token;                  /* of a login */
    int64_t ttl_ms;                     /* of a token */
    bool secure;                        /* the connection is TLS */
    struct span issuer, client, scopes; /* of logins by OpenID Connect; issuer empty: none */
    struct span login_url;              /* where they begin; empty: not known yet */
    struct span logout_url;             /* LOGOUT: where the issuer signs out; empty: nowhere */
    bool device;                        /* programs without a browser may log in, too */
};

/* Adds the headers that keep a session with the browser; an empty token ends it. */
void rest_cookies(struct span token, bool secure, struct arena *arena, struct http_answer *out);

/* The answer to one of call->access that went well. */
void rest_access(const struct rest_call *call, const struct access_facts *f, struct arena *arena,
                 struct http_answer *out);
/* The same for a list of service accounts, or one. */
void rest_accounts(const struct rest_call *call, const struct kv_range_result *found,
                   const struct auth *auth, struct arena *arena, struct http_answer *out);
