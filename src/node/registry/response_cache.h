/* response_cache: a cache that lets a frequently requested response be encoded and compressed
 * once. */
#pragma once
#include <stdbool.h>
#include "base/buf.h"

enum {
    CACHED_RESPONSES_MAX = 64, /* number of cached responses */
    /* Limit on the total size of the cached responses, not counting the largest one. */
    RESPONSE_CACHE_BYTES = 32 << 20,
    GZIP_BYTES_MIN = 1400,     /* smallest response that is compressed */
    GZIP_BYTES_MAX = 16 << 20, /* largest response that the core thread compresses */
};

struct response_cache_entry {
    struct buf question, body, zipped;
    /* Version of the data from which the body was built; its meaning is up to the caller. */
    uint64_t state[2];
    uint64_t used;
};

struct response_cache {
    struct response_cache_entry items[CACHED_RESPONSES_MAX];
    uint64_t used;
    size_t bytes;
};

/* Returns the cache entry for the key `key`. Sets *miss if the entry is new or out of date; the
 * caller must then fill in its body. The caller must call
 * response_cache_finish_entry afterwards. */
struct response_cache_entry *
response_cache_find_or_create_entry(struct response_cache *cache, struct alloc *alloc,
                                    struct span key, const uint64_t data_version[2], bool *miss);
/* Finishes a cache entry after its body has been filled in, and compresses the body if that is
 * useful. Returns true if the caller should send entry->zipped instead of entry->body. */
bool response_cache_finish_entry(struct response_cache *cache, struct response_cache_entry *entry,
                                 bool accepts_gzip);
/* Discards a new cache entry whose body could not be written. Do not finalize the entry
 * afterwards. */
void response_cache_abandon_entry(struct response_cache *cache, struct response_cache_entry *entry);
void response_cache_clear(struct response_cache *cache);
/* Returns the entry for `key`, whatever its version, or NULL. */
const struct response_cache_entry *response_cache_find_entry(const struct response_cache *cache,
                                                             struct span key);

/* A response that a worker thread writes for the cache. It must start zeroed. */
struct worker_response {
    struct buf body, zipped; /* `zipped` stays empty if the body is too small to compress */
};
/* Compresses the finished body. Called on the worker thread. */
void worker_response_gzip(struct worker_response *r);
void response_cache_free_worker_response(struct worker_response *r);
/* Moves the buffers of `r` into the cache, without copying their bytes. Spans of them stay valid
 * until the cache is changed again. */
void response_cache_store_encoded(struct response_cache *cache, struct alloc *alloc,
                                  struct span key, const uint64_t data_version[2],
                                  struct worker_response *r);
