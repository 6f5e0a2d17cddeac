/* codec: decoding helpers shared by the files of this folder. */
#pragma once
#include "core/region/region.h"

/* Read a varint or a length-prefixed string, and accept only the shortest encoding. Equal records
 * must have equal bytes to get equal chain hashes. */
bool region_read_varint(struct span *in, uint64_t *out);
bool region_read_sized(struct span *in, struct span *out);
