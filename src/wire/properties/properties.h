/* properties: the files of java.util.Properties, from UTF-8. */
#pragma once
#include "base/buf.h"

/* Takes the next property off the front, and replaces the contents of name and value.
 * PROPERTIES_BAD_ESCAPE: a \u that is not four hexadecimal digits, or half a surrogate pair. */
enum properties_result { PROPERTIES_PAIR, PROPERTIES_END, PROPERTIES_BAD_ESCAPE };
enum properties_result properties_next(struct span *text, struct buf *name, struct buf *value);
