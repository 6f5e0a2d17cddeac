/* jdoc: a JSON text as a tree in an arena, with every number's text kept.
 *
 * For those who compare or compute exactly, where a double or 64 bits would lose something, and
 * who must not touch jansson's allocator. Strict (RFC 8259): valid UTF-8, no repeated names, no
 * lone surrogates, bounded size, values and depth. A tree lives as long as its arena; strings
 * without escapes and numbers point into the text, which must live as long. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

enum {
    JDOC_BYTES_MAX = 8 << 20,
    JDOC_VALUES_MAX = 1 << 18,
    JDOC_LARGE_BYTES_MAX = 128 << 20, /* of jdoc_read_large */
    JDOC_LARGE_VALUES_MAX = 1 << 21,
    JDOC_DEPTH_MAX = 512,           /* of arrays and objects in one another */
    JDOC_EXPONENT_MAX = 1000000000, /* of a number, and below zero */
};

enum jdoc_type { JDOC_NULL, JDOC_BOOL, JDOC_NUMBER, JDOC_STRING, JDOC_ARRAY, JDOC_OBJECT };

struct jdoc {
    uint8_t type;        /* enum jdoc_type */
    bool truth;          /* BOOL */
    uint32_t mark;       /* 0; whoever reads the tree may keep a number here */
    uint32_t n;          /* ARRAY, OBJECT: children */
    uint32_t place;      /* among the parent's children */
    struct jdoc *parent; /* NULL: the root */
    struct span name;    /* in an object */
    union {
        struct span text; /* STRING: decoded; NUMBER: as it was written */
        struct {
            struct jdoc *items; /* as they stood; an object's name index follows the last one */
            size_t zero;        /* overlays text.len, so an array or object has an empty text */
        };
    };
};

struct jdoc_fault {
    const char *why;  /* a constant */
    size_t place;     /* bytes into the text */
    struct span name; /* that comes twice; of the tree, or the text */
};

/* ERR_BODY_NOT_JSON: fault says why and where. ERR_BODY_TOO_LARGE: too many bytes or values. */
enum err jdoc_read(struct span text, struct arena *arena, struct jdoc **out,
                   struct jdoc_fault *fault) MUST_CHECK;

/* The same for a file, by who can wait for it. */
enum err jdoc_read_large(struct span text, struct arena *arena, struct jdoc **out,
                         struct jdoc_fault *fault) MUST_CHECK;

/* Decodes one quoted JSON string of any size, without checking that it is UTF-8. */
bool jdoc_decode_string(struct span json, struct arena *arena, struct span *out);

/* Returns NULL if the member is missing, or if `object` is NULL or not an object. */
const struct jdoc *jdoc_member(const struct jdoc *object, struct span name);
/* Returns an object's k-th member in the order of names. k must be less than object->n. */
struct jdoc *jdoc_sorted_member(const struct jdoc *object, size_t k);
bool jdoc_is(const struct jdoc *v, enum jdoc_type type);

/* Getters. The object may be NULL or not an object. A field that is missing or has another type
 * reads as NULL, empty, false or the given default. */
const struct jdoc *jdoc_get(const struct jdoc *object, const char *name);
const struct jdoc *jdoc_get_typed(const struct jdoc *object, const char *name, enum jdoc_type type);
struct span jdoc_get_text(const struct jdoc *object, const char *name);
bool jdoc_get_bool(const struct jdoc *object, const char *name);
int64_t jdoc_get_uint(const struct jdoc *object, const char *name, int64_t otherwise);
/* True if v is an integer of 0 or more; see jdoc_decimal_count. v may be NULL. */
bool jdoc_to_uint(const struct jdoc *v, int64_t *out);

/* A total order in which equal means the same value: numbers by value, objects by members. Adds
 * to *steps what was looked at; beyond limit it stops and answers anything. */
int jdoc_compare(const struct jdoc *a, const struct jdoc *b, uint64_t *steps, uint64_t limit);

/* The JSON Pointer (RFC 6901) of v from its root, appended. */
void jdoc_pointer(const struct jdoc *v, struct buf *out);
/* One token, escaped. */
void jdoc_pointer_token(struct span token, struct buf *out);
/* What the pointer (unescaped of percent signs already) leads to from v, or NULL. */
struct jdoc *jdoc_at(struct jdoc *v, struct span pointer, struct arena *arena);

/* As text, without blanks; depth is that of the tree, so JDOC_DEPTH_MAX. */
void jdoc_write(const struct jdoc *v, struct buf *out);
struct span jdoc_serialize(const struct jdoc *v, struct arena *arena); /* the same, into an arena */
void jdoc_write_text(struct span s, struct buf *out);                  /* a string, quoted */

/* ---- numbers: 0.d1d2d3... * 10^exponent, exactly ---- */

struct jdoc_decimal {
    bool negative;      /* never for zero */
    struct span digits; /* from the first that is not 0 to the last; may hold a '.'; zero: empty */
    uint32_t count;     /* of digits without the '.' */
    int64_t exponent;
};

struct jdoc_decimal jdoc_decimal(struct span number);
int jdoc_decimal_compare(struct jdoc_decimal a, struct jdoc_decimal b);
bool jdoc_decimal_whole(struct jdoc_decimal d);
/* As a whole number from 0 on, at most INT64_MAX; false: it is none. */
bool jdoc_decimal_count(struct jdoc_decimal d, int64_t *out);

enum { JDOC_DIVISOR_DIGITS = 18 };
/* Whether value is a whole multiple of by, which is above 0 and has up to so many digits. */
bool jdoc_decimal_multiple(struct jdoc_decimal value, struct jdoc_decimal by);
