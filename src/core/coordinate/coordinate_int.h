/* coordinate_int: internal declarations shared by the files of this folder. */
#pragma once
#include "core/coordinate/coordinate.h"
#include "wire/jdoc/jdoc.h"

/* A key's metadata, stored under COORDINATE_ABOUT. */
struct consul_kv_meta {
    uint64_t flags, lock_index;
    struct span session; /* the lock holder, which may no longer exist */
    int64_t delay_ms;    /* the lock delay of the session that holds the lock */
    int64_t free_ms;     /* wall clock time before which the key cannot be locked */
};

struct span consul_kv_build_prefixed_store_key(const char *prefix, struct span a, struct span b,
                                               struct arena *arena);
void consul_kv_meta_get(const struct kv *kv, struct span key, struct arena *arena,
                        struct consul_kv_meta *out);
void consul_kv_meta_encode(const struct consul_kv_meta *meta, struct buf *out);
bool consul_kv_meta_is_empty(const struct consul_kv_meta *meta);
