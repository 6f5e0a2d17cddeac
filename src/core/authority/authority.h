/* authority: the stored state of the mesh's certificate authority, and when it moves on.
 *
 * One record holds all of it, so each step is one write. A root or an issuer is replaced in steps:
 * the new one is announced; it signs; the old one goes. Each step lasts as long as a certificate,
 * and every certificate comes with the roots and revocation lists of its day. So whoever holds a
 * valid certificate already trusts what the next step brings.
 *
 * With regions that record is the home's, and each region has one more: see "regions" below.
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
    int64_t version;      /* rises when they change */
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

/* ---- regions ----
 *
 * Beside each shared issuer a region has one of its own, under the same root. It counts and goes
 * with the shared one, so one rotation replaces all. Envoy refuses the certificates of an issuer
 * whose revocation list it lacks. So a new issuer signs only when every region has been handing out
 * its list for the life of a certificate; until then the shared one does. */

enum {
    AUTHORITY_ISSUERS_MAX = 3, /* of a region: beside both signers and the retired issuer */
    AUTHORITY_KNOWN_MAX = 64,
    AUTHORITY_REGION_REVOKED_MAX = 100,
};

struct authority_issuer {
    int64_t parent; /* a hash of the shared issuer */
    struct span certificate, key, revocations;
    int64_t from_s; /* when it may sign; 0: some region does not know it yet */
};

/* Marks are hashes. */
struct authority_region {
    struct span name;
    bool stored;                  /* false: it has no record, as with an older release */
    int64_t version;              /* rises with lists_mark */
    int64_t lists_mark;           /* of all regions' revocation lists, as this one hands them out */
    int64_t serials_mark;         /* of the serials on its own lists */
    int64_t epoch, epoch_until_s; /* the step that it knows; when its older certificates end */
    int64_t done_epoch;           /* the step that all its sidecars have */
    struct authority_issuer issuers[AUTHORITY_ISSUERS_MAX];
    int64_t known[AUTHORITY_KNOWN_MAX]; /* marks of the issuers whose lists it hands out */
    struct span revoked[AUTHORITY_REGION_REVOKED_MAX]; /* here, until the home has them */
    size_t n_issuers, n_known, n_revoked;
};
struct authority_regions {
    struct authority_region *items; /* this region first */
    size_t n;                       /* 0: this is no region */
};

bool authority_region_read(struct span value, struct authority_region *out); /* keeps the name */
void authority_region_write(const struct authority_region *r, struct buf *out);

/* NULL: the region has none beside this shared issuer. */
const struct authority_issuer *authority_issuer_beside(const struct authority_region *r,
                                                       struct span shared);
/* After authority_region_prune there is room. */
void authority_issuer_add(struct authority_region *r, struct span shared,
                          const struct authority_signer *own);
/* What signs in this region now. NULL: the shared issuer. */
const struct authority_issuer *authority_region_signer(const struct authority *a,
                                                       const struct authority_regions *all,
                                                       int64_t now_s);
/* Adds the regions' issuers and lists to what authority_trust gave. */
void authority_regions_trust(const struct authority *a, const struct authority_regions *all,
                             struct arena *arena, struct authority_trust *trust);

bool authority_region_revoke(struct authority_region *r, struct span serial); /* false: no room */
bool authority_regions_revoked(const struct authority *a, const struct authority_regions *all,
                               struct span serial);
struct authority_serials {
    struct span *items; /* revoked anywhere, each once */
    size_t n;
    int64_t mark; /* the same in any order */
};
struct authority_serials authority_regions_serials(const struct authority *a,
                                                   const struct authority_regions *all,
                                                   struct arena *arena);

/* Drops issuers whose shared one is gone, and serials that the home has taken over. */
void authority_region_prune(const struct authority *a, struct authority_region *own);
/* Brings the first record up to date with the others. True: the step is done here, unless a
 * sidecar lacks it. */
bool authority_region_follow(const struct authority *a, struct authority_regions *all,
                             int64_t now_s);
bool authority_region_behind(const struct authority *a,
                             const struct authority_region *r); /* a rotation waits for it */
