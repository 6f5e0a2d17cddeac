/* secret_rotation: notifies subscribers when a secret that they use has changed.
 *
 * Each such subscriber is marked as out of date in /v1/deliveries, and gets a notification if it
 * has enabled notifications. The server does not store which secrets a subscriber uses. It derives
 * that from the configs and the subscriber's current permissions, whenever a secret changes or a
 * subscriber resumes. */
#pragma once
#include "node/streams/subscription_view.h"

/* Working state for finding out which subscribers use a changed secret. It holds cached results and
 * the notifications to send, for any number of subscribers. */
struct secret_rotation;

/* Notifies the subscribers that use a changed secret. `changes` lists the applied changes, or is
 * NULL if the whole state was replaced. */
void secret_rotation_notify_subscribers(struct node *n, const struct kv_change *changes,
                                        size_t count);
/* Catches a new subscription up on the secrets that changed before it began. The client may be
 * notified of the changes after `read_revision`, the revision that it has read. It may be marked as
 * out of date for those after `running_revision`, the revision that it is using. For both, 0 means
 * none. */
void secret_rotation_send_missed(struct subscription *subscription, int64_t read_revision,
                                 int64_t running_revision);

/* A client's /v1/watch stream that was opened with secrets=true. */
struct secret_watch {
    struct call *call;
    struct span user;
    int64_t revision; /* the watch has received all changes up to this revision */
};
void secret_rotation_queue_event(struct secret_rotation *r, const struct secret_watch *w);
/* Notifies a resuming watch of the secrets that changed after w->revision. */
void secret_rotation_notify_resumed_watch(const struct secret_watch *w);

/* Calls secret_rotation_queue_event for each watch with secrets=true. Defined in
 * watch_stream.c. */
void watch_stream_list_secret_watches(struct node *n, struct secret_rotation *r);
