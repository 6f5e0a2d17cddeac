/* x509_int: what the files of io/x509 share. */
#pragma once
#include <openssl/asn1t.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include "io/x509/ca.h"

/* ---- x509.c ---- */

STACK_OF(X509) * x509_load_certs(struct span pem);
EVP_PKEY *x509_load_key(struct span pem);
/* Frees a memory BIO, and returns its contents if `good` is true. Clears OpenSSL's errors. */
struct span x509_take_output(BIO *out, bool good, struct arena *arena);
struct span x509_bytes(const ASN1_STRING *s);
struct span x509_hex(struct span bytes, struct arena *arena);
int64_t x509_seconds(const ASN1_TIME *time);
bool x509_has_signed(X509 *signer, X509 *cert);
/* `value` is in the syntax of OpenSSL's config files, so it must not contain a user's text. */
bool x509_add_extension(X509 *cert, X509 *signer, int nid, const char *value);
bool x509_set_serial(X509 *cert); /* and the version */
bool x509_set_issuer(X509 *cert, X509 *signer);
bool x509_add_revoked(X509_CRL *list, const char *digits, ASN1_TIME *at);

/* ---- form.c ---- */

/* Removes the next PEM block from *rest. *der is empty if the block is not base64. */
bool x509_next_block(struct span *rest, struct arena *arena, struct span *label, struct span *der);
struct span x509_encode(const void *value, const ASN1_ITEM *type, struct arena *arena);
/* Returns NULL unless all of `der` is one value of the type. */
void *x509_decode(struct span der, const ASN1_ITEM *type);

/* ---- key.c ---- */

/* A SubjectPublicKeyInfo. Unlike X509_PUBKEY, it is read without OpenSSL's search for a key
 * decoder, which in version 3.0 takes longer than all the rest of an issuance. */
typedef struct {
    X509_ALGOR *algorithm;
    ASN1_BIT_STRING *bits;
} x509_spki;
DECLARE_ASN1_ITEM(x509_spki)

/* Returns NULL if the key is malformed, or of a type that x509_key_kind does not know. */
EVP_PKEY *x509_open_public_key(const x509_spki *spki);
bool x509_set_public_key(X509 *cert, struct span spki);
struct span x509_public_key(const EVP_PKEY *key, struct arena *arena);
struct span x509_private_key(const EVP_PKEY *key, bool traditional, struct arena *arena);
struct cert_key x509_key_kind(const EVP_PKEY *key); /* accepts NULL */
const char *x509_check_strength(const EVP_PKEY *key, const char *whose, struct arena *arena);
const EVP_MD *x509_digest_for(const EVP_PKEY *key);

/* ---- name.c ---- */

/* Each returns false if a name is malformed. */
bool x509_write_subject(const struct cert_profile *profile, X509_NAME *out);
bool x509_write_alt_names(const struct cert_names *names, GENERAL_NAMES *out);
GENERAL_NAME *x509_new_name(enum cert_name_type type, struct span text); /* or NULL */
/* Returns false if it had to leave out a name. `alt_names` and `parts` may be NULL. */
bool x509_read_names(const X509_NAME *subject, const GENERAL_NAMES *alt_names, struct arena *arena,
                     struct cert_names *out, struct cert_list *parts);
struct span x509_name_text(const X509_NAME *name, struct arena *arena);

/* ---- import.c ---- */

X509 *x509_load_cert(struct span pem_or_der); /* the first one, or NULL */
