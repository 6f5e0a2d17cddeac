/* mount_marker: identifies a Vault mount by its UUID, so that restrictions survive a remount.
 *
 * One home region may lower a mount's TTL while a second moves the mount to another path. The
 * revocation marker for the TTL (restriction.h) names the old path, and would miss the moved mount.
 * So from cluster version 20 on, a second marker names the mount's UUID. */
#pragma once
#include "core/region/parent.h"

#define MOUNT_MARKERS "confman/mount//"

/* If e is a mount record, returns the UUID-based key under which its revocation markers are stored.
 * Otherwise returns an empty span. */
struct span mount_build_key_for_revocation_markers(const struct region_state *s,
                                                   const struct region_entry *e,
                                                   struct arena *arena);
/* True if the write of a mount's record only moved the mount to this path. */
bool mount_write_is_remount(const struct region_entry *before, const struct region_entry *after);
/* The inverse of mount_build_key_for_revocation_markers: given a UUID-based marker key, appends the
 * keys of the mount records that may have that UUID. */
void mount_list_keys_for_revocation_marker(const struct region_state *s, struct span marker_key,
                                           struct arena *arena, struct revocation_children *out);
/* If the marker key names a built-in auth method that is active but has no stored record, returns
 * that method's default mount record. Otherwise returns an empty entry. */
struct region_entry mount_get_default_auth_method_record(const struct region_state *s,
                                                         struct span marker_key,
                                                         struct arena *arena);
