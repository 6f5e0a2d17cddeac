/* spring_int: encodes Spring's property sources, or merges them into one file. */
#pragma once
#include "api/http/encoder.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "wire/json/json.h"

enum spring_format { SPRING_SOURCES, SPRING_YAML, SPRING_PROPERTIES, SPRING_JSON };
/* The type of a property's value: a string, or a literal (a number or boolean). */
enum spring_kind { SPRING_TEXT = 't', SPRING_LITERAL = 'l' };
/* Estimated bytes of memory for one value, counted against the response's size budget. */
enum { SPRING_NODE_COST = 128 };
/* For estimating memory use: the number of copies of each property name that exist at once while
 * property sources are merged. */
enum { SPRING_NAME_COPIES = 4 };
/* Limits the sum of a response's size and the bytes processed to resolve its references. Even a
 * small config can produce a huge response, because each property name repeats the names of all
 * enclosing objects, as in "a.b.c". */
enum { SPRING_BYTES_MAX = 64 << 20 };

#define SPRING_TOO_LARGE                                                                           \
    "the properties of this application exceed 64 MiB or --answer-bytes-max: shorten the names "   \
    "in its JSON configs, or use fewer configs and references"

/* ---- spring_response.c ---- */

/* Selects the properties that belong to one property source. If configs were imported from a
 * multi-document Spring file, they can be split over several sources, according to the document
 * that set each property. */
struct spring_filter {
    /* Maps each property name to the number of the document that set it; may be NULL. */
    json_t *numbers;
    /* NULL, or the set of all property names that appear in profile-specific YAML documents.
     * - If it is NULL, the filter accepts the properties that have no positive document number in
     *   `numbers`.
     * - If it is set, the filter accepts the properties in this set whose document number equals
     *   `document`. */
    json_t *contested;
    json_int_t document;
};

struct spring_config {
    struct spring_config *next;
    /* The key without the application's prefix, and the value with its references resolved. */
    struct span key, value;
    uint8_t type; /* enum kv_type */
};

struct spring_source {
    struct span name;
    /* A JSON config at an application's root key, such as "shop/", holds many properties. This
     * filter selects those that belong to this property source. It owns a reference to each of its
     * json_t objects. */
    struct spring_filter filter;
    struct spring_config *configs;
};

struct spring_response {
    struct encoder encoder; /* must be first */
    enum spring_format format;
    bool placeholders;
    struct span head; /* the start of the JSON response, up to the field "propertySources" */
    struct spring_source *sources; /* highest precedence first */
    size_t n;
    /* Bytes processed while reading the configs; they count against SPRING_BYTES_MAX. */
    size_t work;
    size_t bytes_max; /* maximum size of the response body */
};

/* Returns the length of a property name before its first '['. Only that part decides whether one
 * property overrides another, because a list replaces another list as a whole. */
size_t spring_unindexed_length(struct span name);
/* Converts a config key to a property name, stores it in `name` and returns it. */
struct span spring_config_key_to_property_name(struct buf *name, struct span key);
/* True if the filter selects the property `name`. Adds the cost of the lookup, in bytes, to
 * *cost_bytes. */
bool spring_filter_matches_property(struct spring_filter f, struct span name, size_t *cost_bytes);
struct encoded spring_encode_config_server_response(const struct encoder *e, size_t work_budget,
                                                    struct arena *arena);
void spring_response_free_encoder_state(struct encoder *e);

/* ---- spring_file.c ---- */

struct spring_file {
    enum spring_format format;
    bool placeholders; /* true to replace ${name} and ${name:default} */
    json_t *sources;   /* an array of objects, with the lowest precedence first */
    size_t budget;     /* limit on the total bytes that are written, allocated and scanned */
    struct arena *arena;
    struct buf *out;
};

/* Adds a property to an object of spring_file.sources. */
void spring_set_property(json_t *source, struct span name, enum spring_kind kind, struct span value,
                         struct alloc *alloc);
/* Writes the merged file. Fails with ERR_ANSWER_TOO_LARGE, or with ERR_BAD_REQUEST if the format
 * cannot represent the properties. */
enum err spring_render_merged_config_file(const struct spring_file *file,
                                          const char **detail) MUST_CHECK;
