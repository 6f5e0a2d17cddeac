/* vault: the HashiCorp Vault API (api/vault), on its own listeners and on the native ones.
 *
 * Vault clients read and write the secrets of node/secrets. Their tokens and AppRoles are keys in
 * the store (core/bearer). The transit engine uses keys that are encrypted with a root key.
 *
 * Small differences from Vault 2.0.1: the lists of mounts have "secret/" even on a new server, but
 * not "identity/" or "agent-registry/". There is no policy "default-ceiling".
 * sys/internal/ui/mounts reports KV version 2 for an unknown mount, because the first write creates
 * the namespace. A tune refuses audit_non_hmac keys and lists of headers unless they are empty. A
 * "/32" in token_bound_cidrs and a final line break in jwt_validation_pubkeys are read back as
 * written. Errors and warnings can have other texts. */
#pragma once
#include <stdbool.h>
#include "base/arena.h"
#include "base/err.h"

struct call;
struct bearer_token;
struct http_request;
struct node;
struct secret_access;
struct subsystem;

extern const struct subsystem vault_subsystem; /* must be listed after secrets_subsystem */

/* Handles a Vault request on the native listener, where every route requires authentication. */
void vault_handle_native_request(struct call *call, const struct http_request *r);

/* True if a "deny" in the policy of one of the user's roles forbids the access. */
bool vault_denies_access(struct node *n, struct span user, const struct secret_access *access);
/* True if the token's user has lost a role whose Vault policy contains a "deny" rule. That rule
 * still binds the token, and only Vault's API enforces it. A policy that cannot be parsed counts as
 * containing one. `t` must be a token that gets its permissions from its user's roles. */
bool vault_token_has_deny_rule(struct node *n, const struct bearer_token *t);
/* Adds the user's present roles to t->user_roles. Returns true if the token has changed. */
bool vault_token_record_roles(struct node *n, struct bearer_token *t, struct arena *arena);

struct vault_failing_lease {
    const char *id, *account, *error;
};
/* Finds a lease whose account the leader has repeatedly failed to drop. */
bool vault_find_failing_lease(struct node *n, struct arena *arena, struct vault_failing_lease *out);
