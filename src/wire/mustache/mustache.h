/* mustache: logic-less templates (mustache(5)) over JSON values, for configuration files.
 *
 * Variables, sections, inverted sections, comments and delimiters follow the specification, with
 * two differences: nothing is escaped for HTML, and a variable that is missing or null is an error.
 * Partials and inheritance are refused. A value is never read as a template.
 *
 * Names have these extensions: a.[b.c] for a part with dots or spaces, list.0 for an item, a
 * section over object.* for each member, and @key, @index, @first and @last inside a loop.
 * Missing values, null, false, 0, "" and [] are false. */
#pragma once
#include "base/arena.h"
#include "wire/json/json.h"

enum {
    MUSTACHE_BYTES_MAX = 1 << 20, /* of a template */
    MUSTACHE_DEPTH_MAX = 32,      /* of sections in one another */
    MUSTACHE_OUTPUT_MAX = 16 << 20,
    MUSTACHE_STEPS_MAX = 1 << 23, /* tags and loop turns of one rendering */
};

enum mustache_kind { MUSTACHE_TEXT, MUSTACHE_VARIABLE, MUSTACHE_SECTION, MUSTACHE_INVERTED };

struct mustache_tag {
    enum mustache_kind kind;
    struct span text;   /* the literal text, or the name as it was written */
    struct span *parts; /* of the name, without a final "*"; "." has none */
    size_t n_parts;
    bool each_member; /* the name ends with "*" */
    bool at_root;     /* no enclosing section supplies names */
    size_t line;
    size_t end; /* the index of the next tag that is not inside this one */
};

struct mustache {
    struct mustache_tag *tags;
    size_t n;
};

struct mustache_fault {
    size_t line;
    struct span name; /* may be empty */
    const char *why;  /* a constant, which reads as a sentence after the name */
};

/* The result is in the arena and points into `text`. */
bool mustache_parse(struct span text, struct arena *arena, struct mustache *out,
                    struct mustache_fault *fault);

/* Called for a variable without a value. `scope` is the object that has the first part of its name,
 * or NULL. If it returns true, the variable is skipped instead of ending the rendering. */
typedef bool mustache_excuse(void *context, json_t *scope, const struct mustache_tag *tag);

/* Appends the output. `data` is as from jsonr_read_lossless. `excuse` may be NULL. */
bool mustache_render(const struct mustache *template, json_t *data, mustache_excuse *excuse,
                     void *context, struct buf *out, struct mustache_fault *fault);
