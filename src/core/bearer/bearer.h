/* bearer: what is kept of tokens that stand for a user until they end, and of AppRoles, by which
 * programs come to such tokens; as Vault's clients know them.
 *
 * A token is the key "confman/token/<SHA-256 of it, in hexadecimal>", an AppRole the key
 * "confman/approle/<name>": what is in the store proves nothing to whoever reads it. Whoever may
 * write these keys may be anybody: core/machine lets root alone. From level 8 on, AppRoles are
 * written as JSON (node/vault/approle.c). Numbers in the formats are varints, and are for
 * ever. Pure. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

#define BEARER_TOKENS "confman/token/"
#define BEARER_ROLES "confman/approle/"
#define BEARER_CUBBYHOLES "confman/cubbyhole/"  /* then a token's hash, a slash and a path */
#define BEARER_MOUNTS "confman/vault/accessor/" /* one key for each enabled auth method */
#define BEARER_REVOKED "confman/revoked/"       /* of tokens that were ended before their time */
#define BEARER_REVOKED_END "confman/revoked0"
/* Revocation markers. A token is revoked if it was stored before the last write of a marker that
 * applies to it. Both revisions are those of one region, so no clock is involved. */
#define BEARER_MOUNT_MARKERS "confman/vault/revoked-mount/"     /* then an auth method's store */
#define BEARER_ACCOUNT_MARKERS "confman/vault/revoked-account/" /* then the account's user */
#define BEARER_MADE "auth/token/create" /* the path of tokens that another one made */
#define BEARER_PREFIX "hvs." /* of a token's text: the letters, a dot, and its place in the log */

enum {
    BEARER_HASH = 32,        /* SHA-256 */
    BEARER_RANDOM = 18,      /* bytes that are drawn for a token or secret id: 144 bits */
    BEARER_TEXT_MAX = 100,   /* of a token */
    BEARER_ID_MAX = 64,      /* of accessors */
    BEARER_NAME_MAX = 128,   /* of an AppRole, a display name */
    BEARER_ROLE_RANDOM = 16, /* letters of a role id before the dot and the AppRole's name */
    BEARER_ROLE_ID_MAX = BEARER_ROLE_RANDOM + 1 + BEARER_NAME_MAX,
    BEARER_TOKENS_MAX = 1 << 20, /* that are kept; more are refused */
    BEARER_REVOKED_MAX = 65536,  /* tokens that were ended early and might still count otherwise */
    BEARER_SECRET_IDS_MAX = 100, /* inside one struct bearer_role */
    BEARER_TTL_DEFAULT_S = 32 * 24 * 3600, /* Vault's: 32 days */
};
#define BEARER_TTL_MAX_S 315360000LL /* ten years */

enum { BEARER_ENDED = 1 }; /* a time long ago; a time of 0 means never */
int64_t bearer_sooner(int64_t a_ms, int64_t b_ms);
static inline bool bearer_has_ended(int64_t end_ms, int64_t now_ms)
{
    return end_ms && end_ms <= now_ms;
}

/* The credential that a token was created with, and ends with. The numbers are stored. */
struct bearer_origin {
    enum bearer_origin_kind {
        BEARER_ORIGIN_UNKNOWN,     /* the token was stored before cluster version 10 */
        BEARER_ORIGIN_NONE,        /* only ends_ms applies */
        BEARER_ORIGIN_KEY,         /* id: of a service account's key; empty: any older key */
        BEARER_ORIGIN_PASSWORD,    /* password */
        BEARER_ORIGIN_SESSION,     /* password; id: the hash that a logout of it would record */
        BEARER_ORIGIN_JWT,         /* the same, for a signed token of ours or of an issuer */
        BEARER_ORIGIN_MESH,        /* password; id: the certificate as PEM */
        BEARER_ORIGIN_CERTIFICATE, /* password; id: the client certificate as DER */
        BEARER_ORIGIN_TOKEN,       /* id: the key of a Vault token; only tickets have this kind */
        BEARER_ORIGIN_KINDS,
    } kind;
    struct span id;
    struct span password; /* SHA-256 of the user's password hash; empty: the user had none */
    int64_t ends_ms;      /* since 1970 */
};
void bearer_origin_write(const struct bearer_origin *o, struct buf *out);
bool bearer_origin_read(struct span *in, struct bearer_origin *out);

struct bearer_token {
    struct span user;
    struct span accessor, display, path; /* tells it apart; for people; how it was come by */
    int64_t created_ms, expires_ms;      /* since 1970 */
    int64_t ttl_ms;                      /* what a renewal gives, up to max_ms */
    int64_t max_ms;                      /* since 1970: no renewal goes beyond; 0: none */
    bool renewable;

    bool extended;    /* stored with the members below; false in old tokens */
    bool chosen;      /* its rights are its policies, not the roles of its user */
    bool within_user; /* and those count only while its user has roles of their names */
    bool batch;
    bool wrapping;                  /* good for unwrapping one response, and nothing else */
    struct span policies, networks; /* separated by commas; no networks: from anywhere */
    struct span meta;               /* a JSON object, or empty */
    struct span parent;             /* the key of the token that it ends with, or empty */
    struct span role;               /* the token role that it was made by */
    struct span mount;              /* accessor of the auth method that it ends with */
    struct span alias, alias_meta;  /* who logged in there, and what is known of them (JSON) */
    int64_t period_ms, explicit_max_ms;
    int64_t uses; /* left; 0: any number */

    struct bearer_origin origin; /* if known, it needs extended */

    /* If not empty, these need extended. */
    struct span unknown_names; /* its policies that must never refer to a role; comma-separated */
    struct span creators;      /* of an orphan: encoded tokens, each preceded by its size */

    /* The roles with a policy that its user has had since the token or one of its creators was
     * issued; comma-separated. */
    struct span user_roles;
};
/* A token that ends with the one that made it has that one's hash, in hexadecimal, in its path:
 * BEARER_MADE, a slash, the hash. Its parent's key; SPAN_NONE: it has none. */
struct span bearer_parent(const struct bearer_token *t, struct arena *arena);
struct span bearer_path(const struct bearer_token *t); /* for people: without that */
/* parent: the key of that token. */
struct span bearer_path_below(struct span parent, struct arena *arena);
void bearer_token_write(const struct bearer_token *t, struct buf *out);
/* Spans point into the bytes. ERR_CORRUPT, ERR_FORMAT. */
enum err bearer_token_read(struct span bytes, struct bearer_token *out) MUST_CHECK;

struct bearer_secret_id {
    uint8_t hash[BEARER_HASH];
    struct span accessor;
    int64_t created_ms, expires_ms; /* 0: never */
    int64_t uses;                   /* left; 0: no matter how many */
};
struct bearer_role {
    struct span role_id;
    int64_t created_ms;
    int64_t token_ttl_ms, token_max_ttl_ms; /* 0: as for all */
    int64_t secret_id_ttl_ms;               /* 0: they never end */
    int64_t secret_id_uses;                 /* 0: no matter how many */
    struct bearer_secret_id ids[BEARER_SECRET_IDS_MAX];
    size_t n;
};
void bearer_role_write(const struct bearer_role *r, struct buf *out);
enum err bearer_role_read(struct span bytes, struct bearer_role *out) MUST_CHECK;

/* The key of a token's hash; in the arena. */
struct span bearer_revoked_key(const uint8_t hash[BEARER_HASH], struct arena *arena);
bool bearer_revoked_hash(struct span key, uint8_t hash[BEARER_HASH]); /* false: it is no such key */
struct span bearer_token_key(const uint8_t hash[BEARER_HASH], struct arena *arena);
bool bearer_name_good(struct span name); /* letters, digits, dots, hyphens, underscores */

/* A token's text: the part that is hashed, and the place in the log from which on it is known.
 * False: it is none. */
bool bearer_text(struct span text, struct span *hashed, uint64_t *index);

/* Drops secret ids that have ended. True: there was one. */
bool bearer_role_prune(struct bearer_role *r, int64_t now_ms);
struct bearer_secret_id *bearer_find(struct bearer_role *r, const uint8_t hash[BEARER_HASH]);
/* Until when a renewal now lasts. */
int64_t bearer_renewed(const struct bearer_token *t, int64_t ttl_ms, int64_t now_ms);
/* The prefix of the keys that a token keeps for itself. */
struct span bearer_cubbyhole(struct span token_key, struct arena *arena);

/* Whether inner, an IP address or a CIDR block, lies in one of the comma-separated blocks. */
bool bearer_networks_have(struct span networks, struct span inner);
