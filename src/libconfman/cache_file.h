/* cache_file: reads a live copy's cache file without a client. The library does not export it. */
#pragma once
#include <stdbool.h>
#include "base/arena.h"
#include "libconfman/confman.h"

/* Returns false if the file is missing, damaged, or of another environment or prefix. Otherwise
 * free *out with confman_list_free. `environment` may be NULL, as for a copy. */
bool cache_file_list(struct confman *client, const char *path, const char *environment,
                     const char *prefix, struct confman_list **out);
/* Returns the environment of an intact file whose prefix starts with `stem` or "application/".
 * Returns "" if it has another prefix or names no environment, and NULL without such a file. */
const char *cache_file_environment(const char *path, const char *stem, struct arena *arena);
