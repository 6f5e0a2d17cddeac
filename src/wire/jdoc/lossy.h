/* lossy: writes diagnostic text of unknown encoding as a JSON string. */
#pragma once
#include "base/buf.h"
#include "base/span.h"

/* Like jdoc_write_text, but each byte that is not valid UTF-8 becomes U+FFFD. One such byte would
 * make jdoc_read refuse the whole document. Not for names or values, which must stay exact. */
void jdoc_write_lossy(struct span s, struct buf *out);
