/* authority: the stored state of the mesh's certificate authority (CA), and its rotation schedule.
 *
 * A root or an issuer is rotated in three steps: the new one is announced, it starts signing, and
 * the old one is removed. One record holds the whole state, so each step is one write. Each step
 * lasts one certificate lifetime, so all older certificates expire before the next step. Every
 * certificate is delivered with the current roots and revocation lists. The holder of a valid
 * certificate therefore already trusts the signer of the next step.
 *
 * With regions, the home region owns that record, and each region has an additional record; see
 * "regions" below.
 *
 * Certificates are PEM, private keys are sealed, and times are Unix seconds. This module does no
 * I/O. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"

enum {
    AUTHORITY_DAY_S = 86400,
    AUTHORITY_ROOT_S = 3650 * AUTHORITY_DAY_S,
    /* A root is rotated when less than this lifetime remains. */
    AUTHORITY_ROOT_LEFT_S = 730 * AUTHORITY_DAY_S,
    /* Lifetime of an issuer certificate. The issuer is rotated after half of this time. */
    AUTHORITY_ISSUER_S = 365 * AUTHORITY_DAY_S,
    AUTHORITY_WARN_S = 60 * AUTHORITY_DAY_S,
    AUTHORITY_TTL_MIN_S = 10,
    AUTHORITY_TTL_MAX_S = 30 * AUTHORITY_DAY_S,
    AUTHORITY_SKEW_S = 600, /* certificates are backdated by this much */
    /* An expired certificate can still be renewed for this long. */
    AUTHORITY_GRACE_S = 7 * AUTHORITY_DAY_S,
    AUTHORITY_REVOKED_MAX = 1000,
    AUTHORITY_JOIN_S = 600,
    /* An expired join token is kept this long, so that using it reports "expired" rather than
     * "unknown". */
    AUTHORITY_JOIN_KEPT_S = 3600,
    AUTHORITY_JOINS_MAX = 10000, /* limit on join tokens, and on the uses of one token */
};

enum authority_step { AUTHORITY_STEADY, AUTHORITY_ANNOUNCED, AUTHORITY_SWITCHED };

struct ca_signer {
    /* root_key is the encrypted private key; empty if the operator keeps it outside the cluster. */
    struct span root, root_key;
    struct span issuer, issuer_key, revocations;
    int64_t root_until_s, issuer_until_s;
};

struct ca_state {
    struct span domain;
    int64_t ttl_s;
    int64_t version; /* incremented on every change */
    int64_t epoch;   /* incremented on every rotation step */
    int64_t step;    /* enum authority_step */
    int64_t step_until_s;
    struct ca_signer signers[2]; /* during a rotation, [1] is the new signer */
    struct span retired;         /* the previous issuer, whose certificates can still be renewed */
    struct span *revoked;        /* serial numbers; capacity AUTHORITY_REVOKED_MAX */
    int64_t *revoked_until_s;
    size_t n_revoked;
};

bool ca_decode_state(struct span value, struct arena *arena, struct ca_state *out);
void ca_encode_state(const struct ca_state *a, struct buf *out);

/* Returns the number of signers in use: 1, or 2 during a rotation. */
size_t ca_signer_count(const struct ca_state *a);
const struct ca_signer *ca_active_signer(const struct ca_state *a);
struct ca_trust_bundle {
    struct span roots, revocations, issuers;
    /* The intermediate CAs, in PEM, that are trusted for renewals: a service may renew a
     * certificate that one of them issued. Unlike `issuers`, this includes the CA that a rotation
     * has retired. */
    struct span renewers;
    int64_t version; /* increases whenever the roots, revocation lists or issuers change */
};
void ca_build_trust_bundle(const struct ca_state *a, struct arena *arena,
                           struct ca_trust_bundle *out);

enum ca_rotation_task {
    AUTHORITY_WAIT,
    AUTHORITY_ADVANCE,
    AUTHORITY_NEW_ISSUER,
    AUTHORITY_NEW_ROOT
};
enum ca_rotation_task ca_next_rotation_task(const struct ca_state *a, int64_t now_s);
/* Moves the CA to the next rotation step. To start a rotation from AUTHORITY_STEADY, the caller
 * must first put the new signer in signers[1].
 *
 * The last step removes the old issuer. Normally, a certificate that the old issuer signed can
 * still be renewed afterwards. `forced` forbids such renewals; set it if the old issuer may be
 * compromised. */
void ca_advance_rotation(struct ca_state *a, int64_t now_s, bool forced);

bool ca_is_serial_revoked(const struct ca_state *a, struct span serial);
/* Adds a certificate's serial number to the revocation list. Returns false if the list already has
 * AUTHORITY_REVOKED_MAX other entries. If `evict_if_full` is set, a full list first makes room by
 * removing the oldest entry whose certificate has expired. */
bool ca_revoke_serial(struct ca_state *a, struct span serial, int64_t now_s, bool evict_if_full);

/* A join token's record. */
struct ca_join_token {
    struct span service; /* "NS/SERVICE" */
    int64_t uses, until_s;
    /* Hash of the last CSR that used this join token, so that a retry of that CSR does not count as
     * another use. */
    struct span last;
};
bool ca_decode_join_token(struct span value, struct ca_join_token *out);
void ca_encode_join_token(const struct ca_join_token *j, struct buf *out);

/* ---- regions ---- */

/* All regions share the issuers (intermediate CAs) in struct ca_state. For each shared issuer,
 * every region also has its own regional issuer under the same root. A regional issuer becomes
 * trusted together with its shared issuer, and is later removed together with it. So one rotation
 * replaces the shared issuer and all regional issuers.
 *
 * A new regional issuer does not sign at first, and the shared issuer signs instead. The reason is
 * that Envoy accepts a certificate only if it already has the issuer's revocation list. The new
 * issuer takes over once every region has distributed that list for one certificate lifetime. */

enum {
    /* Maximum number of regional issuers (a region's own intermediate CAs) in one region. There is
     * one for each shared issuer. Up to three shared issuers exist at once: the old and the new
     * issuer of a running rotation, and the issuer that the previous rotation retired. */
    AUTHORITY_ISSUERS_MAX = 3,
    AUTHORITY_KNOWN_MAX = 64,
    AUTHORITY_REGION_REVOKED_MAX = 100,
};

struct ca_regional_issuer {
    /* Each regional issuer is created for one shared issuer, and this is the hash of that shared
     * issuer's certificate. During a CA rotation, a regional issuer becomes trusted together with
     * its shared issuer, and stops being trusted together with it. */
    int64_t parent;
    struct span certificate, key, revocations;
    /* The time from which this issuer may sign. It is 0 until all regions distribute this issuer's
     * revocation list to their sidecars. */
    int64_t from_s;
};

/* A region's own CA record. The fields whose names end in "_mark" are hashes. */
struct ca_region_record {
    struct span name;
    /* False if the region has not stored a CA record, for example because it runs an older
     * release. */
    bool stored;
    int64_t version; /* increases when the revocation lists that this region distributes change */
    int64_t lists_mark;   /* hash of all the revocation lists that this region distributes */
    int64_t serials_mark; /* hash of the serial numbers on this region's own revocation lists */
    /* epoch is the latest CA rotation step that this region has seen. By the time epoch_until_s,
     * all certificates that the region issued before that step have expired. */
    int64_t epoch, epoch_until_s;
    int64_t done_epoch; /* the latest rotation step that all sidecars of the region have received */
    struct ca_regional_issuer issuers[AUTHORITY_ISSUERS_MAX];
    /* Hashes of the issuers whose revocation lists this region distributes. */
    int64_t known[AUTHORITY_KNOWN_MAX];
    /* Serial numbers of the certificates that this region has revoked, until the home region has
     * stored these revocations. */
    struct span revoked[AUTHORITY_REGION_REVOKED_MAX];
    size_t n_issuers, n_known, n_revoked;
};
struct ca_region_records {
    struct ca_region_record *items; /* the local region comes first */
    size_t n;                       /* 0 if regions are not in use */
};

/* Parses a region's record. Leaves out->name unchanged. */
bool ca_decode_region_record(struct span value, struct ca_region_record *out);
void ca_encode_region_record(const struct ca_region_record *r, struct buf *out);

/* Returns the region's own issuer that corresponds to the given shared (all-region) issuer, or
 * NULL. */
const struct ca_regional_issuer *ca_find_regional_issuer(const struct ca_region_record *r,
                                                         struct span shared_issuer);
/* Adds a regional issuer. Call ca_prune_obsolete_issuers_and_serials first to guarantee a free
 * slot. */
void ca_add_regional_issuer(struct ca_region_record *r, struct span shared_issuer,
                            const struct ca_signer *regional);
/* Returns the regional issuer that signs now, or NULL if the shared issuer signs. */
const struct ca_regional_issuer *ca_active_regional_issuer(const struct ca_state *a,
                                                           const struct ca_region_records *regions,
                                                           int64_t now_s);
/* Adds the regional issuers and their revocation lists to the result of ca_build_trust_bundle. */
void ca_add_regional_issuers_to_trust_bundle(const struct ca_state *a,
                                             const struct ca_region_records *regions,
                                             struct arena *arena, struct ca_trust_bundle *trust);

/* Returns false if the region's list of revoked serials is full. */
bool ca_revoke_serial_in_region(struct ca_region_record *r, struct span serial);
bool ca_is_serial_revoked_in_any_region(const struct ca_state *a,
                                        const struct ca_region_records *regions,
                                        struct span serial);
struct ca_serial_list {
    struct span *items; /* the serials revoked in any region, without duplicates */
    size_t n;
    int64_t mark; /* hash of the serials, independent of their order */
};
struct ca_serial_list ca_list_revoked_serials(const struct ca_state *a,
                                              const struct ca_region_records *regions,
                                              struct arena *arena);

/* Removes obsolete entries from a region's CA record, given the shared state `ca`:
 * - regional issuers whose shared issuer no longer exists;
 * - revoked serial numbers that the home region has already copied to `ca`. */
void ca_prune_obsolete_issuers_and_serials(const struct ca_state *ca,
                                           struct ca_region_record *regional);
/* Updates this region's progress in a CA rotation, from the shared state `ca` and the other
 * regions' records.
 *
 * In each step of a rotation, the region waits twice: first until its older certificates have
 * expired, and then until its sidecars have received the change. Returns true during the second
 * wait, which lasts until the step is marked as done. */
bool ca_update_local_region_rotation_state(const struct ca_state *ca,
                                           struct ca_region_records *regions, int64_t now_s);
/* True if a rotation is waiting for this region. */
bool ca_rotation_is_waiting_for_region(const struct ca_state *a, const struct ca_region_record *r);
