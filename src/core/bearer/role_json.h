/* role_json: converts an AppRole to JSON from the binary form that cluster versions below 8 store.
 * It does no I/O. */
#pragma once
#include "core/bearer/bearer.h"
#include "wire/json/json.h"

/* Returns a new reference to the role's record. */
json_t *bearer_role_to_json(const struct bearer_role *r);
