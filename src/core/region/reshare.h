/* reshare: finds unreplicated local keys below a prefix that is now shared between regions.
 *
 * A region can have such keys if it missed the change that shared the prefix, for example because
 * it was restored from an older backup. */
#pragma once
#include "core/region/state_int.h"

/* True if e already existed as a local key of this region when its prefix became shared. Always
 * false below cluster version 18. */
bool region_key_existed_before_prefix_was_shared(const struct region_state *s,
                                                 const struct region_entry *e);
/* True if `e` is a local key below a shared prefix that replication does not know about. It would
 * never be sent to other regions, and never be removed here. */
bool region_entry_is_shared_but_never_replicated(const struct region_state *s,
                                                 const struct region_entry *e);

/* True from cluster version 22 on. After a prefix's sharing rule changes, one region replicates the
 * prefix's keys again, and that version can recover if a region fails in the meantime. */
static inline bool region_has_copy_recovery(const struct region_state *s)
{
    return s->denylist_rules;
}
/* After a prefix's sharing rule changes, its existing values are replicated again. Returns true if
 * `loser` is such a copy, and the other regions already have its value or a newer one. It then need
 * not be stored as a conflict. */
bool region_losing_write_is_redundant_copy(const struct region_state *s,
                                           const struct region_entry *loser,
                                           const struct region_entry *winner);
/* True if `resent`, an entry that was replicated again after its prefix's rule changed, has an
 * older value than our entry `local`. That happens if the sending region was restored from a
 * backup. */
bool region_resent_entry_is_older_than_local(const struct region_state *s,
                                             const struct region_entry *resent,
                                             const struct region_entry *local);
/* After a prefix's sharing rule changes, one region replicates the prefix's keys again. Returns
 * true if those keys may be outdated. That is the case if the first region with this task failed,
 * and the region that replaced it has also had a restore, a disk rollback or a removal. The region
 * table does not say whether that event came before or after the rule change, so either counts. */
bool region_prefix_data_may_be_from_backup(const struct region_state *s,
                                           const struct region_prefix_rule *rule);
/* Returns the timestamp of the last change of a sharing rule that this region has confirmed, or
 * UINT64_MAX if this region is not in the region table. */
uint64_t region_get_time_of_last_acked_rule_change(const struct region_state *s);
/* Pauses writes to shared keys if the region table has a change of a sharing rule that this region
 * does not remember confirming, which means that its disk was rolled back. Call this when a new
 * table takes effect. `last_acked_time` is what region_get_time_of_last_acked_rule_change returned
 * under the previous table. */
void region_pause_writes_if_disk_rolled_back(struct region_state *s, uint64_t last_acked_time,
                                             int64_t now_ms);

/* True if the discarded entry `e` was written under an earlier rule of its prefix, and its writer
 * has since replicated the prefix's keys again under the new rule. */
bool region_entry_was_resent_after_rule_change(const struct region_state *s,
                                               const struct region_entry *e);

struct region_sync;
/* True if the local value of e's key was restored from a backup, and this region deleted or shared
 * the key after that backup was taken. Replacing such a value does not create a conflict. */
bool region_value_is_from_stale_backup(const struct region_sync *sync,
                                       const struct region_entry *e);
