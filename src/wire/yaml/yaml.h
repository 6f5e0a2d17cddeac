/* yaml: converts a YAML document to JSON text with the same meaning.
 *
 * Types follow the core schema of YAML 1.2; quoted scalars and all keys are strings. !!binary
 * becomes {"$bytes": "base64"}. Aliases and merge keys (<<) are expanded. Empty documents are
 * skipped. Refused are: a second document, repeated keys, tags other than !!str and !!binary,
 * infinity and NaN, and, after "%YAML 1.1", plain scalars that mean something else in that version.
 * Parsing uses libyaml, whose heap memory is freed before returning. */
#pragma once
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

enum {
    YAML_BYTES_MAX = 64 << 20,
    YAML_EVENTS_MAX = 1 << 22,
    YAML_DEPTH_MAX = 64, /* nesting depth of mappings and sequences, with aliases expanded */
    /* Anchors, aliases and merges may copy YAML_COPY_BYTES + YAML_COPY_FACTOR * the text's size. */
    YAML_COPY_BYTES = 1 << 20,
    YAML_COPY_FACTOR = 4,
    YAML_TAG_DIRECTIVES_MAX = 100,
    YAML_WHY_MAX = 200,
};

struct yaml_number {
    size_t line, column;       /* counted from 1 */
    struct span written, json; /* as in the text, and as a JSON number */
};

/* Called for each number. If it returns true, the number becomes a string, as it was written. */
struct yaml_number_filter {
    bool (*is_text)(void *context, const struct yaml_number *number);
    void *context;
};

/* Appends to json; an empty text is null. The filter may be NULL. On ERR_BODY_NOT_JSON, why
 * (YAML_WHY_MAX bytes) has the line, the column and the reason, and json may hold partial output.
 * On ERR_BODY_TOO_LARGE, why is not set. */
enum err yaml_json(struct span text, const struct yaml_number_filter *filter, struct buf *json,
                   char *why) MUST_CHECK;
