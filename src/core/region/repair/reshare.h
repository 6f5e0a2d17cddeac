/* reshare: finds unreplicated local keys below a prefix that is now shared between regions.
 *
 * A region can have such keys if it missed the change that shared the prefix, for example because
 * it was restored from an older backup. */
#pragma once
#include "core/region/state_int.h"

/* True if e already existed as a local key of this region when its prefix became shared. Always
 * false below cluster version 18. */
bool region_key_predates_sharing(const struct region_state *s, const struct region_entry *e);
/* True if the key `e` is under a prefix that regions share, but was written as a local key and has
 * no replication metadata. Replication ignores such a key: it neither sends the key to other
 * regions nor removes it from this one. */
bool region_key_lacks_replication_metadata(const struct region_state *s,
                                           const struct region_entry *e);

/* After a prefix rule changes, one region sends the prefix's keys to the others. Returns true if
 * the cluster can recover from a region's failure during that transfer, which needs cluster version
 * 22. */
static inline bool region_has_copy_recovery(const struct region_state *s)
{
    return s->features.denylists;
}
/* True if the key may be missing here only because it has not arrived yet. After a prefix rule
 * changes, the prefix's keys are sent again, and this region may still be copying them by
 * anti-entropy. Always false below cluster version 29. */
bool region_key_is_awaiting_resent_entry(const struct region_state *s, struct span key);
/* True if the write `loser`, which lost to `winner`, need not be stored as a conflict. Both of
 * these must hold:
 * - `loser` is not a new write. It is an existing value that was replicated again because its
 *   prefix rule changed.
 * - The other regions already have that value or a newer one. */
bool region_loser_is_duplicate(const struct region_state *s, const struct region_entry *loser,
                               const struct region_entry *winner);
/* True if `resent`, an entry that was replicated again after its prefix's rule changed, has an
 * older value than our entry `local`. That happens if the sending region was restored from a
 * backup. */
bool region_resent_entry_is_older_than_local(const struct region_state *s,
                                             const struct region_entry *resent,
                                             const struct region_entry *local);
/* After a prefix rule changes, one region resends the prefix's keys. Returns true if those keys may
 * be outdated, which is the case if both of these hold:
 * - The original sender failed, and a fallback region took over.
 * - The fallback region has ever been restored, rolled back or removed. It does not matter when,
 *   because the region table does not say whether that was before or after the rule change. */
bool region_resent_may_be_outdated(const struct region_state *s,
                                   const struct region_prefix_rule *rule);
/* Returns the timestamp of the last prefix rule change that this region has acknowledged. (Every
 * region must acknowledge such a change.) Returns UINT64_MAX if this region is not in the region
 * table. */
uint64_t region_last_rule_change_time(const struct region_state *s);
/* Pauses writes to shared keys if the region table shows that this region's disk was rolled back. A
 * change of a prefix rule needs the confirmation of every region. So if the table contains a change
 * that this region does not remember confirming, the region must have lost that memory in a
 * rollback.
 *
 * Call this when a new table takes effect. `last_acked_time` is what
 * region_last_rule_change_time returned under the previous table. */
void region_pause_writes_if_disk_rolled_back(struct region_state *s, uint64_t last_acked_time,
                                             int64_t now_ms);

/* True if the value of the discarded write `e` is not lost, because its writer has replicated the
 * value again after a later change of the prefix rule. */
bool region_entry_was_resent(const struct region_state *s, const struct region_entry *e);

struct region_sync;
/* True if the local value of e's key is an outdated one that a restore brought back. This happens
 * if the region takes a backup, then deletes the key or starts sharing it, and is later restored
 * from that backup. Replacing such a value does not create a conflict. */
bool region_value_is_from_stale_backup(const struct region_sync *sync,
                                       const struct region_entry *e);
