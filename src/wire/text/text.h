/* text: checks and normalizes UTF-8 text, and finds positions in it. io/charset converts files in
 * other encodings first. */
#pragma once
#include "base/arena.h"

/* Some editors and PowerShell put a byte order mark before UTF-8. */
static inline struct span text_without_mark(struct span text)
{
    return span_from(text, span_starts(text, SPAN("\xef\xbb\xbf")) ? 3 : 0);
}

/* Returns the encoding that a byte order mark at the start names, or NULL. */
const char *text_marked_encoding(struct span bytes);
/* True if some of the bytes are a UTF-8 character other than ASCII. */
bool text_has_multibyte_utf8(struct span bytes);

/* Checks that the text is UTF-8, and removes a byte order mark. If all lines end with CRLF, or all
 * with CR, they get LF, so that quoted values of several lines contain no CR. *out points into the
 * input or the arena. Returns NULL, or an error message in the arena. */
const char *text_normalize(struct span in, struct arena *arena, struct span *out);

/* Returns "line L, column C: why" for the position just after the text `before`. */
const char *text_error_after(struct span before, const char *why, struct arena *arena);
/* Finds the line and the column, in characters, of a byte of UTF-8 text. Both count from 1. */
void text_offset_to_line_column(struct span text, size_t offset, size_t *line, size_t *column);
