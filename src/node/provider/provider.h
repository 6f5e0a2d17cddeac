/* provider: resolves ${vault:path#field} and ${env:NAME} references for callers that may read the
 * key "confman/outside/vault/path" or "confman/outside/env/NAME". The values stay in this member's
 * memory and never enter the log or the store. */
#pragma once
#include "node/host/host.h"

extern const struct subsystem providers_subsystem;

bool secret_provider_is_configured(const struct node *n, struct span name);
/* Resolves a reference. *data receives JSON in the loop iteration's arena. On failure, *why is an
 * error text to be printed after the reference.
 *
 * If Vault must be queried first, this function fails and suspends the call. The API handler then
 * discards its response, and the request runs again when Vault has answered. */
enum err secret_provider_resolve_reference(struct call *call, struct span name, struct span path,
                                           struct span *data, const char **why) MUST_CHECK;
struct referenced_secret;
/* Authorizes the caller, and reads the environment variable or external Vault secret that `s`
 * names. Never suspends the call, and writes no audit record. See struct referenced_secret. */
enum err secret_provider_read_nonblocking(struct call *call,
                                          struct referenced_secret *s) MUST_CHECK;
