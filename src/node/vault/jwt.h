/* jwt: code shared by the JWT and Kubernetes auth methods. */
#pragma once
#include "io/fetch/fetch.h"
#include "node/vault/vault_int.h"
#include "wire/jwt/jwt.h"

/* An HTTP request to the external server that a mount's configuration names. The request's strings
 * live in the call's arena. */
struct vault_fetch {
    struct fetch request;
    /* Path of a file with a bearer token, read on the worker thread. If the file exists, its token
     * replaces the request's first header. */
    const char *token_file;
    enum err err;
};
/* Starts the HTTP request on a worker thread. The Vault handler then runs again, with the response
 * body in w->job_result. */
bool vault_start_http_fetch(struct vault_work *w, struct vault_fetch *f, const char *url,
                            const char *ca_pem);
/* Logs why an HTTP request failed, and returns that message. */
const char *vault_log_auth_provider_http_error(struct vault_work *w, const struct vault_fetch *f);
struct span vault_strip_trailing_slash(const char *url); /* url without a trailing slash */

/* Reads the auth method's config. If the config has changed since the login's handler last ran,
 * also clears w->state, because the keys and verification results in it belong to the former
 * issuer. */
json_t *vault_jwt_read_login_config(struct vault_work *w);
/* Looks up the role that a login names, and sets l->role and l->role_key. */
bool vault_jwt_find_login_role(struct vault_work *w, const char *name, struct vault_login *l);
/* Splits the request's "jwt" field and returns its claims, which are not yet verified. */
json_t *vault_jwt_parse_unverified(struct vault_work *w, struct jwt_parts *out);
/* True if a logout has revoked the JWT that vault_jwt_parse_unverified has parsed. */
bool vault_jwt_is_revoked(struct vault_work *w);
bool vault_jwt_validate_pem_keys(struct vault_work *w, json_t *pems);

/* State of a signature check on a worker thread. It starts zeroed and persists across reruns of the
 * request's handler. */
struct vault_signature {
    struct jwt_parts parts;
    struct span *pems;
    struct oidc_key *keys;
    size_t n_pems, n_keys;
    bool checked, valid;
};
/* Verifies the signature against PEM keys or a JSON Web Key Set, on a worker thread. Returns true
 * once the check has finished; s->valid then holds the result. */
bool vault_jwt_verify_signature(struct vault_work *w, struct vault_signature *s, json_t *pems,
                                const char *key_set);
/* True if the claim matches wanted. Either may be an array, in which case any matching element
 * suffices. */
bool vault_claim_matches(struct vault_work *w, json_t *wanted, json_t *claim, bool globs);
