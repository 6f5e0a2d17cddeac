/* lossy: writes diagnostic text of unknown encoding as a JSON string. */
#pragma once
#include "base/buf.h"
#include "base/span.h"

/* Writes a JSON string in which each byte that is not valid UTF-8 becomes U+FFFD, because one such
 * byte would make the parser reject the whole document. Not for names or values, which must stay
 * exact. */
void jdoc_write_text_lossy(struct span s, struct buf *out);
