/* flag_topic: serves the topic `flags`, which sends compiled flags to the SDKs.
 *
 * Subscribers with the same environment and the same permissions on flags form an audience, whose
 * flags are compiled once. A change only marks the audiences; a later loop iteration compiles and
 * sends. History is never replayed, so a slow client gets only the newest flags once its send queue
 * has space. */
#pragma once
#include "node/streams/subscription_int.h"

void flag_topic_open(struct node *n);
void flag_topic_close(struct node *n); /* all subscriptions must have ended */
void flag_topic_subscribe(struct push_stream *s, const struct push_message *m);
bool flag_topic_has(const struct push_stream *s, int64_t id);
bool flag_topic_unsubscribe(struct push_stream *s, int64_t id); /* false if not found */
void flag_topic_unsubscribe_all(struct push_stream *s);
/* True if a subscription of the stream has not been sent the current flags. */
bool flag_topic_is_pending(const struct push_stream *s);
/* Call this after flags or permissions may have changed. */
void flag_topic_schedule(struct node *n);
/* Compiles and sends within a time budget. Returns true if more work is ready. */
bool flag_topic_step(struct node *n);
void flag_topic_tick(struct node *n); /* every second */
void flag_topic_collect_gauges(const struct node *n, struct gauges *g);
