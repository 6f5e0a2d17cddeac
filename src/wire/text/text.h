/* text: normalizes a text file to UTF-8 with LF line endings. A byte order mark is removed, and
 * UTF-16 with such a mark is converted. If all lines end with CRLF, or all with CR, they are
 * converted to LF, so that multi-line quoted values contain no CR. Nothing else is changed. */
#pragma once
#include <stddef.h>
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

/* Normalizes the file `in`. *out points into the input or into the scratch buffer. Returns
 * ERR_BODY_NOT_JSON if the encoding is not recognized, for example a Windows code page. *why is
 * then a static message, *line is the first invalid line, counted from 1, and *out is the valid
 * text before the error. */
enum err text_normalize_to_utf8_and_lf(struct span in, struct buf *scratch, struct span *out,
                                       const char **why, size_t *line) MUST_CHECK;

/* Finds the line and the column, in characters, of a byte of UTF-8 text. Both count from 1. */
void text_offset_to_line_column(struct span text, size_t offset, size_t *line, size_t *column);
/* Returns the column just after the text. */
size_t text_column_after_last_character(struct span text);
