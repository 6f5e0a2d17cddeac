/* spring_int: merges Spring's property sources into one YAML, properties or JSON file. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "wire/json/json.h"

enum spring_format { SPRING_SOURCES, SPRING_YAML, SPRING_PROPERTIES, SPRING_JSON };
enum spring_kind { SPRING_TEXT = 't', SPRING_LITERAL = 'l' }; /* a literal is a number or boolean */
enum { SPRING_NODE_COST = 128 }; /* bytes charged for each value that is kept in memory */
/* Copies of each property name that are in memory at once while sources are merged. */
enum { SPRING_NAME_COPIES = 4 };

#define SPRING_TOO_LARGE                                                                           \
    "the properties of this application exceed 64 MiB or --answer-bytes-max: shorten the names "   \
    "in its JSON configs, or use fewer configs and references"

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
