/* x509: the mesh's keys (P-256), signing requests, certificates and revocation lists, built on
 * OpenSSL.
 *
 * Inputs and results are PEM, and results are allocated in the given arena. An empty result means
 * that an input was invalid. Times are Unix seconds. See RFC 5280 and SPIFFE's X509-SVID. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"

enum { X509_SERIAL_DIGITS = 32 };
enum x509_kind { X509_KIND_ROOT, X509_KIND_ISSUER, X509_KIND_SERVICE };

struct span x509_generate_key(struct arena *arena);
struct span x509_create_csr(struct span key, struct arena *arena);

struct x509_order {
    enum x509_kind kind;
    struct span request;            /* a CSR; only its public key is used */
    const char *domain;             /* for ROOT and ISSUER */
    const char *region;             /* for ISSUER: added to the subject; may be NULL */
    const char *uri, *dns;          /* for SERVICE; dns may be NULL */
    struct span signer, signer_key; /* for a root, signer is empty and signer_key is its own key */
    int64_t from_s, until_s;
};
struct span x509_issue(const struct x509_order *order, struct arena *arena);

struct x509_facts {
    struct span uri, serial; /* serial is lower-case hexadecimal */
    int64_t from_s, until_s;
};
/* Parses the first certificate of the chain. Unless `signers` is empty, one of them must have
 * signed it. */
bool x509_read(struct span chain, struct span signers, struct arena *arena, struct x509_facts *out);

/* Creates a CRL that is valid as long as the issuer. Each serial has X509_SERIAL_DIGITS digits. */
struct span x509_create_crl(struct span issuer, struct span key, const struct span *serials,
                            size_t n, int64_t number, struct arena *arena);

/* Signs with ECDSA and SHA-256. The signature is in DER. */
struct span x509_sign(struct span key, struct span data, struct arena *arena);
bool x509_verify_signature(struct span chain, struct span data, struct span signature);
