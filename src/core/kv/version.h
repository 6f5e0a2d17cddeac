/* version: the memory layout of one version of a key. Part of kv.h.
 *
 * The first version of a key is usually embedded: it directly follows the key in the same
 * allocation, and needs only the 16 bytes of struct kv_version. That is enough because its version
 * number is always 1 and its create revision equals its mod revision. Any other version is preceded
 * by a struct kv_detail.
 *
 * Rarely used fields follow the value: the lease, the offset that kv_get_cumulative_version_number
 * adds to the version number, and the region stamp. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include "base/span.h"

/* Owned by the store and read-only for callers. The functions below return the other properties. */
struct kv_version {
    int64_t mod_revision; /* the revision that wrote this version */
    uint32_t value_size;
    uint32_t type : 3; /* enum kv_type */
    bool tombstone : 1;
    bool leased : 1;
    /* True if an offset is stored with the value. The version number in the REST API is etcd's
     * version plus that offset (kv_get_cumulative_version_number). */
    bool based : 1;
    bool stamped : 1; /* true if the version has a timestamp for replication between regions */
    /* If this version shares one allocation with its key, this is its offset from the key, in units
     * of 8 bytes. It is 0 for a separately allocated version, which is preceded by a struct
     * kv_detail. */
    uint32_t embedded : 5;
    /* The id of the user who wrote this version. If `embedded` is nonzero, the id is shifted left
     * by KV_SUB_BITS, and the low bits hold the write's position within its revision
     * (kv_sub_revision). */
    uint32_t writer : 20;
    uint8_t value[];
};

enum { KV_SUB_BITS = 8 };

struct kv_detail {
    /* The low 32 bits of two 48-bit pointers: to the version's key, and to that key's older
     * versions. See key_of and key_older. */
    uint32_t key_low, older_low;
    uint16_t key_high, older_high;
    uint32_t sub;
    int64_t create_revision, version, updated_at_ms;
};

static inline const struct kv_detail *kv_detail(const struct kv_version *v)
{
    return (const struct kv_detail *)(const void *)v - 1;
}

static inline struct span kv_value(const struct kv_version *v)
{
    return span_of(v->value, v->value_size);
}

/* Returns the revision of the key's latest creation, or 0 for a tombstone. */
static inline int64_t kv_create_revision(const struct kv_version *v)
{
    return v->embedded ? v->mod_revision : kv_detail(v)->create_revision;
}

/* Returns etcd's version: 1 at creation, incremented by each put, and 0 for a tombstone. */
static inline int64_t kv_version(const struct kv_version *v)
{
    return v->embedded ? 1 : kv_detail(v)->version;
}

/* Returns the position of this write within its revision. */
static inline uint32_t kv_sub_revision(const struct kv_version *v)
{
    return v->embedded ? v->writer & ((1u << KV_SUB_BITS) - 1) : kv_detail(v)->sub;
}

/* Returns the lease id, or 0 if there is none. */
static inline int64_t kv_lease(const struct kv_version *v)
{
    int64_t lease = 0;
    if (v->leased)
        memcpy(&lease, v->value + v->value_size, sizeof(lease));
    return lease;
}

/* Returns the wall-clock time of the writing command, in ms since 1970. */
int64_t kv_updated_ms(const struct kv_version *v);
