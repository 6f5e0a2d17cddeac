/* cert: the contents of a certificate as plain values. core/pki decides them, and io/x509 encodes
 * them. Times are Unix seconds. */
#pragma once
#include "base/span.h"

/* The comment extension of each certificate that a CA for projects signs on request. It lets the
 * server refuse such a certificate as proof of who a client or member is. */
#define CERT_PKI_COMMENT "confman pki"

enum cert_key_type { CERT_KEY_ANY, CERT_KEY_EC, CERT_KEY_RSA, CERT_KEY_ED25519 };
struct cert_key {
    enum cert_key_type type;
    int bits; /* 0 for Ed25519 */
};

struct cert_list {
    const struct span *items;
    size_t n;
};

enum cert_name_type { CERT_DNS, CERT_EMAIL, CERT_IP, CERT_URI, CERT_NAME_TYPES };
struct cert_names {
    struct span common_name;
    struct cert_list of[CERT_NAME_TYPES]; /* the alternative names; IP addresses are text too */
};

/* The parts of a subject before its common name, in the order in which they are encoded. */
enum cert_subject_part {
    CERT_COUNTRY,
    CERT_PROVINCE,
    CERT_LOCALITY,
    CERT_STREET_ADDRESS,
    CERT_POSTAL_CODE,
    CERT_ORGANIZATION,
    CERT_OU,
    CERT_SUBJECT_PARTS
};

enum cert_url_type { CERT_URL_ISSUER, CERT_URL_CRL, CERT_URL_OCSP, CERT_URL_TYPES };

struct cert_profile {
    struct cert_names names;
    struct cert_list subject[CERT_SUBJECT_PARTS];
    int64_t from_s, until_s;
    struct cert_list urls[CERT_URL_TYPES];

    /* Only for a leaf. Bit n of key_usage is bit n of KeyUsage (RFC 5280 4.2.1.3), and bit n of
     * ext_key_usage is the purpose 1.3.6.1.5.5.7.3.n (4.2.1.12). */
    uint32_t key_usage, ext_key_usage;
    bool marks_not_ca; /* adds basic constraints with CA:FALSE */

    bool is_ca;
    int path_length; /* how many CAs may follow this one; -1 is the most that the signer allows */
    struct cert_list permitted_domains; /* a CA's name constraints */
};
