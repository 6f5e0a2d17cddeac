/* mount_marker: identifies a Vault mount by its UUID, so that restrictions survive a remount.
 *
 * One home region may lower a mount's TTL while a second moves the mount to another path. The
 * revocation marker for the TTL (restriction.h) names the old path, and would miss the moved mount.
 * So from cluster version 20 on, a second marker names the mount's UUID. */
#pragma once
#include "core/region/access/parent.h"

#define MOUNT_MARKERS "confman/mount//"

/* If `e` is the record of a Vault mount, returns a key built from the mount's UUID; otherwise
 * returns an empty span. Restrictions of the mount, such as a lowered TTL, are replicated under
 * that key so that they survive a remount. */
struct span mount_build_acl_restriction_key(const struct region_state *s,
                                            const struct region_entry *e, struct arena *arena);
/* True if the write created this Vault mount record by moving an existing mount from another path
 * (a remount). */
bool mount_is_from_remount(const struct region_entry *before, const struct region_entry *after);
/* Revocations that affect a Vault mount are recorded under a key made from the mount's UUID
 * (mount_build_acl_restriction_key). Given such a key, appends to `out` the store keys
 * of the mounts that may have that UUID. */
void mount_find_marker_keys(const struct region_state *s, struct span marker_key,
                            struct arena *arena, struct revocation_children *out);
/* `marker_key` is a key under which revocations for a Vault mount are recorded. If that mount is a
 * built-in auth method that is active but has no stored record, returns its default mount record.
 * Otherwise returns an empty entry. */
struct region_entry mount_build_builtin_record(const struct region_state *s, struct span marker_key,
                                               struct arena *arena);
