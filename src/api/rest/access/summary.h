/* summary: a role's key ranges, put together again into the grants that they came from. */
#pragma once
#include "core/auth/auth.h"

struct jsonw;

/* Writes the grants as items of a JSON array. Returns for each permission whether it is part of
 * one of them. */
const bool *grants_summarize(struct jsonw *w, struct auth_permissions held, struct arena *arena);
