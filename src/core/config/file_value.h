/* file_value: distinguishes binary values in exports from JSON configs that look like them. */
#pragma once
#include "wire/jdoc/jdoc.h"

/* True for {"$bytes": STRING}, also inside any number of {"$json": ...}. An export wraps such a
 * JSON config in one more {"$json": ...}, and an import removes one. */
bool file_value_needs_wrapper(const struct jdoc *v);
