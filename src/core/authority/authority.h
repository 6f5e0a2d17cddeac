/* authority: the stored state of the mesh's certificate authority, and when it moves on.
 *
 * One record holds all of it, so each step is one write. A root or an issuer is replaced in steps:
 * the new one is announced; it signs; the old one goes. Each step lasts as long as a certificate,
 * and every certificate comes with the roots and revocation lists of its day. So whoever holds a
 * valid certificate already trusts what the next step brings.
 *
 * Certificates are PEM, private keys are sealed, times are seconds since 1970. Pure. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"

enum {
    AUTHORITY_DAY_S = 86400,
    AUTHORITY_ROOT_S = 3650 * AUTHORITY_DAY_S,
    AUTHORITY_ROOT_LEFT_S = 730 * AUTHORITY_DAY_S, /* then it is replaced */
    AUTHORITY_ISSUER_S = 365 * AUTHORITY_DAY_S,    /* replaced at half */
    AUTHORITY_WARN_S = 60 * AUTHORITY_DAY_S,
    AUTHORITY_TTL_MIN_S = 10,
    AUTHORITY_TTL_MAX_S = 30 * AUTHORITY_DAY_S,
    AUTHORITY_SKEW_S = 600,                  /* certificates are valid from so long ago */
    AUTHORITY_GRACE_S = 7 * AUTHORITY_DAY_S, /* an expired one still renews itself */
    AUTHORITY_REVOKED_MAX = 1000,
    AUTHORITY_JOIN_S = 600,
    AUTHORITY_JOIN_KEPT_S = 3600, /* after its end, to say why it is refused */
    AUTHORITY_JOINS_MAX = 10000,  /* tokens; also the uses of one */
};

enum authority_step { AUTHORITY_STEADY, AUTHORITY_ANNOUNCED, AUTHORITY_SWITCHED };

struct authority_signer {
    struct span root, root_key; /* root_key empty: the operator keeps it */
    struct span issuer, issuer_key, revocations;
    int64_t root_until_s, issuer_until_s;
};

struct authority {
    struct span domain;
    int64_t ttl_s;
    int64_t version; /* counts every change */
    int64_t epoch;   /* counts steps */
    int64_t step;    /* enum authority_step */
    int64_t step_until_s;
    struct authority_signer signers[2]; /* the second one is the new one, unless STEADY */
    struct span retired;                /* the last issuer: its certificates may still renew */
    struct span *revoked;               /* serials; room for AUTHORITY_REVOKED_MAX */
    int64_t *revoked_until_s;
    size_t n_revoked;
};

bool authority_read(struct span value, struct arena *arena, struct authority *out);
void authority_write(const struct authority *a, struct buf *out);

size_t authority_signers(const struct authority *a); /* how many count: 1 or 2 */
const struct authority_signer *authority_active(const struct authority *a);
struct authority_trust {
    struct span roots, revocations, issuers;
    struct span renewers; /* issuers and the retired one */
};
void authority_trust(const struct authority *a, struct arena *arena, struct authority_trust *out);

enum authority_task { AUTHORITY_WAIT, AUTHORITY_ADVANCE, AUTHORITY_NEW_ISSUER, AUTHORITY_NEW_ROOT };
enum authority_task authority_due(const struct authority *a, int64_t now_s);
/* The next step; from STEADY, signers[1] must be filled in. forced: the old issuer may be in the
 * wrong hands, so its certificates do not renew once it has gone. */
void authority_advance(struct authority *a, int64_t now_s, bool forced);

bool authority_is_revoked(const struct authority *a, struct span serial);
/* Also forgets serials that have expired anyway. False: AUTHORITY_REVOKED_MAX. */
bool authority_revoke(struct authority *a, struct span serial, int64_t now_s);

/* A join token's record. */
struct authority_join {
    struct span service; /* "NS/SERVICE" */
    int64_t uses, until_s;
    struct span last; /* a hash of the request that used it last, which may be repeated */
};
bool authority_join_read(struct span value, struct authority_join *out);
void authority_join_write(const struct authority_join *j, struct buf *out);
