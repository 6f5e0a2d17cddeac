/* own_keys: keeps commands that overwrite a key range from overwriting the server's secrets,
 * encryption keys and CAs. */
#pragma once
#include "cli/client.h"

/* Refuses to overwrite a key range that holds secrets, encryption keys or CAs on the server, even
 * if the user selected them deliberately. The server could not decrypt replacements that come from
 * another cluster. Returns an exit status. */
int cli_reject_write_if_range_has_secrets(const struct options *o, struct span key, struct span end,
                                          struct arena *arena);
