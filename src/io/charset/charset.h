/* charset: turns the bytes of a file into text, with iconv. That belongs to io, because the C
 * library loads its converters from files. */
#pragma once
#include "base/arena.h"

/* Converts a file to UTF-8, and passes it through text_normalize. A byte order mark names the
 * encoding. Without one, it is `encoding`, or UTF-8 if that is NULL. *out points into the input or
 * the arena. Returns NULL, or an error message in the arena. */
const char *charset_decode(struct span bytes, const char *encoding, struct arena *arena,
                           struct span *out);
