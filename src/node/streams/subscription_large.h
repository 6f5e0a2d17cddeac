/* subscription_large: the "changes" messages of a revision too large for one loop iteration.
 *
 * Each message is encoded in steps from the store's history, once for all subscribers who get the
 * same values, and is then sent whole. Meanwhile they count as lagging, so they get later revisions
 * from history, in order. The messages are served one after another, so that only one long text
 * is in memory. */
#pragma once
#include "node/streams/subscription_view.h"
#include "node/streams/subscription_waves.h"

enum { SMALL_MESSAGE_CHANGES_MAX = KV_OPS_MAX }; /* A message of more changes is large. */

/* The writes of one revision that may concern a view, by their sub-revisions, inclusive. */
struct revision_part {
    int64_t revision;
    uint32_t first, last;
};
/* Returns the part that covers n > 0 ordered changes of one revision. */
struct revision_part revision_part_of(const struct kv_change *const *changes, size_t n);

/* Records that the view's clients must acknowledge a revision that has just been applied. That is
 * taken back if all its writes turn out to be hidden by overrides. */
void large_message_announce(struct node *n, struct view *v, struct revision_part part);
/* Pauses a lagging subscription before this revision, until it has been sent its message. `waves`
 * is NULL if no rollout affects the subscription. */
void large_message_await(struct subscription *u, struct revision_part part,
                         const struct rollout_delta *waves);
void large_message_leave(struct subscription *u); /* if it awaits one */
void large_messages_cancel(struct node *n, struct view *v);
/* Encodes and sends within a time budget. Returns true if more work is ready. */
bool large_messages_step(struct node *n);
