/* reshare: finds unreplicated local keys below a prefix that is now shared between regions.
 *
 * A region can have such keys if it missed the change that shared the prefix, for example because
 * it was restored from an older backup. */
#pragma once
#include "core/region/state_int.h"

/* True if e already existed as a local key of this region when its prefix became shared. Always
 * false below cluster version 18. */
bool region_key_was_local_before_sharing(const struct region_state *s, const struct entry *e);
/* True if `e` is a local key below a shared prefix that replication does not know about. It would
 * never be sent to other regions, and never be removed here. */
bool region_entry_is_orphaned(const struct region_state *s, const struct entry *e);

struct region_sync;
/* True if the local value of e's key was restored from a backup, and this region deleted or shared
 * the key after that backup was taken. Replacing such a value does not create a conflict. */
bool region_value_is_from_stale_backup(const struct region_sync *y, const struct entry *e);
