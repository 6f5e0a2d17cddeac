/* subscription_waves: computes what a revision changes for each subscriber during rollouts. */
#pragma once
#include "api/rest/change/rollout.h"
#include "node/streams/subscription_int.h"

/* The changes between the revisions `from` and `revision`, and the rollouts that were active at
 * each. Clients that subscribe to the same keys share one delta. */
struct rollout_delta {
    const struct rollout_set *before, *after;
    int64_t from, revision;
    const struct kv_change **changes; /* the changes made by `revision` */
    size_t n;
    bool anew; /* resend the values under rollout even if they did not change */
    struct waves_encoded_changes *texts; /* cache of the message bodies encoded so far */
};

/* Returns the delta between two revisions, with the rollouts that were active at each. */
struct rollout_delta rollout_delta_between_revisions(const struct node *n, int64_t from_revision,
                                                     int64_t revision, struct arena *arena);
/* Updates `delta` to describe the next revision that changed configs, flags or rollouts. It then
 * holds that revision's `changes`, and the rollouts that were active before and after them. */
void rollout_delta_advance_to_next_revision(const struct node *n, struct rollout_delta *delta,
                                            const struct kv_change **changes, size_t count,
                                            struct arena *arena);
/*
 * True if a rollout affects the subscription's keys in this delta. Otherwise all subscribers of
 * those keys get the same changes.
 */
bool rollout_delta_affects(const struct rollout_delta *delta, const struct delivery_scope *scope);
/* True if rollouts may have affected the subscription's keys at any time after `revision`. */
bool rollouts_may_affect_subscription_since(const struct node *n,
                                            const struct delivery_scope *scope, int64_t revision);
/* Returns the delta as a subscriber with these labels sees it. */
struct rollout_update_input rollout_delta_for_client(const struct node *n,
                                                     const struct rollout_delta *delta,
                                                     struct span labels);
/*
 * Returns the message body that follows push_begin_message for a subscriber with these labels, or
 * an empty span if there is nothing to send.
 */
struct span rollout_encode_changes_for_client(struct node *n, struct rollout_delta *delta,
                                              const struct delivery_scope *scope,
                                              struct span labels, struct arena *arena);
