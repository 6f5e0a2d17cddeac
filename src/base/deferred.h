/* deferred: bytes that are written later, perhaps by another thread. It is the first member of a
 * struct that holds all that they are made of. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"

struct deferred {
    void (*write)(const struct deferred *d, struct arena *scratch, struct buf *out);
    size_t bytes; /* an estimate, for bounds on memory */
};
