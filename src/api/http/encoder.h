/* encoder: writes a response body from data that has been read and copied before. A costly body can
 * therefore be written on a worker thread (node/call/encode.h). */
#pragma once
#include "base/arena.h"
#include "base/err.h"

struct encoded {
    enum err err;
    const char *detail; /* the message for the error, or NULL */
    struct span body;
};

/* The first field of a struct that holds the data. That data must be in the call's arena, or be
 * released by `close`. It must not point into the store or into the HTTP request. */
struct encoder {
    /* May run on any thread, and more than once. Allocates only from the arena and its allocator.
     * An encoder that can greatly expand its input fails with ERR_ANSWER_TOO_LARGE after `budget`
     * bytes of output and work. */
    struct encoded (*encode)(const struct encoder *e, size_t budget, struct arena *arena);
    void (*close)(struct encoder *e); /* optional; called on the thread that created the encoder */
    size_t input_bytes;
};

static inline void encoder_close(struct encoder *e)
{
    if (e && e->close)
        e->close(e);
}
