/* vault: the HashiCorp Vault API (api/vault), on its own listeners and on the native ones.
 *
 * Vault clients read and write the secrets of node/secrets. Their tokens and AppRoles are keys in
 * the store (core/bearer). The transit engine uses keys that are encrypted with a root key. */
#pragma once

struct call;
struct http_request;
struct subsystem;

extern const struct subsystem vault_subsystem; /* must be listed after secrets_subsystem */

/* Handles a Vault request on the native listener, where every route requires authentication. */
void vault_handle_native_request(struct call *call, const struct http_request *r);
