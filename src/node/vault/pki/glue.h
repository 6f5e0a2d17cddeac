/* glue: what the handlers of Vault's PKI routes share. They only translate; node/pki decides. */
#pragma once
#include "node/pki/pki.h"
#include "node/vault/vault_int.h"

/* ---- format.c ---- */

/* Returns the call's work, set up for this pass and the request's mount, or NULL if it fails. */
struct pki_work *vault_pki_begin(struct vault_work *w);
/* Takes the result of an operation of the engine. Returns false if the pass has to end. */
bool vault_pki_check(struct vault_work *w, enum err e);

struct cert_list vault_pki_get_list(struct vault_work *w, const char *field);
struct cert_names vault_pki_get_names(struct vault_work *w);
bool vault_pki_get_not_after(struct vault_work *w, int64_t *until_s); /* 0 if it is not given */
bool vault_pki_get_key(struct vault_work *w, struct span default_type, struct cert_key *out);
/* Reads the subject, lifetime and constraints of a new CA. */
bool vault_pki_get_ca_profile(struct vault_work *w, struct cert_profile *out);

/* Sets a field of the response's data. */
void vault_pki_put(struct vault_work *w, const char *field, json_t *value);
/* Returns PEM as the request's `format` asks: without the final line break, or as base64 of DER. */
json_t *vault_pki_encode(struct vault_work *w, struct span pem);
json_t *vault_pki_encode_chain(struct vault_work *w, struct span pem);
json_t *vault_pki_encode_serial(struct vault_work *w, struct span hex);
/* Sets `field` to the PEM. The format pem_bundle has the key before it and `more` after it. */
void vault_pki_put_bundle(struct vault_work *w, const char *field, struct span pem,
                          struct span more, struct span private_key, enum cert_key_type type);
/* Responds with a certificate or CRL alone. `form` is "pem", "der" or empty for DER. */
bool vault_pki_respond_raw(struct vault_work *w, struct span pem, bool is_crl, const char *form);
/* Gets the CRL of the issuer at that position, and reserves the memory for a response with it. */
bool vault_pki_get_crl(struct vault_work *w, size_t at, struct span *out);
/* The chain of the CA's issuer, followed by the cross certificates that lead to former ones. */
struct span vault_pki_chain(struct vault_work *w, const struct pki_ca *ca, bool with_root);
const char *vault_pki_issuer_id(struct vault_work *w, struct span id);
