/* decode: decodes JSON bodies like Go's decoder, driven by tables of fields. Field names match in
 * any case and with underscores. */
#pragma once
#include "api/consul/consul_int.h"
#include "wire/jdoc/jdoc.h"

struct texts {
    const struct span *items;
    size_t n;
    bool given; /* true if the field was present, even if empty */
};

/* How a field is decoded. */
enum shape {
    SHAPE_TEXT,
    SHAPE_INTEGER,
    SHAPE_BOOLEAN,
    SHAPE_TEXTS,
    SHAPE_DURATION, /* stored as milliseconds */
    SHAPE_TARGET,   /* an unsupported check target; the field's name is stored */
    SHAPE_EMPTY,    /* a known field that must be empty */
    SHAPE_IGNORED,  /* a known field that is ignored */
    SHAPE_CUSTOM,   /* decoded by the take callback */
};

struct member {
    const char *name; /* as in Consul's documentation */
    enum shape shape;
    size_t at; /* offset in the destination struct */
    bool (*take)(struct reading *r, const struct jdoc *v, void *into);
};

/* Decodes the object v into the struct at `into`, using a table that ends with a NULL name. Like
 * the other functions that take r, returns false after storing an error response in r. */
bool consul_decode_object(struct reading *r, const struct jdoc *v, const char *name,
                          const struct member *members, void *into) MUST_CHECK;
/* Reads a signed integer. */
bool take_whole(struct reading *r, const struct jdoc *v, const char *name, int64_t *out) MUST_CHECK;
bool consul_type_error(struct reading *r, const struct jdoc *v, const char *name, const char *type);
/* True for null, false, 0, "" and "default", and for arrays and objects that hold only such
 * values. */
bool is_empty(const struct jdoc *v);
bool read_body(struct reading *r, const struct jdoc **out) MUST_CHECK;
