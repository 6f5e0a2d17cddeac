/* file_value: distinguishes binary values in exports from JSON configs that look like them. */
#pragma once
#include "wire/jdoc/jdoc.h"

/* True if a JSON config would be mistaken for a binary value in an export: it is {"$bytes":
 * STRING}, possibly nested in {"$json": ...} wrappers. An export adds one such wrapper, and an
 * import removes one. */
bool export_json_looks_like_bytes_wrapper(const struct jdoc *v);
