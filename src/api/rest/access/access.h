/* access: users, roles, service accounts and logins over REST. */
#pragma once
#include "api/rest/rest.h"
#include "core/account/account.h"

enum {
    REST_USER_ROLES_MAX = 64, /* maximum number of roles in one PUT of a user */
    REST_GRANTS_MAX = 256,    /* maximum number of key ranges that one PUT of a role expands to */
    /* longest TTL of a service account's API key, if the key expires at all */
    REST_KEY_TTL_MAX_S = 10 * 366 * 24 * 3600,
};

extern const char *const access_right_names[AUTH_RIGHTS];

/* The REST operations on logins, users, service accounts and roles. */
enum access_verb {
    ACCESS_ME,
    ACCESS_LOGINS, /* lists the available login methods */
    ACCESS_LOGIN,
    ACCESS_LOGOUT,
    ACCESS_OIDC_START,       /* redirects a browser to the OpenID Connect (OIDC) provider */
    ACCESS_OIDC_CALLBACK,    /* handles the provider's redirect back to this server */
    ACCESS_OIDC_CODE,        /* exchanges a client's authorization code for a login token */
    ACCESS_OIDC_DEVICE,      /* starts the device flow, for a client without a browser */
    ACCESS_OIDC_POLL,        /* polls whether the user has approved the device flow login */
    ACCESS_OIDC_LOGOUT,      /* logs a browser out at the OIDC provider */
    ACCESS_OIDC_BACKCHANNEL, /* the OIDC provider reports that a user logged out */
    ACCESS_USERS,
    ACCESS_USER,
    ACCESS_USER_SET,
    ACCESS_USER_PASSWORD,
    ACCESS_USER_OWN_PASSWORD, /* changes a password, authorized by the user's current password */
    ACCESS_DELETE,
    ACCESS_ACCOUNTS,
    ACCESS_ACCOUNT,
    ACCESS_ACCOUNT_SET,
    ACCESS_ACCOUNT_KEY,  /* creates an API key for a service account */
    ACCESS_ACCOUNT_DROP, /* revokes an API key of a service account */
    ACCESS_ACCOUNT_DELETE,
    ACCESS_ROLES,
    ACCESS_ROLE,
    ACCESS_ROLE_SET, /* this verb and the following ones change a role */
    ACCESS_ROLE_GRANT,
    ACCESS_ROLE_REVOKE,
};

/* A parsed request about logins, users, service accounts or roles. */
struct access_request {
    enum access_verb verb;
    struct span name, password;
    struct span old;      /* the user's current password, for ACCESS_USER_OWN_PASSWORD */
    struct span code;     /* OAuth authorization code, for ACCESS_OIDC_CODE */
    struct span verifier; /* PKCE code verifier, for ACCESS_OIDC_CODE */
    struct span back;     /* the redirect URI of an OIDC login, or the provider's logout URL */
    struct span nonce;    /* the nonce with which the client began the OIDC login */
    bool cookie;          /* for ACCESS_LOGIN: return the token only in a cookie, not in the body */
    struct auth_goal goal; /* the desired state of the user or role, for a set, grant or revoke */
    struct grant *grants;  /* those in the body of a role's PUT */
    size_t n_grants;
    struct grant *revoked;   /* for ACCESS_ROLE_REVOKE: the permissions to revoke */
    bool could_read;         /* before the revocation, the role could read what it concerns */
    const char *side_effect; /* what else the revocation takes, or NULL */
    /* The version that the user, role or account must have (access_version); 0 for any. */
    int64_t version;
    /* Counts the attempts to apply the revocation. It is planned again if the role changes
     * concurrently. */
    unsigned attempts;
    int64_t first_attempt_ms;
    bool summary; /* ?summary=true: a role's lists are repeated under other names */
    bool ranges;  /* ?ranges=true: all rights of a role are shown as permissions */
    bool partial; /* ?action=update: fields that the body omits are left unchanged */
    /* True if the user, role or service account must exist already. Set for a partial update,
     * unless its body has "create": true. */
    bool must_exist;
    /* Set by the node if the request grants a permission to a role, or disables a user of single
     * sign-on, that does not exist yet. */
    bool creates;
    /* The following fields are for service accounts. */
    const struct span *listed_keys; /* the API key IDs in a PUT's "keys" field; NULL if absent */
    size_t n_listed_keys;
    bool keeps_disabled; /* the body omits "disabled" */
    bool disabled;       /* true to disable the service account or user */
    bool rotates;        /* true if the account's other API keys expire after grace_s */
    bool has_ttl;        /* If false, a rotation passes the last key's lifetime on. */
    int64_t expires_ms;  /* Set by the node: when the new API key expires, or 0. */
    int64_t ttl_s;       /* lifetime of the new API key; 0 if it never expires */
    int64_t grace_s;     /* how long the old API keys stay valid after a rotation */
    struct span key_id;
    /* the API key that the node generated; it is returned only once */
    char key[ACCOUNT_TOKEN_MAX + 1];
    struct span token; /* the login token that the node generated for an OIDC login */
};

_Static_assert((int)REST_USER_ROLES_MAX <= (int)AUTH_GOAL_ITEMS_MAX &&
                   (int)REST_GRANTS_MAX <= (int)AUTH_GOAL_ITEMS_MAX,
               "they must fit into a goal");

/* Refuses a revocation, or a removal of permissions, that names what the role does not have on
 * exactly that prefix or range. */
enum err access_check_revocation(const struct access_request *a, const struct auth *auth,
                                 struct arena *arena, const char **detail) MUST_CHECK;
/* Refuses a role that was read and is written back without a verb that its other verbs include. */
enum err access_check_removed_verbs(const struct access_request *a, const struct auth *auth,
                                    struct arena *arena, const char **detail) MUST_CHECK;
/* Call after an ACCESS_ROLE_REVOKE. Returns a warning if the role still has one of the revoked
 * permissions or has lost more with them, or else NULL. */
const char *access_revocation_warning(const struct access_request *a, const struct auth *auth,
                                      struct arena *arena);
/* Sets a->goal, the role's desired state after an ACCESS_ROLE_REVOKE. Returns true if that goal
 * depends on the role's current permissions, so that it must be planned again if they change. */
bool access_plan_revocation(struct access_request *a, const struct auth *auth, struct arena *arena);
/* Makes the role update `g` conditional on the role still existing. `g` only adds permissions, and
 * would otherwise recreate a role that was deleted concurrently. */
void access_require_existing_role(struct auth_goal *g);

/* Returns a number that changes with the role's permissions, or else with the user's roles and
 * whether the user is disabled. It is 0 if there is no such role or user. */
int64_t access_version(const struct machine *m, struct span name, bool is_role,
                       struct arena *arena);

/* The cookie that holds the web UI's login token. */
#define REST_SESSION_COOKIE "confman_session"

/* The server state needed to respond to a request about users, roles or logins. */
struct access_facts {
    const struct auth *auth;
    struct span author; /* the caller's user name; empty if the caller is not authenticated */
    struct span token;  /* the token issued by a successful login */
    int64_t ttl_ms;     /* lifetime of the login token */
    bool secure;        /* true if the connection uses TLS */
    struct span issuer; /* URL of the OpenID Connect (OIDC) provider; empty if none is configured */
    struct span client; /* this server's OIDC client id */
    struct span scopes; /* the OIDC scopes to request */
    struct span login_url;  /* the provider's authorization endpoint; empty if not known yet */
    struct span logout_url; /* the OIDC provider's logout URL, for ACCESS_LOGOUT; may be empty */
    /* For a logout that cannot revoke the credential, the reason; otherwise NULL. */
    const char *not_revoked;
    bool device;  /* true if clients without a browser can log in with the device flow */
    bool audited; /* true if this member keeps an audit log */
};

/*
 * Adds the Set-Cookie headers that store a login token in the browser. An empty token deletes the
 * cookies.
 */
void rest_set_session_cookies(struct span token, bool secure, struct arena *arena,
                              struct http_answer *out);

/* Builds the response to a successful request about logins, users or roles (call->access). */
void rest_respond_access(const struct rest_call *call, const struct access_facts *f,
                         struct arena *arena, struct http_answer *out);
/* Builds the response to a GET of one service account or of the list of service accounts. */
void rest_respond_accounts(const struct rest_call *call, const struct kv_range_result *found,
                           struct arena *arena, struct http_answer *out);
