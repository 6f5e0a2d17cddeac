/* summary: a role's key ranges, put together again into the grants that they came from. */
#pragma once
#include "core/auth/auth.h"

struct grant;
struct jsonw;

/* Writes the grants as items of a JSON array. Returns for each permission whether it is part of
 * one of them. */
const bool *grants_summarize(struct jsonw *w, struct auth_permissions held, struct arena *arena);
/* Writes the revoked grant if there is one, or else the given permissions, into an empty buffer as
 * "read, write on shop/ in prod". */
void grants_describe(struct buf *out, struct auth_permissions given, const struct grant *revoked,
                     struct arena *arena);
