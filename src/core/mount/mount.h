/* mount: derives the Vault mount table from the stored keys. This module does no I/O.
 *
 * A mount is identified by its type and its storage name ("store"), which locate its data. A
 * mount's record assigns it a path, and is stored under the key MOUNT_RECORDS "PATH/".
 *
 * If two regions have both acted as the home region, their records can contradict each other,
 * because regions merge keys one by one. The record that the newer home wrote then wins
 * (core/region/table/era.h). Whatever keys are stored, the derived table has these invariants:
 *
 * 1. A mount has at most one path. Its other records are duplicates, which have no effect.
 * 2. No live record's path is below that of another. Live auth methods do not share roles.
 * 3. A mount that has a record, data or an accessor is either live or displaced. A displaced mount
 *    serves no requests, and keeps its data until an operator moves or disables it. */
#pragma once
#include "base/arena.h"
#include "core/kv/kv.h"

#define MOUNT_RECORDS "confman/mount/"
/* The key MOUNT_STORES + NAME records that a mount has used NAME as its storage name. */
#define MOUNT_STORES "confman/vault/store/"
/* This key detects concurrent changes to the mount table. Every transaction that saves a mount
 * rewrites it. A transaction that saves or removes a mount fails if the key has changed in the
 * meantime. */
#define MOUNT_TABLE_VERSION "confman/vault/mounts"
/* A mount that loses a conflict with another mount becomes inactive, and is listed with this prefix
 * in its name. */
#define MOUNT_DISPLACED_PREFIX "displaced:"

enum mount_state { MOUNT_LIVE, MOUNT_DISPLACED, MOUNT_DUPLICATE };

struct mount {
    const char *path; /* no trailing slash; auth methods start with "auth/" */
    const char *type, *store;
    /* The mount's UUID, which may be empty. If the mount was found only through its Vault accessor,
     * this holds just the leading digits that the accessor contains. */
    const char *uuid;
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
struct mount_table mount_table_read_stored_mounts(const struct kv *kv, struct arena *arena);
/* Like mount_table_read_stored_mounts, but also includes the mounts that have no record. Such a
 * mount is recognized by its stored data or its accessor key. */
struct mount_table mount_table_read(const struct kv *kv, struct arena *arena);

/* Returns the mount whose record is at this path, even if a conflict has made it inactive. Returns
 * NULL if there is none. */
const struct mount *mount_find_by_path(const struct mount_table *t, struct span path);
/* Iterates over the mounts with this storage name, including duplicate records. Start with `after`
 * set to NULL. */
const struct mount *mount_next_by_storage_name(const struct mount_table *t,
                                               const char *storage_name, const struct mount *after);
/* Returns a mount of another type that has the same storage name, or NULL. */
const struct mount *mount_find_storage_conflict(const struct mount_table *t, const char *type,
                                                const char *storage_name);
/* True if the auth method `m` would store its roles or users under the same keys as another auth
 * method, which has the type `other_type` and the given storage name. */
bool mount_auth_storage_overlaps(const struct mount *m, const char *other_type,
                                 const char *storage_name);
/* Returns a mount whose record is at, above or below the path, or NULL. */
const struct mount *mount_find_overlapping_path(const struct mount_table *t, const char *path);
/* True if a stored mount uses the path or the storage name of this built-in mount. */
bool mount_table_overrides_built_in_mount(const struct mount_table *t, const struct kv *kv,
                                          const char *built_in_path, const char *storage_name,
                                          struct arena *arena);

bool mount_is_auth_path(const char *path);
/* Returns the path of an active mount. For a mount that a conflict has made inactive, returns the
 * name under which it is listed. */
const char *mount_name(const struct mount *m, struct arena *arena);

/* Decodes a mount record, without computing `state`. The mount's type and store are empty if the
 * value is not a valid record. */
struct mount *mount_decode(struct span key, struct span value, struct arena *arena);
/* Returns the existing mount that storing `mount` would move, replace or overlap, or NULL. */
const struct mount *mount_find_conflict_with_new_mount(const struct mount_table *t,
                                                       const struct mount *mount);
/* True for the mount table's internal bookkeeping keys, which hold no user data. */
bool mount_key_is_internal(struct span key);
/* Returns the key that maps an enabled auth method's accessor to its storage name. */
struct span mount_build_accessor_index_key(const struct mount *m, struct arena *arena);
bool mount_is_accessor_index_key(struct span key);

/* A project's secrets are the KV version 2 mount of its name. Returns why a new project cannot have
 * that mount, or NULL. */
const char *mount_project_error(const struct kv *kv, struct span project, struct arena *arena);
