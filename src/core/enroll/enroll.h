/* enroll: the formats with which machines join a cluster: the join token, and the stored records of
 * the cluster CA, tokens, pending joins and member certificates. See
 * docs/internals/formats/enrollment.md. Decoded spans point into the input. This module does no
 * I/O. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/buf.h"

enum {
    ENROLL_SECRET_BYTES = 24,
    ENROLL_PIN_BYTES = 32,
    ENROLL_ID_DIGITS = 12,
    ENROLL_NAME_MAX = 63,
    ENROLL_HOST_MAX = 200,
    ENROLL_ENDPOINTS_MAX = 5, /* maximum number of member addresses in a join token */
    ENROLL_TOKENS_MAX = 1000,
    ENROLL_USES_MAX = 16,
    ENROLL_TOKEN_TTL_S = 86400,
    ENROLL_TOKEN_TTL_MAX_S = 30 * 86400,
    /* How long a machine may take to start its server after joining. Expired tokens stay listed for
     * the same time. */
    ENROLL_PENDING_JOIN_TTL_S = 7 * 86400,
};

/* The files in --managed-tls-dir. The member's file has its key and its certificate chain, so that
 * one rename replaces both. */
#define ENROLL_MEMBER_FILE "member.pem"
#define ENROLL_TRUST_FILE "ca.pem"
#define ENROLL_RESET_FILE "reset-root" /* holds the hash of a new password for root */
/* holds the reason why the member refused to reset root's password */
#define ENROLL_RESET_REFUSAL_FILE "reset-root.refused"

/* True if the text is a valid member name, which consists of letters, digits and the characters . _
 * - */
bool enroll_is_valid_member_name(struct span text);
/* True if the text is a host name or an IP address, without brackets or a port. */
bool enroll_is_valid_host(struct span text);

/* ---- the token, as the operator gets it ---- */

/* Whether a join token admits a new member of this cluster or a new region. */
enum enroll_kind { ENROLL_MEMBER = 1, ENROLL_REGION };

struct enroll_token {
    uint8_t kind;
    struct span secret;
    struct span pin;       /* SHA-256 of the CA's certificate in DER */
    struct span endpoints; /* client URLs of members, separated by commas */
};
struct span enroll_format_join_token(const struct enroll_token *t, struct arena *arena);
/* Returns false if the text is not a token, or its checksum is wrong. */
bool enroll_parse_join_token(struct span text, struct arena *arena, struct enroll_token *out);

/* ---- stored records; a decoder returns false for a damaged one ---- */

struct enroll_ca {
    struct span certificate; /* PEM; an operator's own CA may be followed by its issuers */
    struct span sealed_key;
    /* Set during a CA rotation: `previous` is the old CA's certificate, and `cross_certificate` is
     * the new CA signed by the old CA. `cross_certificate` is empty if both CAs have a common
     * issuer. */
    struct span previous, cross_certificate;
};
void enroll_encode_ca(const struct enroll_ca *ca, struct buf *out);
bool enroll_decode_ca(struct span in, struct enroll_ca *out);

struct enroll_stored_token {
    uint8_t kind;
    struct span hash, creator; /* hash: SHA-256 of the secret */
    int64_t uses, used, until_s;
    uint64_t cluster; /* the id of the cluster that created the join token */
    /* For ENROLL_REGION: `region` is the name of the new region. `founder` is the region name to
     * give this cluster if it has none yet when the token is used. */
    struct span region, founder;
    /* Fingerprint of the CA that the join token pins. The token becomes invalid when that CA is no
     * longer valid. */
    struct span ca_fingerprint;
};
void enroll_encode_stored_join_token(const struct enroll_stored_token *t, struct buf *out);
bool enroll_decode_stored_join_token(struct span in, struct enroll_stored_token *out);

/* A machine that was admitted with a join token and has not started its server yet. */
struct enroll_pending_join {
    struct span name, token_id;
    struct span request_hash; /* SHA-256 of the machine's CSR, used to recognize a retry */
    uint64_t replaces;        /* ID of the member that the machine replaces, or 0 */
    int64_t until_s;          /* expiry time; set to 0 when a new region's join token is revoked */
    uint64_t cluster;         /* the id of the cluster that admitted the machine */
    /* Used if the machine starts a new region. `region` is the name of the new region. `founder` is
     * the region name that this cluster takes if it has none yet. Both are copied from the join
     * token. */
    struct span region, founder;
};
void enroll_encode_pending_join(const struct enroll_pending_join *a, struct buf *out);
bool enroll_decode_pending_join(struct span in, struct enroll_pending_join *out);

/* The certificate that a member presents. */
struct enroll_certificate {
    struct span ca_fingerprint;
    int64_t until_s;
};
void enroll_encode_certificate(const struct enroll_certificate *c, struct buf *out);
bool enroll_decode_certificate(struct span in, struct enroll_certificate *out);

/* A region's report on the certificates of its members. */
struct enroll_region_report {
    /* The id under which the region writes its replication records. It distinguishes the region
     * from an earlier region of the same name. */
    uint64_t origin;
    /* Fingerprint of the CA that the region's members use. It is empty until all members, and all
     * machines that are admitted to join, use that CA. */
    struct span ca_fingerprint;
};
void enroll_encode_region_cert_report(const struct enroll_region_report *r, struct buf *out);
bool enroll_decode_region_cert_report(struct span in, struct enroll_region_report *out);
