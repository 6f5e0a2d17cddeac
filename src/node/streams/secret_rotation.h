/* secret_rotation: notifies subscribers when a secret that they use has changed.
 *
 * Each such subscriber is marked as out of date in /v1/deliveries, and gets a notification if it
 * has enabled notifications. The server does not store which secrets a subscriber uses. It derives
 * that from the configs and the subscriber's current permissions, whenever a secret changes or a
 * subscriber resumes. */
#pragma once
#include "node/streams/subscription_view.h"

/* The state of one search for changed secrets. One search can serve any number of subscribers. */
struct secret_rotation;

/* Notifies the subscribers that use a changed secret. `changes` lists the applied changes, or is
 * NULL if the whole state was replaced. */
void secret_rotation_notify_subscribers(struct node *n, const struct kv_change *changes,
                                        size_t count);
/* Handles the secrets that changed before a subscription began. `read_revision` is the revision
 * that the client has read, and `running_revision` the revision that it is using; 0 means none. */
void secret_rotation_send_missed_notifications(struct subscription *subscription,
                                               int64_t read_revision, int64_t running_revision);

/* A client's /v1/watch stream that was opened with secrets=true. */
struct secret_watch {
    struct call *call;
    struct span user;
    int64_t revision; /* the watch has received all changes up to this revision */
};
void secret_rotation_queue_watch_notification(struct secret_rotation *r,
                                              const struct secret_watch *w);
/* Notifies a resuming watch of the secrets that changed after w->revision. */
void secret_rotation_notify_resumed_watch(const struct secret_watch *w);

/* Calls secret_rotation_queue_watch_notification for each watch with secrets=true. Defined in
 * watch_stream.c. */
void watch_stream_list_secret_watches(struct node *n, struct secret_rotation *r);
