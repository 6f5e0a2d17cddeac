/* json: reading by jansson (strict: no repeated names, bounded depth and size), writing straight
 * into a buffer.
 *
 * jansson has one allocator for the whole process, and an allocator belongs to one thread: only
 * the thread that called jsonr_use or jsonr_use_on_thread may read JSON or change a json_t. Any
 * thread may write. */
#pragma once
#include <jansson.h>
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "base/text.h"

enum {
    JSONR_BYTES_MAX = 8 << 20,
    JSONR_VALUES_MAX = 1 << 18, /* names too; each takes up to some 150 bytes of memory */
    JSONR_DEPTH_MAX = JSON_PARSER_MAX_DEPTH, /* of arrays and objects: 2048 */
    JSONR_WHY_MAX = 200,
    /* Limits for the files and responses that the command line reads. */
    JSONR_FILE_BYTES_MAX = 256 << 20,
    JSONR_FILE_VALUES_MAX = 8 << 20,
};

/* Before anything else: where jansson gets its memory, for the whole process. What was read before
 * must have been given back. */
void jsonr_use(struct alloc *alloc);
/* Gives the calling thread its own allocator, until it passes NULL. In between, it must free all
 * values that it creates, and must not change others. */
void jsonr_use_on_thread(struct alloc *alloc);

/* One JSON value of any type (RFC 8259), and nothing behind it. *out is the caller's, to be given
 * to json_decref. ERR_BODY_NOT_JSON: why (JSONR_WHY_MAX bytes) tells the place and the reason; also
 * for a repeated name, a name with NUL, too much depth, a whole number that 64 bits do not hold, or
 * another that a double does not. ERR_BODY_TOO_LARGE: too many bytes or values; why is left
 * alone. Whole numbers stay exact; strings may contain NUL and are valid UTF-8. */
enum err jsonr_read(struct span text, json_t **out, char *why) MUST_CHECK;

/* The same, and numbers keep their digits, however many, until jsonr_write_lossless writes them.
 * Those that jansson would print in other words (1.50, 1e3, -0, more than 18 digits) are strings to
 * its functions; strings are to be had by jsonr_append_as_plain_string_or_json. */
enum err jsonr_read_lossless(struct span text, json_t **out, char *why) MUST_CHECK;
void jsonr_write_lossless(const json_t *value, struct buf *out);
/* Like jsonr_read_lossless, but the last of repeated names counts. A server's response can contain
 * them, because it has a flag's definition as it was written. It has the higher limits of a
 * file. */
enum err jsonr_read_with_duplicates(struct span text, json_t **out, char *why) MUST_CHECK;
/* A string to put into what was read so; NULL: it is not UTF-8. */
json_t *jsonr_new_string(struct span s);
/* Appends a string as it is, everything else as JSON. */
void jsonr_append_as_plain_string_or_json(const json_t *value, struct buf *out);
/* For the command line: larger texts; exact: as jsonr_read_lossless. */
enum err jsonr_parse_file_contents(struct span text, bool exact, json_t **out,
                                   char *why) MUST_CHECK;

/* Appends what a merge patch (RFC 7396) makes of an object. ERR_BODY_NOT_JSON: one of them is no
 * JSON object; ERR_BODY_TOO_LARGE: as jsonr_read. */
enum err jsonr_merge(struct span object, struct span patch, struct buf *out) MUST_CHECK;
void jsonr_write(const json_t *value, struct buf *out); /* compact; numbers as they were typed */
/* Compact JSON for people: each member on a line of its own, by blanks more a level. */
void jsonw_indent(struct span json, size_t by, struct buf *out);

/* Cuts the first value off the front of a text that holds several: an object up to its closing
 * brace, or, when something else comes first, all there is. Only white space: empty. Whether it is
 * JSON, jsonr_read tells. */
struct span jsonr_first(struct span *text);

/* ---- getters: a value that is missing or has another type reads as empty, 0 or false ----
 * The object may be NULL or not an object. Results point into the tree. */

struct span jsonr_string_to_span(const json_t *string);
struct span jsonr_get_text(const json_t *object, const char *name);
const char *jsonr_get_string(const json_t *object, const char *name);
long long jsonr_get_integer(const json_t *object, const char *name);
bool jsonr_get_bool(const json_t *object, const char *name);

/* ---- writing: commas and quotes are seen to; what opens must be closed ---- */

struct jsonw {
    struct buf *out;
    bool comma;        /* something stands before in this array or object */
    bool long_escapes; /* write a newline as \u000a instead of \n, and so on; do not escape DEL */
    bool keeps_invalid_utf8;
};
void jsonw_open(struct jsonw *w, struct buf *out);
/* Writes strings exactly as jdoc_write_text does. Catalog records need this, because they are
 * compared byte by byte with those that earlier releases stored. */
void jsonw_open_record(struct jsonw *w, struct buf *out);
void jsonw_object(struct jsonw *w);
void jsonw_object_end(struct jsonw *w);
void jsonw_array(struct jsonw *w);
void jsonw_array_end(struct jsonw *w);
void jsonw_name(struct jsonw *w, const char *name);
void jsonw_key(struct jsonw *w, struct span name); /* a name that is no constant; as jsonw_text */
void jsonw_text(struct jsonw *w, struct span s);   /* what is not UTF-8 becomes U+FFFD */
void jsonw_number(struct jsonw *w, int64_t v);
void jsonw_bool(struct jsonw *w, bool v);
void jsonw_raw(struct jsonw *w, struct span json); /* JSON text as it is */
void jsonw_time(struct jsonw *w, int64_t ms);      /* since 1970: RFC 3339, UTC, milliseconds */

/* Each writes one field: the name, then the value or the opening bracket. */
void jsonw_put_text(struct jsonw *w, const char *name, struct span value);
void jsonw_put_string(struct jsonw *w, const char *name, const char *value);
void jsonw_put_number(struct jsonw *w, const char *name, int64_t value);
void jsonw_put_bool(struct jsonw *w, const char *name, bool value);
void jsonw_put_time(struct jsonw *w, const char *name, int64_t ms);
void jsonw_put_raw(struct jsonw *w, const char *name, struct span json);
void jsonw_put_texts(struct jsonw *w, const char *name, const struct span *values, size_t n);
void jsonw_put_object(struct jsonw *w, const char *name);
void jsonw_put_array(struct jsonw *w, const char *name);
/* Writes all members of a jansson object into the open object. */
void jsonw_put_members(struct jsonw *w, const json_t *object);
/* These omit the field if the value is empty, NULL, 0 or false. */
void jsonw_put_bool_if_set(struct jsonw *w, const char *name, bool value);
void jsonw_put_texts_if_set(struct jsonw *w, const char *name, const struct span *values, size_t n);
void jsonw_put_text_if_set(struct jsonw *w, const char *name, struct span value);
void jsonw_put_string_if_set(struct jsonw *w, const char *name, const char *value);
void jsonw_put_number_if_set(struct jsonw *w, const char *name, int64_t value);
