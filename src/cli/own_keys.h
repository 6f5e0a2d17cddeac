/* own_keys: protects secrets, encryption keys and CAs from commands that replace a range. */
#pragma once
#include "cli/client.h"

/* Refuses if the server has such keys in the range, even if the range names them: another cluster's
 * copies cannot be decrypted in their place. Returns an exit status. */
int own_keys_check_overwrite(const struct options *o, struct span key, struct span end,
                             struct arena *arena);
