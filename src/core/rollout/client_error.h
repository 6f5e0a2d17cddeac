/* client_error: restricts a client's error text to users who may read what the client reads.
 *
 * The text may quote the client's values. It is copied into gate results, region reports and the
 * rollout's log, always as the end of a reason. A tag in front of it names the client's keys. */
#pragma once
#include "base/arena.h"
#include "base/span.h"

#define CLIENT_ERROR_HIDDEN "(hidden: you may not read everything that this client subscribes to)"

/* Prepends a tag that restricts the error text to users who can read `key`, or all keys below it if
 * `prefix` is set. */
struct span client_error_tag_with_key(struct span error, struct span key, bool prefix,
                                      struct arena *arena);

/* Returns true if the caller may read the range. `end` is empty for a single key. */
typedef bool client_error_allows(const void *context, struct span key, struct span end);
/* Returns the text without its tag. Replaces the error with CLIENT_ERROR_HIDDEN if `allows` refuses
 * the tag's keys. If `allows` is NULL, the error is kept. */
struct span client_error_redact_if_denied(struct span text, client_error_allows *allows,
                                          const void *context, struct arena *arena);
