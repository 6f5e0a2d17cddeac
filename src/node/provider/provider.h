/* provider: ${vault:path#field} and ${env:NAME}: values from outside, for callers who may read the
 * key "confman/outside/vault/path" or "confman/outside/env/NAME". They are kept in this member's
 * memory alone, never in the log or in the store. */
#pragma once
#include "node/host/host.h"

extern const struct part providers_part;

bool provider_exists(const struct node *n, struct span name);
/* *data is JSON, in the turn's arena; why continues a sentence that begins with the reference.
 * When Vault has to be asked first, it fails and puts a work on the call. The door then drops its
 * answer, and the call's request is made again when Vault has answered. */
enum err provider_lend(struct call *call, struct span name, struct span path, struct span *data,
                       const char **why) MUST_CHECK;
