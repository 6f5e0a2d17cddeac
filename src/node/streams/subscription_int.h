/* subscription_int: declarations shared by the subscription files. */
#pragma once
#include "api/rest/push/push.h"
#include "base/map.h"
#include "node/streams/streams_int.h"

struct subscription; /* subscription.c: a subscription to configs, flags or drafts */
struct summary;      /* subscription_summary.c: a count of clients by applied revision */
struct summary_sub;
struct flag_subscription; /* flag_topic.c: a subscription to compiled flags */
struct push_feed;         /* defined by the module that serves the services topic */

struct push_stream {
    struct work work;
    struct call *call;
    struct push_stream *next, *prev;
    struct subscription *first;
    struct summary_sub *sums;
    struct push_feed *feeds;
    struct flag_subscription *flags;
    size_t n; /* number of subscriptions of all kinds */
    /* The client's acknowledgement record; NULL if it gave no name, or another stream claimed the
     * name. */
    struct delivery_client *client;
    struct span user;   /* authenticated user, in the call's arena; empty if none */
    struct span labels; /* rollout labels, in the call's arena; empty if none */
    bool named;         /* the client has identified itself, by a hello message or its labels */
    bool subscribed;    /* the stream has had a subscription */
    bool acks_applied;  /* see struct push_message */
    bool left;          /* the client has announced an orderly shutdown */
    uint32_t process;   /* see rollout_compute_client_process_id */
    uint64_t number;    /* identifies an SSE stream; 0 for a WebSocket */
    int64_t pinged_ms;  /* when an SSE stream began, or was last pinged */
    bool spoke;         /* a delivery summary was sent since the last progress interval */
    bool progress_due;  /* The periodic progress notification has not been sent yet. */
    struct delayed_progress progress;
};

/* Callbacks for a subscription topic that another module implements (service discovery). That
 * module owns each stream's `feeds` list. */
struct push_topic_ops {
    void (*subscribe)(struct push_stream *s, const struct push_message *m);
    bool (*has)(const struct push_stream *s, int64_t id);
    bool (*unsubscribe)(struct push_stream *s, int64_t id); /* false if not found */
    void (*drop_all)(struct push_stream *s);
    void (*reauthorize)(
        struct push_stream *s); /* ends subscriptions that are no longer permitted */
};

struct subscriptions {
    const struct push_topic_ops *services;
    /* Watchers of the shared views, and of the subscriptions that read history. */
    struct watch_hub *hub;
    struct watcher_catch_up catching;
    uint64_t step;                                  /* counts the catch-up steps */
    struct large_message *first_large, *last_large; /* in the order in which they are served */
    struct delivery_table *table, *pollers;
    struct push_stream *streams;
    struct map by_number;
    struct map forwarded; /* the POSTed messages that await another member's result, by ID */
    int64_t n_streams, n_subscriptions, n_views, n_summaries;
    int64_t progress; /* the store's revision at the last progress interval */
    bool ahead;       /* some subscription has seen a revision newer than the state */
    int64_t noted_ms; /* when subscriptions_note_uncounted last visited the views */
    /* No secret has changed after this revision. It is 0 until a subscriber depends on that. */
    int64_t secrets_revision;
    struct summary *summaries;
    struct resolved_views *resolved;
    struct flag_topic *flags;
    struct rest_call rest; /* placeholder call->rest of all established WebSockets */
    /* `text` is the message being built; `tail` is the body that all subscribers of a view
     * share. */
    struct buf text, tail;
    int64_t next_us, queue_us; /* next admission time; retry time of the last refused client */
    struct said *said;         /* set while handling a POSTed SSE message, else NULL */
};

/* The outcome of a message that was POSTed for an SSE stream. */
struct said {
    const struct push_stream *stream;
    enum err err;
    const char *detail;
    bool pending; /* a shutdown that a rollout has not recorded yet */
};

/* ---- subscription.c ---- */

bool push_has_queue_space(const struct push_stream *s);
/* Sends the concatenation of head and tail as one message. resume_revision is the revision after
 * which a reconnecting client resumes, or 0 if this message does not advance it. */
void push_send_message(struct push_stream *s, enum push_server_type message_type,
                       int64_t resume_revision, struct span head, struct span tail);
/* Returns the shared message buffer, emptied. It is valid until the next call. */
struct buf *push_get_message_buffer(struct push_stream *s);
void push_send_notice(struct push_stream *s, enum push_server_type message_type, const int64_t *id,
                      int64_t revision);
void push_send_error(struct push_stream *s, enum push_server_type message_type, const int64_t *id,
                     enum err e, const char *detail);
/* Checks that the stream's user may read all the ranges. */
enum err push_check_read_permission(struct push_stream *s, const struct push_range *ranges,
                                    size_t count);
/* Returns a message that names the first range that the user may not read, or NULL. */
const char *push_explain_denial(struct push_stream *s, const struct push_range *ranges,
                                size_t count);
void push_handle_message(struct push_stream *s, const struct push_message *m);

/* ---- subscription_summary.c ---- */

void push_subscribe_to_delivery_stats(struct push_stream *s, const struct push_message *m);
bool push_has_delivery_stats_subscription(const struct push_stream *s, int64_t id);
bool push_unsubscribe_delivery_stats(struct push_stream *s, int64_t id); /* false if not found */
void push_unsubscribe_all_delivery_stats(struct push_stream *s);
void push_reauthorize_delivery_stats(
    struct push_stream *s); /* ends subscriptions that are no longer permitted */
void push_refresh_delivery_stats(struct node *n);

/* ---- subscription_sse.c ---- */

enum { PUSH_STREAM_NAME = 33 }; /* 32 hex digits and a NUL */
/* Assigns an SSE stream its number and writes the name by which the client refers to it. */
void sse_stream_register(struct push_stream *s, char *name, size_t size);
/* Sends a comment to each SSE stream once in each ping interval. Runs each second. */
void sse_ping_streams(struct node *n);
void sse_stream_unregister(struct push_stream *s);
