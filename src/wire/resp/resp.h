/* resp: Redis commands and replies, in protocol version 2. */
#pragma once
#include "base/buf.h"

enum { RESP_LINE_MAX = 64 << 10, RESP_BULK_MAX = 512 << 20 };

void resp_encode_command(struct buf *out, const struct span *args, size_t n);
#define RESP_COMMAND(out, ...)                                                                     \
    resp_encode_command(out, (const struct span[]){ __VA_ARGS__ },                                 \
                        sizeof((const struct span[]){ __VA_ARGS__ }) / sizeof(struct span))

/* A reply is a sequence of items; an array is a header item followed by its elements. Integers have
 * the type RESP_TEXT. */
struct resp_item {
    enum { RESP_NIL, RESP_TEXT, RESP_ERROR, RESP_ARRAY } type;
    struct span text; /* points into the input */
    int64_t n;        /* number of elements of an array */
};
enum resp_result { RESP_PARSED, RESP_INCOMPLETE, RESP_MALFORMED };
/* Consumes one item. The input is unchanged unless the result is RESP_PARSED. */
enum resp_result resp_parse_next_item(struct span *in, struct resp_item *out);
