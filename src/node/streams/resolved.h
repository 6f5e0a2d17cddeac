/* resolved: subscriptions with resolve, which get the configs that a resolved list would return.
 *
 * A read records the keys that it depended on. A write to one of them makes its subscribers due.
 * In a later step of the event loop their configs are read again, and each subscriber is sent those
 * whose hash differs from what it has. Nothing is read from history: a slow client gets the newest
 * state once its queue has space. */
#pragma once
#include "node/streams/subscription_view.h"

void resolved_open(struct node *n);
void resolved_close(struct node *n); /* all subscriptions must have ended */
void resolved_subscribe(struct subscription *u, const struct push_message *m);
void resolved_unsubscribe(struct subscription *u);

/* Calls call_resume, in a later step of the event loop, once something that the read depended on
 * has changed. The result must be passed to resolved_end_wait, whether that has happened or not. */
struct resolved_read;
struct resolved_subscriber *resolved_begin_wait(struct call_request *request,
                                                const struct resolved_read *read,
                                                const struct delivery_scope *scope);
void resolved_end_wait(struct node *n, struct resolved_subscriber *v);
const struct resolved_keys *resolved_get_keys(const struct node *n);

void resolved_on_changes(struct node *n, const struct kv_change *changes, size_t count);
void resolved_on_permissions_changed(struct node *n);
/* Sends a view soon even if no config differs, so that the client has a revision to acknowledge. */
void resolved_force_view(struct subscription *u);
void resolved_tick(struct node *n); /* every second */
/* Serves due subscribers within a time budget. Returns true if more work is ready. */
bool resolved_send_due(struct node *n);

/* Each resolved subscription of the stream gets a view, or else a progress message. */
void resolved_on_flags_sent(struct push_stream *s);

/* True if the subscription has resolve, and may lack the current state. */
bool resolved_is_due(const struct subscription *u);
bool resolved_any_waits(const struct node *n);
void resolved_collect_gauges(const struct node *n, struct gauges *g);
