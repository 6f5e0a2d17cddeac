/* yaml: reads and writes all YAML files. A document becomes JSON text with the same meaning.
 *
 * Types follow the core schema of YAML 1.2; quoted scalars and all keys are strings. !!binary
 * becomes {"$bytes": "base64"}. Aliases and merge keys (<<) are expanded. Empty documents are
 * skipped. Refused are: a second document, repeated keys, tags other than !!str and !!binary,
 * infinity and NaN, and, after "%YAML 1.1", plain scalars that mean something else in that version.
 * A file that is written for another program is read with that program's rules, as a dialect.
 * Parsing uses libyaml, whose heap memory is freed before returning. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "wire/jdoc/jdoc.h"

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

/* The same for a text that may have several documents. Separates them by commas, and counts them
 * in *n. If n is NULL, a second document is refused. */
enum err yaml_json_documents(struct span text, const struct yaml_number_filter *filter,
                             struct buf *json, size_t *n, char *why) MUST_CHECK;

/* Follows a JSON Pointer into the text as far as it can, and returns the position of the last key
 * or list item that it has found. Both numbers count from 1. */
void yaml_locate_json_pointer(struct span text, struct span pointer, size_t *line, size_t *column);

/* ---- dialects ---- */

struct yaml_scalar {
    struct span text; /* followed by a zero byte */
    const char *tag;  /* other than !!str; or NULL */
    bool plain;       /* it has neither quotes nor the tag !!str */
    size_t line;
};

/* Each callback returns NULL, or an error message. Its arguments are valid only during the call. */
struct yaml_dialect {
    const char *(*write_key)(void *context, const struct yaml_scalar *key, struct buf *name);
    const char *(*write_value)(void *context, const struct yaml_scalar *value, struct buf *json);
    const char *(*take_document)(void *context, struct span json); /* always an object */
    void *context;
    bool merges;             /* if false, << is an ordinary key */
    bool old_line_breaks;    /* U+0085, U+2028 and U+2029 end a line; if false, they are refused */
    size_t copied_bytes_max; /* by anchors, aliases and merges */
};

struct yaml_error {
    size_t line, column;
    bool is_syntax;
    char why[YAML_WHY_MAX];
};

/* Reads any number of documents, each a mapping or null. Unlike yaml_json, it accepts aliases of
 * and as keys, several << in a mapping, !!map and !!seq. Returns false after filling *error. */
bool yaml_read_dialect(struct span text, const struct yaml_dialect *dialect, struct alloc *alloc,
                       struct yaml_error *error) MUST_CHECK;

/* ---- settings files, in which the setting decides the type of its value ---- */

enum yaml_item_kind { YAML_ITEM_SCALAR, YAML_ITEM_LIST, YAML_ITEM_MAPPING };

struct yaml_item {
    enum yaml_item_kind kind;
    struct yaml_scalar key;   /* in a mapping, where it may be repeated, or be << */
    struct yaml_scalar value; /* of a scalar; tags other than !!str are dropped */
    const struct yaml_item *first, *next;
};

enum { YAML_SETTINGS_BYTES_MAX = 1 << 20 };

/* *out is one mapping with the entries of all documents, in the arena. Returns false after filling
 * *error. */
bool yaml_read_settings(struct span text, struct arena *arena, struct yaml_item *out,
                        struct yaml_error *error) MUST_CHECK;

/* ---- writing, in block style, so that YAML 1.1 and 1.2 read the same strings ---- */

enum { YAML_BLOCKS_MAX = 32 }; /* what is nested deeper is written on one line */

enum yaml_style {
    YAML_QUOTED, /* Strings have quotes. 1e5 becomes 1.0e+5, which YAML 1.1 reads as a number. */
    YAML_PLAIN,  /* The same, but strings have quotes only where they need them. */
    YAML_SOURCE, /* For files that people edit: plain, with "|" blocks, and numbers unchanged. */
};

/* Appends a string, with quotes if it needs them. What is not UTF-8 becomes U+FFFD. */
void yaml_write_string(struct span s, struct buf *out);
/* Appends a key and its colon. The caller has indented it by two spaces for each level of depth. */
void yaml_write_key(struct span name, int depth, struct buf *out);
/* Appends the lines that follow the colon of a key at this depth. */
void yaml_write_value(const struct jdoc *v, int depth, enum yaml_style style, struct buf *out);
/* The same for JSON text that cannot be parsed into a tree. It stays JSON. */
void yaml_write_json(struct span json, struct buf *out);
void yaml_write_file(const struct jdoc *object, enum yaml_style style, struct buf *out);
