/* role_json: converts an AppRole from the binary form of cluster versions below 8 to JSON. Pure. */
#pragma once
#include "core/bearer/bearer.h"
#include "wire/json/json.h"

/* Returns a new reference to the role's record. */
json_t *bearer_role_to_json(const struct bearer_role *r);
