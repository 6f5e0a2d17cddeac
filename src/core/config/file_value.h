/* file_value: an export writes a binary value as {"$bytes": STRING}. This module detects JSON
 * configs that have the same form, so that they are not mistaken for binary values. */
#pragma once
#include "wire/jdoc/jdoc.h"

/* True if a JSON config would be mistaken for a binary value, which an export writes as {"$bytes":
 * STRING}. That is the case if the config has this form, possibly nested in {"$json": ...}
 * wrappers. To mark such a config as JSON, an export adds one more {"$json": ...} wrapper, and an
 * import removes one. */
bool export_json_looks_binary(const struct jdoc *v);
