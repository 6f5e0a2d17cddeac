/* spring_int: encodes Spring's property sources, or merges them into one file. */
#pragma once
#include "api/http/encoder.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "wire/json/json.h"

enum spring_format { SPRING_SOURCES, SPRING_YAML, SPRING_PROPERTIES, SPRING_JSON };
enum spring_kind { SPRING_TEXT = 't', SPRING_LITERAL = 'l' }; /* a literal is a number or boolean */
enum { SPRING_NODE_COST = 128 }; /* bytes charged for each value that is kept in memory */
/* Copies of each property name that are in memory at once while sources are merged. */
enum { SPRING_NAME_COPIES = 4 };
/* Limits the response size plus the work of resolving references. Flattening repeats a name for
 * every value nested under it, so a small config can produce an arbitrarily large response. */
enum { SPRING_BYTES_MAX = 64 << 20 };

#define SPRING_TOO_LARGE                                                                           \
    "the properties of this application exceed 64 MiB or --answer-bytes-max: shorten the names "   \
    "in its JSON configs, or use fewer configs and references"

/* ---- spring_response.c ---- */

/* Selects the properties of one source. The configs of one application and environment can be split
 * over several sources, according to the Spring document that set each property. */
struct spring_filter {
    json_t *numbers; /* maps property names to the numbers of their documents; may be NULL */
    /* The names that `document` may contain. If NULL, selects those outside all documents. */
    json_t *contested;
    json_int_t document;
};

struct spring_config {
    struct spring_config *next;
    struct span key, value; /* the key below the application, and the resolved value */
    uint8_t type;           /* enum kv_type */
};

struct spring_source {
    struct span name;
    struct spring_filter filter; /* for the object at "APPLICATION/"; owns its references */
    struct spring_config *configs;
};

struct spring_response {
    struct encoder encoder; /* must be first */
    enum spring_format format;
    bool placeholders;
    struct span head;              /* the JSON before the field "propertySources" */
    struct spring_source *sources; /* highest precedence first */
    size_t n;
    size_t work;      /* the part of SPRING_BYTES_MAX that reading has used */
    size_t bytes_max; /* limits the body */
};

/* Returns the length of a property name before its first '['. Overrides compare only that part,
 * because a list replaces another list as a whole. */
size_t spring_root_len(struct span name);
/* Converts a config key to a property name, stores it in `name` and returns it. */
struct span spring_set_name(struct buf *name, struct span key);
/* Adds the cost of the lookup to *work. */
bool spring_filter_accepts(struct spring_filter f, struct span name, size_t *work);
struct encoded spring_response_encode(const struct encoder *e, size_t budget, struct arena *arena);
void spring_response_close(struct encoder *e);

/* ---- spring_file.c ---- */

struct spring_file {
    enum spring_format format;
    bool placeholders; /* true to replace ${name} and ${name:default} */
    json_t *sources;   /* an array of objects, with the lowest precedence first */
    size_t budget;     /* bytes of output, memory and work that may be used */
    struct arena *arena;
    struct buf *out;
};

/* Adds a property to an object of spring_file.sources. */
void spring_set_property(json_t *source, struct span name, enum spring_kind kind, struct span value,
                         struct alloc *alloc);
/* Writes the merged file. Fails with ERR_ANSWER_TOO_LARGE, or with ERR_BAD_REQUEST if the format
 * cannot represent the properties. */
enum err spring_file_write(const struct spring_file *file, const char **detail) MUST_CHECK;
