/* yaml_text: writes JSON values as block-style YAML. */
#pragma once
#include "base/buf.h"
#include "wire/jdoc/jdoc.h"

/* Appends a string. The quotes are omitted if every YAML version reads the unquoted text as that
 * same string. */
void yaml_text_write_string(struct span s, struct buf *out);
/* Appends the lines of "name: value", indented by two spaces for each level of depth. */
void yaml_text_write_field(struct span name, const struct jdoc *value, int depth, struct buf *out);
