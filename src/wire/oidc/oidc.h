/* oidc: texts of OpenID Connect (Core 1.0, Discovery 1.0) and key sets (RFC 7517), read; and what
 * the claims of a token must say to be believed. Pure; the signature is checked elsewhere, before
 * any claim counts, and times come in with the call. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/err.h"
#include "base/span.h"

enum {
    OIDC_KEYS_MAX = 64,      /* of a key set; one with more is refused */
    OIDC_RULES_MAX = 128,    /* that map claims to roles */
    OIDC_AUDIENCES_MAX = 64, /* of one token */
    OIDC_SKEW_S = 60,        /* by which the issuer's clock may differ from ours */
    OIDC_USER_MAX = 200,     /* bytes of what tells the user */
};

/* ---- what an issuer tells of itself ---- */

struct oidc_discovery {
    struct span issuer, keys_url; /* always there */
    /* Or empty. */
    struct span login_url, token_url, info_url, logout_url, device_url;
    bool secret_in_head; /* the client's secret may not stand in the form */
    bool is_entra;       /* the issuer is Microsoft's Entra ID */
    bool is_google;
};

/* ERR_BAD_REQUEST: no JSON object, or without issuer and jwks_uri. Spans are in the arena. */
enum err oidc_discovery_read(struct span text, struct arena *arena,
                             struct oidc_discovery *out) MUST_CHECK;

/* A public key as it came (RFC 7518 6, RFC 8037); its numbers decoded. */
struct oidc_key {
    struct span id, alg;       /* or empty */
    struct span issuer;        /* whose tokens alone it signs (Azure AD), or empty: any */
    struct span type;          /* "RSA", "EC", "OKP" */
    struct span curve;         /* EC, OKP: "P-256" */
    struct span first, second; /* RSA: n, e; EC: x, y; OKP: x */
};

/* Those that check signatures; others, and what is not understood, are passed over.
 * ERR_BAD_REQUEST: no key set, or more than OIDC_KEYS_MAX. */
enum err oidc_keys_read(struct span text, struct arena *arena, struct oidc_key **out,
                        size_t *n) MUST_CHECK;

/* What the token endpoint answers; each may be empty. */
struct oidc_answer {
    struct span token, refresh, access; /* id_token, refresh_token, access_token */
};
/* ERR_BAD_REQUEST: there is no id_token. */
enum err oidc_answer_read(struct span text, struct arena *arena,
                          struct oidc_answer *out) MUST_CHECK;

/* An error that the issuer answers with (RFC 6749 5.2): its code, "" when there is none, and for
 * people "code: description", cut to 300 bytes. */
struct span oidc_error_read(struct span text, struct arena *arena, struct span *told);

/* What a program without a browser is told to show (RFC 8628 3.2). */
struct oidc_device {
    struct span code, user_code, url, whole_url; /* whole_url may be empty */
    int64_t expires_s, interval_s;
};
/* ERR_BAD_REQUEST: it is no such answer. */
enum err oidc_device_read(struct span text, struct arena *arena,
                          struct oidc_device *out) MUST_CHECK;

/* ---- claims ---- */

/* A claim with this value ("*": any), a text or one of a list of texts, gives the role. */
struct oidc_rule {
    struct span claim, value, role;
    struct span also; /* further conditions, each ",and,claim=value"; may be empty */
};

/* "claim=value:role,...", the value up to the last colon; a comma of the value stands as "\\,". The
 * claim may be a member of a member, "realm_access.roles". False: it is not, or there are more than
 * OIDC_RULES_MAX. Spans point into the text.
 *
 * "a=b,and,c=d:role" needs both claims. A value can hold any other separator, and "and" is not a
 * valid entry, so this form is not ambiguous. */
bool oidc_parse_role_mappings(struct span text, struct oidc_rule rules[OIDC_RULES_MAX], size_t *n);

struct oidc_groups {
    struct span *items;
    size_t n;
    bool known, from_userinfo; /* `known` is false if the claim is missing. */
};
/* Reads a claim that is a text or a list of texts. `info` is as for oidc_parse_claims. */
struct oidc_groups oidc_parse_groups(struct span json, struct span info, struct span claim,
                                     struct arena *arena);

struct oidc_claims {
    struct oidc_groups groups;                /* oidc_parse_claims leaves them empty. */
    struct span issuer, tenant, nonce, party; /* iss, tid, nonce, azp */
    struct span subject, session;             /* sub, sid */
    struct span *audiences;
    size_t n_audiences;
    bool has_expiry;
    int64_t expires_s, not_before_s, issued_s; /* since 1970 */
    struct span user_claim, user; /* which tells who it is, and what it says; empty: nothing */
    bool email_unproven;          /* the claim is email, and nothing says that it was verified */
    bool *matched, *there; /* for each rule: the claim gives the role; the token has the claim */
    bool *from_userinfo;   /* for each rule: the claim came from the userinfo endpoint */
    bool lacks;            /* one of these claims is not there: userinfo may have it */
    bool event, logout;    /* it tells that something has happened; that somebody logged out */
    struct span unmet;     /* a required claim that is missing or has another value, or empty */
};

/* info: what the userinfo endpoint says, or empty. It adds the claims that the token does not have,
 * if it is about the same subject (OpenID Connect Core 5.3.2). ERR_BAD_REQUEST: json is no JSON
 * object, times that are no numbers, too many audiences. */
enum err oidc_parse_claims(struct span json, struct span info, struct span user_claim,
                           const struct oidc_rule *rules, size_t n_rules, struct arena *arena,
                           struct oidc_claims *out) MUST_CHECK;

/* Requirements are "claim=value,...". Each listed claim must have one of the values that are listed
 * for it. */
bool oidc_requirements_are_valid(struct span requirements);
/* Sets c->unmet, and c->lacks if a required claim is missing. Call it after oidc_parse_claims, with
 * the same `json` and `info`. */
void oidc_match_requirements(struct span json, struct span info, struct span requirements,
                             struct oidc_claims *c);

struct oidc_expected_claims {
    struct span issuer;    /* may have "{tenantid}" in it, as Azure AD's for many tenants */
    struct span tenants;   /* "a,b": then the token must be of one of them */
    struct span audiences; /* "a,b": one of them must be the token's */
    struct span nonce;     /* empty: none is asked for */
    struct span signer;    /* whose tokens the key signs that it was signed by; empty: any */
    int64_t now_s;
};

/* Why a token or a login is refused. oidc_validation_error_name is of metrics. */
enum oidc_fault {
    OIDC_FINE,
    OIDC_ISSUER,
    OIDC_TENANT,
    OIDC_AUDIENCE,
    OIDC_EXPIRED, /* or no time at which it will */
    OIDC_EARLY,
    OIDC_NONCE,
    OIDC_USER,      /* nobody is named, or too long, or by an unproven address */
    OIDC_CLAIM,     /* a required claim is missing or has another value */
    OIDC_KIND,      /* of a kind that proves nobody */
    OIDC_FORM,      /* it cannot be read */
    OIDC_SIGNATURE, /* by none of the issuer's keys */
    OIDC_CLIENT,    /* the issuer does not take the client's id or secret */
    OIDC_CODE,      /* the issuer gives no token for the login's code */
    OIDC_DENIED,    /* the issuer has sent the person back with an error */
    OIDC_FAULTS,
};

/* Whether a token of this type (typ) can be somebody's proof: issuers sign other kinds by the same
 * keys, such as logout tokens, and name these (RFC 8725 3.11, 3.12). */
bool oidc_is_login_token_type(struct span type);

enum oidc_fault oidc_validate_claims(const struct oidc_claims *c,
                                     const struct oidc_expected_claims *w) MUST_CHECK;
/* The same of a token by which the issuer says that somebody has logged out (OpenID Connect
 * Back-Channel Logout 1.0, 2.6). */
enum oidc_fault oidc_validate_logout_claims(const struct oidc_claims *c,
                                            const struct oidc_expected_claims *w) MUST_CHECK;
const char *oidc_validation_error_name(enum oidc_fault f);
/* For people: what was found and what was wanted, 400 bytes at most. */
const char *oidc_validation_error_text(enum oidc_fault f, const struct oidc_claims *c,
                                       const struct oidc_expected_claims *w, struct arena *arena);
