/* response_cache: a cache that lets a frequently requested response be encoded and compressed
 * once. */
#pragma once
#include <stdbool.h>
#include "base/buf.h"

enum {
    CACHED_RESPONSES_MAX = 64, /* number of cached responses */
    RESPONSE_CACHE_BYTES = 32 << 20,
    GZIP_BYTES_MIN = 1400,     /* smallest response that is compressed */
    GZIP_BYTES_MAX = 16 << 20, /* largest response that is compressed */
};

struct share {
    struct buf question, body, zipped;
    uint64_t state[2]; /* identifies the state that the body reflects; caller-defined */
    uint64_t used;
};

struct shares {
    struct share items[CACHED_RESPONSES_MAX];
    uint64_t used;
    size_t bytes;
};

/* Returns the cache entry for the key `question`; response_cache_commit must follow. Sets *miss if
 * the entry is new or was built from another state, in which case the caller must fill in its empty
 * body. */
struct share *response_cache_acquire(struct shares *all, struct alloc *alloc, struct span question,
                                     const uint64_t state[2], bool *miss);
/* Completes an entry. Returns true if the caller should send s->zipped instead of s->body. */
bool response_cache_commit(struct shares *all, struct share *s, bool accepts_gzip);
/* Called instead of response_cache_commit if the response could not be written. */
void response_cache_abandon(struct shares *all, struct share *s);
void response_cache_clear(struct shares *all);
