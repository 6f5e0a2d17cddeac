/* own_keys: protects secrets, encryption keys and CAs from commands that replace a range. */
#pragma once
#include "cli/client.h"

/* Fails if the range includes secrets, encryption keys or CAs on the server, even if it selects
 * them deliberately. Copies from another cluster could not be decrypted here. Returns an exit
 * status. */
int reserved_keys_check_overwrite(const struct options *o, struct span key, struct span end,
                                  struct arena *arena);
