/* reshare: finds the keys that a region still has because it missed the sharing of their prefix. */
#pragma once
#include "core/region/state_int.h"

/* True if e already existed as a local key of this region when its prefix became shared. Always
 * false below cluster version 18. */
bool region_key_was_local_before_sharing(const struct region_state *s, const struct entry *e);
/* True if e is a key below a shared prefix that replication would neither send nor remove. */
bool region_entry_is_orphaned(const struct region_state *s, const struct entry *e);

struct region_sync;
/* True if the local value of e's key was restored from a backup, and this region deleted or shared
 * the key after that backup was taken. Replacing such a value does not create a conflict. */
bool region_value_is_from_stale_backup(const struct region_sync *y, const struct entry *e);
