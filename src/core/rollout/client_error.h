/* client_error: hides a client's error message from users who may not read that client's configs.
 *
 * The message may quote config values. It is copied into gate results, region reports and the
 * rollout's log, always at the end of the text. A tag in front of the message names the keys that a
 * user must be able to read in order to see it. */
#pragma once
#include "base/arena.h"
#include "base/span.h"

#define CLIENT_ERROR_HIDDEN "(hidden: you may not read everything that this client subscribes to)"

/* Prepends a tag that restricts the error text to users who can read `readable_key`, or all keys
 * below it if `is_prefix` is set. */
struct span client_error_prepend_tag(struct span error, struct span readable_key, bool is_prefix,
                                     struct arena *arena);

/* Returns true if the caller may read the range. `end` is empty for a single key. */
typedef bool client_error_allows(const void *context, struct span key, struct span end);
/* Returns `tagged_error` without its tag. The message after the tag is replaced with
 * CLIENT_ERROR_HIDDEN if the caller is not allowed to see it; any text before the tag is kept.
 *
 * The tag, added by client_error_prepend_tag, names a key or prefix, and the
 * callback `allows` decides whether the caller may read that. If `allows` is NULL, the message is
 * never hidden. */
struct span client_error_redact_unless_authorized(struct span tagged_error,
                                                  client_error_allows *allows, const void *context,
                                                  struct arena *arena);
