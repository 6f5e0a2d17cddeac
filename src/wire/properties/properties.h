/* properties: reads and writes UTF-8 files in the format of java.util.Properties. */
#pragma once
#include "base/buf.h"

enum properties_result { PROPERTIES_PAIR, PROPERTIES_END, PROPERTIES_BAD_ESCAPE };
/* Consumes the next property from *text and overwrites name and value. It returns
 * PROPERTIES_BAD_ESCAPE for a \u without four hexadecimal digits, or for an unpaired surrogate;
 * *text then starts at that escape. */
enum properties_result properties_parse_next(struct span *text, struct buf *name,
                                             struct buf *value);
/* Consumes the comments and white space before the next property. */
void properties_skip_comments(struct span *text);

/* Appends a line that parses as exactly this name and value, which must be valid UTF-8. */
void properties_write_line(struct buf *out, struct span name, struct span value);
