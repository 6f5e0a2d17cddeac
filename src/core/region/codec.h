/* codec: decoding helpers shared by the files of this folder. */
#pragma once
#include "core/region/region.h"

/*
 * Reads a varint, and accepts only its shortest encoding. Regions compare records by hash, so equal
 * records must have equal bytes.
 */
bool region_read_varint(struct span *in, uint64_t *out);
/* Reads a length-prefixed string, and accepts only the shortest encoding of the length. */
bool region_read_length_prefixed(struct span *in, struct span *out);
