/* x509: keys (P-256), signing requests, certificates and revocation lists of the mesh and of the
 * cluster's members, built on OpenSSL.
 *
 * Inputs and results are PEM, and results are allocated in the given arena. An empty result means
 * that an input was invalid. Times are Unix seconds. See RFC 5280 and SPIFFE's X509-SVID. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"

enum { X509_SERIAL_DIGITS = 32 };
enum x509_kind {
    X509_KIND_ROOT,
    X509_KIND_ISSUER,
    X509_KIND_SERVICE,
    X509_KIND_CLUSTER_CA,
    X509_KIND_MEMBER,
};

struct span x509_generate_key(struct arena *arena);
struct span x509_create_csr(struct span key, struct arena *arena);

struct x509_cert_spec {
    enum x509_kind kind;
    struct span request; /* a CSR; only its public key is used */
    /* The mesh's trust domain; used for root and intermediate CA certificates. */
    const char *domain;
    const char *region; /* Added to the subject of an intermediate CA certificate; may be NULL. */
    /* Subject alternative names of a service certificate; dns may be NULL. */
    const char *uri, *dns;
    /* Names and IP addresses of a member certificate, separated by commas. The certificate is also
     * valid for the loopback addresses. */
    const char *hosts;
    /* The signing CA's certificate and key. For a self-signed root, signer is empty and signer_key
     * is the root's own key. */
    struct span signer, signer_key;
    int64_t from_s, until_s;
};
struct span x509_issue_cert(const struct x509_cert_spec *spec, struct arena *arena);

struct x509_cert_info {
    struct span uri, serial; /* serial is lower-case hexadecimal */
    int64_t from_s, until_s;
};
/* Parses the first certificate of `chain`. If `signers` is not empty, the certificate must be
 * signed by one of the CA certificates in `signers`. */
bool x509_parse_cert(struct span chain, struct span signers, struct arena *arena,
                     struct x509_cert_info *out);

/* True if the first certificate is valid for all hosts of a comma-separated list. */
bool x509_cert_is_valid_for_hosts(struct span chain, const char *hosts);
/* The SHA-256 of the first certificate, in lower-case hexadecimal. */
struct span x509_fingerprint(struct span chain, struct arena *arena);
/* Returns the certificates of a PEM text, without anything else that it holds. */
struct span x509_extract_certs(struct span pem, struct arena *arena);
/* Returns the certificate of a PEM text that has this fingerprint. */
struct span x509_find_cert(struct span pem, struct span fingerprint, struct arena *arena);
/* Returns a certificate with the name and key of the CA `ca`, signed by another CA. */
struct span x509_cross_sign(struct span ca, struct span signer, struct span signer_key,
                            struct arena *arena);
/* True if the chain's first certificate cannot sign another CA (pathlen:0), and the chain contains
 * no self-signed root. */
bool x509_is_pathlen_zero_intermediate(struct span chain);
/* Verifies a certificate for both TLS server and client use. `chain` holds the intermediate
 * certificates and `trusted` the trusted CAs. Returns NULL, or the reason why the certificate is
 * rejected. */
const char *x509_verify_member_cert(struct span certificate, struct span chain,
                                    struct span trusted);
/* Verifies a member's certificate against the CA certificates in `ca`. If they include the root,
 * the constraints and expiry of the whole chain are checked, as a strict client would do. Returns
 * NULL, or the reason why the certificate is rejected. */
const char *x509_verify_member_chain_to_root(struct span certificate, struct span ca);
/* True if `reissued` is the same CA as `ca` (same subject and key), but has name constraints that
 * may reject a name which `ca` allows. Only the first certificate of each PEM text is used. */
bool x509_narrows_constraints(struct span ca, struct span reissued);

/* Creates a CRL that is valid as long as the issuer. Each serial has X509_SERIAL_DIGITS digits. */
struct span x509_create_crl(struct span issuer, struct span key, const struct span *serials,
                            size_t n, int64_t number, struct arena *arena);

/* Signs with ECDSA and SHA-256. The signature is in DER. */
struct span x509_sign(struct span key, struct span data, struct arena *arena);
bool x509_verify_signature(struct span chain, struct span data, struct span signature);
