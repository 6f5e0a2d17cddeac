/* version: how one version of a key lies in memory. Part of kv.h.
 *
 * The first version of a key usually shares one allocation with the key (it is embedded) and needs
 * only the 16 bytes of struct kv_version: its version is 1, it was created when it was written, and
 * its key stands just before it. Any other version has a struct kv_detail in front. What few
 * versions have stands behind the value: the lease, the base of kv_number, the stamp. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include "base/span.h"

/* Owned by the store. Readers look, never write. The other properties have functions, below. */
struct kv_version {
    int64_t mod_revision; /* when it was written */
    uint32_t value_size;
    uint32_t type : 3; /* enum kv_type */
    bool tombstone : 1;
    bool leased : 1;
    bool based : 1;        /* kv_number adds something to kv_version */
    bool stamped : 1;      /* regions share it */
    uint32_t embedded : 5; /* its key begins so many words before it; 0: it has a kv_detail */
    uint32_t writer : 20;  /* the author's number; if embedded, above KV_SUB_BITS of kv_sub */
    uint8_t value[];
};

enum { KV_SUB_BITS = 8 };

struct kv_detail {
    uint32_t key_low, older_low; /* two addresses of 48 bits: see key_of, key_older */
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

/* When its key last came to be; 0 on a tombstone. */
static inline int64_t kv_create_revision(const struct kv_version *v)
{
    return v->embedded ? v->mod_revision : kv_detail(v)->create_revision;
}

/* 1 at creation, then counting; 0 on a tombstone. */
static inline int64_t kv_version(const struct kv_version *v)
{
    return v->embedded ? 1 : kv_detail(v)->version;
}

/* Its place inside its revision. */
static inline uint32_t kv_sub(const struct kv_version *v)
{
    return v->embedded ? v->writer & ((1u << KV_SUB_BITS) - 1) : kv_detail(v)->sub;
}

/* 0: none. */
static inline int64_t kv_lease(const struct kv_version *v)
{
    int64_t lease = 0;
    if (v->leased)
        memcpy(&lease, v->value + v->value_size, sizeof(lease));
    return lease;
}

/* The wall clock of the command, since 1970. */
int64_t kv_updated_ms(const struct kv_version *v);
