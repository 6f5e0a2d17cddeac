/* scan: JSON syntax (RFC 8259), for code that builds a tree. jdoc and core/flag use it.
 *
 * On a syntax error, a function sets `why`, leaves `at` at the error, and returns false. The caller
 * limits the depth and the number of values, and decides about repeated names. */
#pragma once
#include "wire/jdoc/jdoc.h"

struct json_scan {
    struct span text;
    size_t at;           /* the offset of the next byte */
    struct arena *arena; /* for strings with escapes; other results point into the text */
    const char *why;     /* NULL until an error occurs */
    bool any_exponent;   /* also accept exponents beyond JDOC_EXPONENT_MAX */
};

/* Returns the next byte, or -1 at the end of the text. */
static inline int json_scan_peek(const struct json_scan *s)
{
    return s->at < s->text.len ? s->text.data[s->at] : -1;
}

static inline bool json_scan_fail(struct json_scan *s, const char *why)
{
    s->why = why;
    return false;
}

/* Checks that the text is UTF-8, and advances to the start of the top-level JSON value. */
bool json_scan_begin(struct json_scan *s);
/* Checks that only white space follows the value. */
bool json_scan_expect_end_of_input(struct json_scan *s);
/* Reads a string, number, boolean or null into *out, whose value must be zeroed. */
bool json_scan_scalar(struct json_scan *s, struct jdoc *out);
/* Reads the name of an object's field, and advances to its value. */
bool json_scan_field_name(struct json_scan *s, struct span *name);

/* These iterate over an array or object whose closing bracket is `end`. Call the first at the
 * opening bracket, and the second after each child. They return true if another child follows.
 * Otherwise they have either consumed the closing bracket or set `why`. */
bool json_scan_first_child(struct json_scan *s, int end);
bool json_scan_next_child(struct json_scan *s, int end);
