/* mount_marker: finds the records that a restriction of a Vault mount applies to.
 *
 * A mount's record is named by its path, which another home may change. So from cluster version 20
 * on, a restriction (restriction.h) gets a second marker, whose key names the mount's UUID. */
#pragma once
#include "core/region/parent.h"

#define MOUNT_MARKERS "confman/mount//"

/* If e is a mount record, returns the UUID-based key under which its revocation markers are stored.
 * Otherwise returns an empty span. */
struct span mount_revocation_marker_key(const struct region_state *s, const struct entry *e,
                                        struct arena *arena);
/* True if the write of a mount's record only moved the mount to this path. */
bool mount_write_is_remount(const struct entry *before, const struct entry *after);
/* Appends the keys of the mount records for which mount_revocation_marker_key may return `key`. */
void mount_list_keys_for_revocation(const struct region_state *s, struct span key,
                                    struct arena *arena, struct children *out);
/* If the marker key names a built-in auth method that is active but has no stored record, returns
 * that method's default mount record. Otherwise returns an empty entry. */
struct entry mount_default_record_for_built_in(const struct region_state *s, struct span key,
                                               struct arena *arena);
