/* response_cache: a cache that lets a frequently requested response be encoded and compressed
 * once. */
#pragma once
#include <stdbool.h>
#include "base/buf.h"

enum {
    SHARES_MAX = 64, /* number of cached responses */
    SHARES_BYTES = 32 << 20,
    SHARES_ZIP_BYTES = 1400,         /* smallest response that is compressed */
    SHARES_ZIP_BYTES_MAX = 16 << 20, /* largest response that is compressed */
};

struct share {
    struct buf question, body, zipped;
    uint64_t state[2]; /* identifies the state that the body reflects; caller-defined */
    uint64_t used;
};

struct shares {
    struct share items[SHARES_MAX];
    uint64_t used;
    size_t bytes;
};

/* Returns the entry for the key `question`; shares_end must follow. Sets *old if the entry is new
 * or was built from another state, in which case the caller must write its empty body. */
struct share *shares_begin(struct shares *all, struct alloc *alloc, struct span question,
                           const uint64_t state[2], bool *old);
/* Completes an entry. Returns true if the caller should send s->zipped instead of s->body. */
bool shares_end(struct shares *all, struct share *s, bool zips);
/* Called instead of shares_end if the response could not be written. */
void shares_abandon(struct shares *all, struct share *s);
void shares_drop(struct shares *all);
