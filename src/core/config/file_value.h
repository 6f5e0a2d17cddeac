/* file_value: distinguishes binary values in exports from JSON configs that look like them. */
#pragma once
#include "wire/jdoc/jdoc.h"

/* True if a JSON config would be mistaken for a binary value in an export. That is the case if it
 * is {"$bytes": STRING}, possibly nested in {"$json": ...} wrappers. An export wraps such a config
 * in one more {"$json": ...}, and an import removes one wrapper. */
bool export_json_could_be_mistaken_for_binary(const struct jdoc *v);
