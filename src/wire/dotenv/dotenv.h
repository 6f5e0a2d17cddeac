/* dotenv: files of NAME=value lines, as shells and many programs read them.
 *
 * A line is empty, a comment (#), or [export ]NAME=VALUE: NAME of letters, digits, "_", "." and
 * "-". A value is bare (up to the end of the line or " #", without blanks around it), 'as it is',
 * or "with \n \r \t \" \\ \$ \` escapes"; quoted ones may go over lines, and follow one another.
 * Outside of '' $NAME and ${NAME} are the value that the file has given NAME before, ${NAME:-text}
 * is text when there is none. Every other ${...} is left as a reference to a config; "${" that is
 * meant as text comes out as "$${" (docs/configs/values.md). */
#pragma once
#include <stddef.h>
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

enum { DOTENV_GROWN_MAX = 16 << 20 }; /* bytes of values that stand in others */

struct dotenv_error {
    const uint8_t *at; /* in the text, or at its end */
    const char *why;
};

/* Calls `each` for every variable; the value is valid until it returns. Errors: ERR_BODY_NOT_JSON
 * for the syntax, and ERR_BODY_TOO_LARGE if variables expand beyond DOTENV_GROWN_MAX.
 * On success, *error is the first place that other parsers read differently, if `why` is set. */
enum err dotenv_read(struct span text, struct buf *scratch,
                     void (*each)(void *context, struct span name, struct span value),
                     void *context, struct dotenv_error *error) MUST_CHECK;

#define DOTENV_UNPORTABLE "# dotenv libraries, unlike shells, may misread the value of "

/* Appends a line that sh reads as this very value, which has no NUL. It has quotes only if needed,
 * because docker --env-file keeps them. If no spelling gives the same value in python-dotenv and
 * Node's dotenv too, a comment of DOTENV_UNPORTABLE and the name comes first. */
void dotenv_write(struct buf *out, struct span name, struct span value);
