/* cluster_events: writes the audit journal entries for membership changes (with their author) and
 * for a restore from backup. No replicated command records these by itself. */
#pragma once
#include <stdint.h>
#include "base/span.h"

struct node;
struct request;

/* Records a membership change that was requested on this node and has succeeded. */
void cluster_record_member_change_event(struct node *n, const struct request *r, uint64_t member,
                                        struct span name);
/* Called every second. The leader adds a journal entry if the cluster was restored from a
 * backup. */
void cluster_add_journal_event_if_restored(struct node *n);
