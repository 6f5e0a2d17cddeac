/* yaml_text: writes JSON values as block-style YAML, and locates values in a YAML text. */
#pragma once
#include "base/buf.h"
#include "wire/jdoc/jdoc.h"

/* Appends a string: without quotes if no YAML version could read it as anything else. */
void yaml_text_write_string(struct span s, struct buf *out);
/* Appends the lines of "name: value", indented by two spaces for each level of depth. */
void yaml_text_write_field(struct span name, const struct jdoc *value, int depth, struct buf *out);

/* Follows a JSON Pointer into the text as far as it can, and returns the position of the last key
 * or list item that it has found. Both numbers count from 1. */
void yaml_text_locate(struct span text, struct span pointer, size_t *line, size_t *column);
