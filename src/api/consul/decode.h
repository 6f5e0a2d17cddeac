/* decode: decodes JSON bodies like Go's decoder, driven by tables of fields. Letter case and
 * underscores are ignored when field names are compared. */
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
    SHAPE_UINT64,
    SHAPE_JSON,  /* any value, stored as a pointer into the document */
    SHAPE_ARRAY, /* an array, stored as a pointer into the document */
    /* A field that selects an unsupported kind of check, such as "OSService". If it is set, the
     * field's name is stored for the error message. */
    SHAPE_TARGET,
    SHAPE_EMPTY,   /* a known field that must be empty */
    SHAPE_IGNORED, /* a known field that is ignored */
    SHAPE_CUSTOM,  /* decoded by the field's own callback (`take` in struct member) */
};

struct member {
    const char *name; /* as in Consul's documentation */
    enum shape shape;
    size_t at; /* offset in the destination struct */
    bool (*take)(struct consul_request_parser *r, const struct jdoc *v, void *into);
};

/* Decodes the JSON object v into the struct at `into`, using a table of fields that ends with a
 * NULL name. On error, stores the error response in r and returns false. */
bool consul_decode_object(struct consul_request_parser *r, const struct jdoc *v, const char *name,
                          const struct member *members, void *into) MUST_CHECK;
/* Compares a field name, ignoring case and underscores. */
bool consul_field_name_matches(struct span given, const char *name);
/* Reads a signed integer. */
bool consul_decode_int(struct consul_request_parser *r, const struct jdoc *v, const char *name,
                       int64_t *out) MUST_CHECK;
/* Reads an object whose values are strings. */
bool consul_decode_string_map(struct consul_request_parser *r, const struct jdoc *v,
                              const char *name, const struct catalog_pair **out,
                              size_t *n) MUST_CHECK;
bool consul_reject_wrong_json_type(struct consul_request_parser *r, const struct jdoc *v,
                                   const char *name, const char *expected_type);
/* True for null, false, 0, "" and "default", and for arrays and objects that hold only such
 * values. */
bool consul_json_is_empty_or_default(const struct jdoc *v);
/* Returns the session ID in lower case, as it is stored. Clients may send either case. */
struct span consul_lowercase_session_id(struct span id, struct arena *arena);
bool consul_parse_json_body(struct consul_request_parser *r, const struct jdoc **out) MUST_CHECK;
