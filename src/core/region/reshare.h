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

/* True from cluster version 22 on. That version can recover if a region fails while a prefix's keys
 * are being copied after a change of its sharing rule. */
static inline bool region_has_copy_recovery(const struct region_state *s)
{
    return s->denylist_rules;
}
/* True if `loser` needs no conflict, because it only repeats an existing value after a change of
 * its prefix's rule, and the other regions already have that value or a newer one. */
bool region_conflict_loser_is_duplicate(const struct region_state *s,
                                        const struct region_entry *loser,
                                        const struct region_entry *winner);
/* True if `resent`, an entry that was replicated again after its prefix's rule changed, has an
 * older value than our entry `local`. That happens if the sending region was restored from a
 * backup. */
bool region_resent_entry_is_older_than_local(const struct region_state *s,
                                             const struct region_entry *resent,
                                             const struct region_entry *local);
/* True if the prefix's keys may have been replicated from outdated data after its rule changed.
 * That is the case if the region that was to replicate them failed, and the region now doing it has
 * also had a restore, disk rollback or removal. The table does not say whether the latter came
 * before or after the rule change, so both count. */
bool region_prefix_data_may_be_from_backup(const struct region_state *s,
                                           const struct region_prefix_rule *rule);
/* Returns the timestamp of the last rule change that this region has confirmed, or UINT64_MAX if
 * the region is not in the table. */
uint64_t region_last_acked_prefix_rule_change_time(const struct region_state *s);
/* Pauses writes to shared keys if the region table has a rule change that this region has forgotten
 * through a disk rollback. Call when a new table takes effect. `last_acked_time` is what
 * region_last_acked_prefix_rule_change_time returned under the previous table. */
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
