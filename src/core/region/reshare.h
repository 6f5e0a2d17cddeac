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
bool region_entry_is_unknown_to_replication(const struct region_state *s, const struct entry *e);

/* True from cluster version 22 on. That version can recover if a region fails while a prefix's keys
 * are being copied after a change of its sharing rule. */
static inline bool region_has_copy_recovery(const struct region_state *s)
{
    return s->denylist_rules;
}
/* True if `lost` is not a client's write, but a copy that was made when its prefix's rule changed,
 * and the other regions have the same or a later write. */
bool region_losing_entry_is_redundant_copy(const struct region_state *s, const struct entry *lost,
                                           const struct entry *won);
/* True if `copy`, an entry that was replicated again after its prefix's rule changed, has an older
 * value than our entry `here`. That happens if the sending region was restored from a backup. */
bool region_copied_entry_is_older_than_local(const struct region_state *s, const struct entry *copy,
                                             const struct entry *here);
/* True if the prefix's copy was handed over, and may come from a backup all the same. The table
 * does not say whether a failure preceded the rule's change, so an earlier one counts too. */
bool region_copy_is_doubtful(const struct region_state *s, const struct region_prefix_rule *rule);
/* Returns the timestamp of the last rule change that this region has confirmed, or UINT64_MAX if
 * the region is not in the table. */
uint64_t region_last_confirmed_rule_change_time(const struct region_state *s);
/* Stops writes to shared keys if the region table has a rule change that this region has forgotten
 * through a disk rollback. Call when a new table takes effect. `confirmed` is what
 * region_last_confirmed_rule_change_time returned under the previous table. */
void region_detect_forgotten_rule_change(struct region_state *s, uint64_t confirmed,
                                         int64_t now_ms);

/* True if the writer of the discarded entry `e` later copied the prefix under its new rule. */
bool region_entry_was_copied_by_its_writer(const struct region_state *s, const struct entry *e);

struct region_sync;
/* True if the local value of e's key was restored from a backup, and this region deleted or shared
 * the key after that backup was taken. Replacing such a value does not create a conflict. */
bool region_value_is_from_stale_backup(const struct region_sync *y, const struct entry *e);
