/* cluster_events: journal entries that no command writes by itself: who changed the membership, and
 * that the cluster was restored. */
#pragma once
#include <stdint.h>
#include "base/span.h"

struct node;
struct request;

/* Records a membership change that was requested on this node and has succeeded. */
void cluster_event_member_changed(struct node *n, const struct request *r, uint64_t member,
                                  struct span name);
void cluster_event_check_restore(struct node *n); /* called every second */
