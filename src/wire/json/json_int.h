/* json_int: declarations shared by the files of wire/json. */
#pragma once
#include "wire/json/json.h"

struct json_read_limits {
    size_t bytes, values; /* a text that exceeds either limit is rejected */
    bool repeated_names;  /* accept duplicate field names; the last one wins */
};
extern const struct json_read_limits json_read_limits; /* the limits of jsonr_read */
struct alloc *json_allocator(void);                    /* Returns the allocator set by jsonr_use. */
enum err json_parse_with_limits(struct span text, const struct json_read_limits *limits,
                                json_t **out, char *why) MUST_CHECK;
