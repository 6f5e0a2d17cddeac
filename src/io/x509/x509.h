/* x509: keys (P-256), requests, certificates and revocation lists of the mesh, on OpenSSL.
 *
 * Everything comes and goes as PEM, in the given arena. An empty result means that an input was not
 * what it should be. Times are seconds since 1970. (RFC 5280; SPIFFE's X509-SVID.) */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"

enum { X509_SERIAL_DIGITS = 32 };
enum x509_kind { X509_KIND_ROOT, X509_KIND_ISSUER, X509_KIND_SERVICE };

struct span x509_key(struct arena *arena);
struct span x509_request(struct span key, struct arena *arena);

struct x509_order {
    enum x509_kind kind;
    struct span request;            /* only its public key counts */
    const char *domain;             /* ROOT, ISSUER */
    const char *region;             /* ISSUER: named in its subject; or NULL */
    const char *uri, *dns;          /* SERVICE; dns may be NULL */
    struct span signer, signer_key; /* a root has no signer, and its own key */
    int64_t from_s, until_s;
};
struct span x509_issue(const struct x509_order *order, struct arena *arena);

struct x509_facts {
    struct span uri, serial; /* serial: hexadecimal, lower case */
    int64_t from_s, until_s;
};
/* Of the first certificate. signers: unless empty, one of these must have signed it. */
bool x509_read(struct span chain, struct span signers, struct arena *arena, struct x509_facts *out);

/* It lasts as long as the issuer. serials: X509_SERIAL_DIGITS each. */
struct span x509_revocations(struct span issuer, struct span key, const struct span *serials,
                             size_t n, int64_t number, struct arena *arena);

/* ECDSA with SHA-256, in DER. */
struct span x509_sign(struct span key, struct span data, struct arena *arena);
bool x509_signed(struct span chain, struct span data, struct span signature);
