/* rule: what the routes of guards and environments share. */
#pragma once
#include "core/kv/kv.h"
#include "wire/json/json.h"

/* Writes the field "warning" if the JSON object `after` lacks fields that `before` had. A PUT
 * replaces the whole object, which is easy to overlook. `before` may be NULL. */
void rest_write_dropped_fields(struct jsonw *w, const struct kv_version *before, struct span after,
                               struct arena *arena);
