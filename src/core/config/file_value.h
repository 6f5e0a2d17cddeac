/* How exports and imports tell a binary value from a JSON config that looks like one. */
#pragma once
#include "wire/jdoc/jdoc.h"

/* True for {"$bytes": STRING}, also inside any number of {"$json": ...}. An export wraps such a JSON
 * config in one more {"$json": ...}, and an import removes one. */
bool file_value_needs_wrapper(const struct jdoc *v);
