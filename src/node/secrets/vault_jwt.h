/* vault_jwt: what the logins by JWT and by Kubernetes service account token share. */
#pragma once
#include "io/fetch/fetch.h"
#include "node/secrets/vault_int.h"
#include "wire/jwt/jwt.h"

/* A request to the server that a mount is configured with; its texts live in the arena. */
struct vault_fetch {
    struct fetch request;
    const char *token_file; /* read on the thread; if it is there, it replaces the first header */
    enum err err;
};
/* The body of the answer is w->job_result in the next pass. */
bool vault_fetch(struct vault_work *w, struct vault_fetch *f, const char *url, const char *ca_pem);
const char *vault_fetch_problem(struct vault_work *w, const struct vault_fetch *f); /* logs it */
struct span vault_url_base(const char *url); /* without a final slash */

/* The role that a login names; l->role and l->role_key are set. */
bool vault_jwt_role(struct vault_work *w, const char *name, struct vault_login *l);
/* Splits the field "jwt"; returns its claims, which nothing has proven yet. */
json_t *vault_jwt_split(struct vault_work *w, struct jwt_parts *out);
bool vault_jwt_keys_good(struct vault_work *w, json_t *pems);

/* Checks a signature on a thread. Begins zeroed, and lives from pass to pass. */
struct vault_signature {
    struct jwt_parts parts;
    struct span *pems;
    struct oidc_key *keys;
    size_t n_pems, n_keys;
    bool checked, valid;
};
/* True once s->valid is known. The keys are in PEM, or a JSON Web Key Set. */
bool vault_signature_check(struct vault_work *w, struct vault_signature *s, json_t *pems,
                           const char *key_set);
/* Whether the claim, or one of its items, is the wanted value or one of them. */
bool vault_claim_matches(struct vault_work *w, json_t *wanted, json_t *claim, bool globs);
