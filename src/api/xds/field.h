/* field: macros that write protobuf messages as nested expressions.
 *
 * Each macro returns the bytes of one field, allocated in the arena named `a`. The first argument
 * is the field's name in the .proto file and serves only as documentation. The second is the
 * field's number. */
#pragma once
#include "api/xds/message.h"

/* Concatenates `parts` and wraps the result as the length-delimited protobuf field `field_number`.
 * If `field_number` is 0, returns the plain concatenation. The array ends after `n` spans, or at a
 * terminator span whose length is SIZE_MAX. */
struct span xds_encode_nested_field(struct arena *a, uint32_t field_number,
                                    const struct span *parts, size_t n);
struct span xds_encode_varint_field(struct arena *a, uint32_t field_number, uint64_t value);
struct span xds_encode_double(struct arena *a, uint32_t field_number, double value);
struct span xds_encode_duration(struct arena *a, uint32_t field_number, uint64_t ms);
/* Returns the last length-delimited field with this number, or an empty span. */
struct span xds_find_protobuf_bytes_field(struct span message, uint32_t field_number);
const char *xds_type_url(enum xds_type type);

#define MSG(name, number, ...)                                                                     \
    xds_encode_nested_field(a, number, (const struct span[]){ __VA_ARGS__, { NULL, SIZE_MAX } },   \
                            SIZE_MAX)
#define ALL(...) MSG(, 0, __VA_ARGS__)
#define LIST(list) xds_encode_nested_field(a, 0, (list).items, (list).n)
#define EMPTY(name, number) MSG(name, number, SPAN_NONE)
#define BYTES(name, number, span) MSG(name, number, span)
#define TEXT(name, number, text) MSG(name, number, span_text(text))
#define INT(name, number, value) xds_encode_varint_field(a, number, value)
#define WRAPPED(name, number, value) MSG(name, number, xds_encode_varint_field(a, 1, value))
#define PERCENT(name, number, value) MSG(name, number, xds_encode_double(a, 1, value))
#define DURATION(name, number, ms) xds_encode_duration(a, number, ms)
#define ANY(name, number, type, ...)                                                               \
    MSG(name, number, TEXT(type_url, 1, "type.googleapis.com/envoy." type),                        \
        MSG(value, 2, __VA_ARGS__))
#define WHEN(condition, field) ((condition) ? (field) : SPAN_NONE)
#define BY_ADS(name, number) MSG(name, number, EMPTY(ads, 3), INT(resource_api_version, 6, 2))
