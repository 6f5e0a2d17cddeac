/* deferred: output that is encoded later, possibly on another thread. A struct deferred is the
 * first member of a larger struct that holds the data to encode. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"

struct deferred {
    void (*write)(const struct deferred *d, struct arena *scratch, struct buf *out);
    size_t bytes; /* estimated output size, used for memory limits */
};
