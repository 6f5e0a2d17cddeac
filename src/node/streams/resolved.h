/* resolved: serves subscriptions with the `resolve` option, which receive configs with their
 * references replaced by values.
 *
 * Reading a subscriber's configs records every key that was used. A write to one of those keys
 * schedules an update. The configs that used it are read again in a later loop iteration, and those
 * whose hash has changed are sent. History is never replayed, so a slow client gets only the newest
 * state once its send queue has space. */
#pragma once
#include "node/streams/subscription_view.h"

void resolved_views_open(struct node *n);
void resolved_views_close(struct node *n); /* all subscriptions must have ended */
void resolved_views_subscribe(struct subscription *subscription, const struct push_message *m);
void resolved_views_unsubscribe(struct subscription *subscription);

struct resolved_view_reader;
/* Suspends the request until something that the read depended on changes, and then calls
 * call_resume in a later loop iteration. The returned handle must always be passed to
 * resolved_views_end_long_poll. */
struct resolved_subscriber *resolved_views_begin_long_poll(struct call_request *request,
                                                           const struct resolved_view_reader *read,
                                                           const struct delivery_scope *scope);
void resolved_views_end_long_poll(struct node *n, struct resolved_subscriber *subscriber);
const struct resolved_hash_keys *resolved_views_get_hash_seeds(const struct node *n);

void resolved_views_invalidate_on_kv_changes(struct node *n, const struct kv_change *changes,
                                             size_t count);
void resolved_views_on_permissions_changed(struct node *n);
void resolved_views_on_state_replaced(struct node *n);
/* Schedules a message for the subscriber even if no config has changed, so that the client gets a
 * revision to acknowledge. */
void subscription_force_message(struct subscription *subscription);
/* Does the periodic work for resolved views. Called every second. */
void resolved_views_tick(struct node *n);
/* Sends changed configs, with references resolved, to the subscribers that are queued for an
 * update. Stops when its time budget is used up, and returns true if some are still queued. */
bool resolved_views_send_updates_step(struct node *n);

/* Call this after sending flags on the stream. The client applies the flags only once its configs
 * have reached the same revision. So this schedules a message for each resolved view on the stream:
 * its changed configs, or a progress notification if none changed. */
void resolved_views_schedule_stream_update(struct push_stream *s);

/* True if the subscription uses the `resolve` option and its client may not have the current
 * configs. */
bool subscription_awaits_resolved(const struct subscription *subscription);
/* True if a subscriber waits for an update of its resolved view. */
bool resolved_views_have_waiters(const struct node *n);
void resolved_views_collect_gauges(const struct node *n, struct gauges *g);
