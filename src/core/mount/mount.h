/* mount: derives the Vault mount table from the stored keys.
 *
 * A mount is identified by its type and its storage name ("store"), which locate its data. Its
 * record is the key MOUNT_RECORDS "PATH/". Regions merge keys one by one, so after two homes have
 * written, the records can contradict each other. For any set of keys, the derived table has these
 * invariants:
 *
 * 1. A mount has at most one path. Its other records are duplicates, which have no effect.
 * 2. No live record's path is below that of another. Live auth methods do not share roles.
 * 3. A mount that has a record, data or an accessor is either live or displaced. A displaced mount
 *    serves no requests, and keeps its data until an operator moves or disables it.
 *
 * Of two records, the one that the newer home wrote wins (core/region/era.h). Pure. */
#pragma once
#include "base/arena.h"
#include "core/kv/kv.h"

#define MOUNT_RECORDS "confman/mount/"
#define MOUNT_STORES "confman/vault/store/" /* one key for each store that has had a record */
#define MOUNT_TABLE_VERSION "confman/vault/mounts" /* serializes changes of the table */
#define MOUNT_DISPLACED_PREFIX "displaced:"        /* begins the name of a displaced mount */

enum mount_state { MOUNT_LIVE, MOUNT_DISPLACED, MOUNT_DUPLICATE };

struct mount {
    const char *path; /* no trailing slash; auth methods start with "auth/" */
    const char *type, *store;
    const char *uuid; /* only the first digits if it is known from an accessor; may be empty */
    bool recorded;
    enum mount_state state;
    int64_t era;
    struct mount *next, *next_by_path, *next_by_store;
};

struct mount_table {
    struct mount *first;
    struct mount **by_path, **by_store; /* hash buckets */
    size_t n_buckets;
};

/* Reads the mounts that have records. Everything is copied into the arena. */
struct mount_table mount_table_read_records(const struct kv *kv, struct arena *arena);
/* Also reads the mounts that have only data or an accessor. */
struct mount_table mount_table_read(const struct kv *kv, struct arena *arena);

/* Returns the live or displaced mount whose record is at this path, or NULL. */
const struct mount *mount_at(const struct mount_table *t, struct span path);
/* Iterates over the entries of a store, duplicates included. Start with `after` set to NULL. */
const struct mount *mount_next_of_store(const struct mount_table *t, const char *store,
                                        const struct mount *after);
/* Returns a mount of another type that has the same store, or NULL. */
const struct mount *mount_sharing_store(const struct mount_table *t, const char *type,
                                        const char *store);
/* True if m and an auth method of another type keep their roles or users under the same keys. */
bool mount_shares_roles(const struct mount *m, const char *type, const char *store);
/* Returns a mount whose record is at, above or below the path, or NULL. */
const struct mount *mount_overlapping(const struct mount_table *t, const char *path);
/* True if a record has taken the path or the store of a built-in mount. */
bool mount_built_in_is_hidden(const struct mount_table *t, const struct kv *kv, const char *path,
                              const char *store, struct arena *arena);

bool mount_is_auth(const char *path);
/* Returns the path of a live mount, or the name under which a displaced one is listed. */
const char *mount_name(const struct mount *m, struct arena *arena);

/* Returns a mount without its state. The type and store are empty if the value is no record. */
struct mount *mount_decode(struct span key, struct span value, struct arena *arena);
/* Returns the mount that writing the record r would move, replace or overlap, or NULL. */
const struct mount *mount_in_the_way(const struct mount_table *t, const struct mount *r);
/* True for the keys that only support the records, and hold nothing that a user wrote. */
bool mount_key_is_bookkeeping(struct span key);
/* Each enabled auth method has a key that is named by its accessor and holds its store. */
struct span mount_accessor_key(const struct mount *m, struct arena *arena);
bool mount_key_is_accessor(struct span key);
