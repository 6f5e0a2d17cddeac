/* ca: keys, signing requests, certificates and CRLs of the CAs for projects, built on OpenSSL.
 *
 * Every function can run on any thread, with an arena of that thread. A function that can refuse
 * returns NULL, or a message for the user. Messages and results are in the arena. Certificates,
 * keys and CRLs are PEM with a final line break, unless a comment says otherwise. Serial numbers
 * are lower-case hexadecimal without colons. Times are Unix seconds. See RFC 5280 and 2986. */
#pragma once
#include "base/arena.h"
#include "base/cert.h"

enum { X509_CSR_BYTES_MAX = 64 << 10, X509_CHAIN_MAX = 10 };

/* ---- forms ---- */

/* Returns the bytes of the first PEM block, or nothing. */
struct span x509_pem_to_der(struct span pem, struct arena *arena);
/* The label is, for example, "CERTIFICATE". */
struct span x509_der_to_pem(const char *label, struct span der, struct arena *arena);
/* Returns each certificate of a PEM text. */
struct cert_list x509_split_chain(struct span pem, struct arena *arena);

/* ---- keys and requests ---- */

struct x509_key_pair {
    struct span private_key;
    struct span public_key; /* SubjectPublicKeyInfo, in DER */
};
/* Makes a P-256 (also for CERT_KEY_ANY), P-384, P-521, RSA or Ed25519 key; 0 bits is the smallest
 * size. The private key is in PKCS #8. With `traditional`, it is an "EC PRIVATE KEY" or "RSA
 * PRIVATE KEY" as Vault returns by default. */
const char *x509_make_key(struct cert_key kind, bool traditional, struct arena *arena,
                          struct x509_key_pair *out);
/* Makes a CSR with the names and subject of the profile. The result is empty if the key or a name
 * is malformed. */
struct span x509_make_csr(struct span private_key, const struct cert_profile *profile,
                          struct arena *arena);

struct x509_csr {
    struct cert_names names; /* unchecked: they may hold any bytes */
    struct cert_list subject[CERT_SUBJECT_PARTS];
    struct cert_key key;
    struct span public_key; /* SubjectPublicKeyInfo, in DER */
};
/* Reads a CSR in PEM or DER, and verifies its signature. Refuses a weak key, and alternative names
 * of other types. No other extension is read. */
const char *x509_read_csr(struct span csr, struct arena *arena, struct x509_csr *out);

/* ---- certificates ---- */

struct x509_facts {
    struct span serial;
    struct span subject, issuer; /* as in RFC 2253 */
    struct span key_id;          /* the subject key identifier in hexadecimal; may be empty */
    struct span public_key;      /* SubjectPublicKeyInfo, in DER */
    struct cert_names names;
    struct cert_key key; /* CERT_KEY_ANY for a type that is not supported */
    int64_t from_s, until_s;
    bool is_ca, is_self_signed;
};
/* Reads the first certificate of a PEM text, or one in DER. It is too slow for each issuance. */
bool x509_read_facts(struct span certificate, struct arena *arena, struct x509_facts *out);

/* A parsed CA certificate with its chain and key. It never changes, and threads may share it. */
struct x509_signer;
/* `chain` starts with the CA's certificate. Returns NULL if it is malformed or not the key's. */
struct x509_signer *x509_signer_open(struct span chain, struct span private_key);
struct x509_signer *x509_signer_hold(struct x509_signer *signer); /* needs one more close */
void x509_signer_close(struct x509_signer *signer);               /* accepts NULL */
int64_t x509_signer_until_s(const struct x509_signer *signer);

struct x509_issued {
    struct span certificate, der, serial;
};
/* Signs a leaf, or an intermediate if the profile says is_ca. `public_key` comes from a function
 * above. Refuses what a client would: a certificate that outlives the signer, or breaks the name
 * constraints or path length of its chain. */
const char *x509_sign_cert(const struct x509_signer *signer, const struct cert_profile *profile,
                           struct span public_key, struct arena *arena, struct x509_issued *out);
/* Makes a self-signed CA. If the profile has no name constraints, it keeps the first ones in the
 * chain `former`, which may be empty. */
const char *x509_sign_root(struct span private_key, const struct cert_profile *profile,
                           struct span former, struct arena *arena, struct x509_issued *out);
/* Signs the subject, key and constraints of the CA `ca`, for as long as both CAs are valid. */
const char *x509_sign_cross(const struct x509_signer *signer, struct span ca, struct arena *arena,
                            struct x509_issued *out);

/* ---- importing a CA ---- */

struct x509_ca {
    struct span certificate;
    struct span chain;       /* the certificate and then its issuers, as far as they were given */
    struct span private_key; /* PKCS #8 */
};
/* Finds the key's certificate among `certificates`, which may be in any order, and checks that it
 * can issue now. Both arguments may be the same bundle. */
const char *x509_import_ca(struct span certificates, struct span private_key, int64_t now_s,
                           struct arena *arena, struct x509_ca *out);
/* True if a certificate of `chain` has the key of a certificate in `trusted`, or is signed by one.
 * Dates and constraints are ignored. */
bool x509_is_related(struct span chain, struct span trusted);

/* ---- revocation lists ---- */

struct x509_revoked {
    struct span serial;
    int64_t at_s;
};
struct x509_crl_spec {
    const struct x509_revoked *revoked;
    size_t n;
    int64_t number, from_s, next_update_s;
};
/* The result is empty if a serial number is malformed. */
struct span x509_sign_crl(const struct x509_signer *signer, const struct x509_crl_spec *spec,
                          struct arena *arena);
/* True if a CRL of the PEM text lists the serial number. Signatures are not checked. */
bool x509_crls_list(struct span crls, struct span serial, struct arena *arena);
