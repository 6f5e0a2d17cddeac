/* encoder: writes a response body from its own copy of the data. It needs no access to the store,
 * so a costly body can be written on a worker thread (node/call/encode.h). */
#pragma once
#include "base/arena.h"
#include "base/err.h"

struct encoded {
    enum err err;
    const char *detail; /* the message for the error, or NULL */
    struct span body;
};

/* Embed this struct as the first field of a struct that holds the data to encode. That data must be
 * in the call's arena, or be released by `close`. It must not point into the store or into the HTTP
 * request. */
struct encoder {
    /* Writes the body. It may run on any thread, and more than once, and allocates only from the
     * arena and the arena's allocator. An encoder that can greatly expand its input fails with
     * ERR_ANSWER_TOO_LARGE once the bytes that it has processed and written exceed `budget`. */
    struct encoded (*encode)(const struct encoder *e, size_t budget, struct arena *arena);
    void (*close)(struct encoder *e); /* optional; called on the thread that created the encoder */
    size_t input_bytes;
};

static inline void encoder_close(struct encoder *e)
{
    if (e && e->close)
        e->close(e);
}
