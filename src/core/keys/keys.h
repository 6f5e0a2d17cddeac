/* keys: the key prefixes that confman reserves for itself, and the rules for each. The table is in
 * keys.def. The header files for secrets, accounts, tokens, flags and services also define their
 * own prefixes as string literals, which must match the table. This module does no I/O. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/span.h"

enum keys_prefix_id {
#define KEYS(NAME, prefix, history, who, raw, region, since, internal, text) KEYS_##NAME,
#include "core/keys/keys.def"
#undef KEYS
    KEYS_COUNT
};

enum keys_access_rule {
    KEYS_WHO_PLAIN,
    KEYS_WHO_VERBS,
    KEYS_WHO_RIGHT,
    KEYS_WHO_IDENTITY,
    KEYS_WHO_RULES,
    KEYS_WHO_PROPOSALS,
    KEYS_WHO_REASONS,
    KEYS_WHO_SEAL,
};

/* How a reserved prefix is protected from raw key access, such as etcd's API (see keys.def).
 * Ordered from least to most protected. */
enum keys_protection { KEYS_RAW_OPEN, KEYS_RAW_READ, KEYS_RAW_HIDDEN };

enum keys_region {
    KEYS_REGION_HOME,
    KEYS_REGION_LOCAL,
    KEYS_REGION_REPLICATED,
    KEYS_REGION_OWN,
};

struct keys_row {
    struct span prefix;
    bool history;
    /* `who` says who may access the keys under this prefix (enum keys_access_rule). That is
     * enforced from the cluster version `since` on. */
    uint8_t who, since;
    uint8_t region; /* enum keys_region */
    uint8_t raw;    /* enum keys_protection */
    const char *internal;
};
extern const struct keys_row keys_rows[KEYS_COUNT];

static inline struct span keys_prefix(enum keys_prefix_id name)
{
    return keys_rows[name].prefix;
}

/* The prefix of the keys that reserve the names of deleted Vault policies. */
#define KEYS_DELETED_POLICIES "confman/vault/deleted-policy/"
/* In a region, a transaction that disables a Vault mount writes the mount's storage name to this
 * key. Replication detects from that write that the mount was disabled
 * (core/region/access/parent.h). */
#define KEYS_DISABLED_STORE "confman/vault/disabled-store"
/* The prefix of the secret IDs of AppRoles. */
#define KEYS_SECRET_IDS "confman/vault/secret-id/"
#define KEYS_RESERVED SPAN("confman/")
#define KEYS_RESERVED_END SPAN("confman0")

/* True if the key is reserved. This is the fast path, as nearly all keys belong to applications. */
static inline bool keys_is_reserved(struct span key)
{
    return span_starts(key, KEYS_RESERVED);
}

/* Returns the first key after all keys with the prefix. */
struct span keys_prefix_end(enum keys_prefix_id name);

/* Returns the index in keys_rows of the longest reserved prefix that matches the key, or -1. */
int keys_find_reserved_prefix(struct span key);
/* True if the access rule `rule` applies to the key at the given cluster version. */
bool keys_access_rule_applies_to_key(struct span key, enum keys_access_rule rule,
                                     unsigned cluster_version);

/* True if the server keeps this record for itself (see keys.def). */
bool keys_is_internal(struct span key);

/* Returns the strictest protection of any key in [key, end), whether it exists or not. As in etcd's
 * API, an empty `end` means `key` alone, and "\0" means all keys from `key` on. */
enum keys_protection keys_get_range_protection_level(struct span key, struct span end);

/* ---- keys whose permissions derive from other keys ---- */

enum { KEYS_BUFFER_BYTES = 1024 };
struct keys_buffer {
    uint8_t bytes[KEYS_BUFFER_BYTES];
    struct span key; /* points into `bytes` */
};

/* Permissions other than read and write, such as "put", are stored as write permission on a
 * reserved key range, for example under "confman/put/". This function sets `from` and `to` to the
 * reserved range that stands for `permission` on [key, end), or on `key` alone if `end` is empty.
 * `permission` must be a row of keys.def with KEYS_WHO_RIGHT. Returns false if the permission does
 * not apply to these keys. */
bool keys_get_acl_range_for_permission(enum keys_prefix_id permission, struct span key,
                                       struct span end, unsigned cluster_version,
                                       struct keys_buffer *from, struct keys_buffer *to);

/* If the key stores the reason (change log) for a change to another key, computes that other key.
 * Otherwise returns false. */
bool keys_parse_change_log_key(struct span change_log_key, struct keys_buffer *out);

/* True if `key` holds the state of the draft `draft_key`, so that writing it marks the draft as
 * applied. */
bool keys_is_draft_state_key(struct span draft_key, struct span key);

/* ---- histories ---- */

/* True if old versions of this key survive compaction, subject to the history retention. */
bool keys_is_history_retained(struct span key);

/* True if all keys in [key, end) keep their history. False if the range spans several prefixes. */
bool keys_range_keeps_history(struct span key, struct span end);

/* Helps a scan skip the keys whose history is not kept. Returns `from` if it lies in a prefix that
 * keeps history, else the start of the next such prefix, or SPAN_NONE if there is none. */
struct span keys_seek_next_prefix_with_history(struct span from);
