/* take: strict sequential decoding of data written with the buf functions. The first error sets
 * `bad`, and all later reads return zero or empty, so the caller checks only once, at the end. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/span.h"

struct decoder {
    struct span rest;
    struct arena *arena; /* for decoders that allocate; may be NULL */
    bool bad;
};

uint8_t decoder_read_bounded_u8(struct decoder *f, uint8_t max_value);
/* Reads a fixed-width 64-bit integer, as buf_u64 writes it. */
uint64_t decoder_read_u64(struct decoder *f);
/* Reads a varint, which must be in its shortest form. */
uint64_t decoder_read_varint(struct decoder *f);
/* Reads a length-prefixed byte string of at most max_len bytes. */
struct span decoder_read_length_prefixed(struct decoder *f, size_t max_len);
/* Reads an item count. Fails if it exceeds max, or if the remaining input cannot hold that many
 * items of at least min_bytes_per_item bytes. */
size_t decoder_read_item_count(struct decoder *f, size_t max, size_t min_bytes_per_item);
/* True if all input was consumed without error. */
bool decoder_consumed_all_input(const struct decoder *f);

/* Writes a length-prefixed byte string, and asserts that it has at most max bytes. */
void buf_put_length_prefixed(struct buf *out, struct span s, size_t max);
