/* notify_int: what the files of node/notify share. */
#pragma once
#include <stdatomic.h>
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/notify/notify.h"
#include "link/notify/notify.h"
#include "node/host/host.h"
#include "node/notify/notify.h"
#include "node/replica/replica.h"

enum {
    NOTIFY_TIMEOUT_MS = 10000,
    NOTIFY_THREADS_MAX = 32, /* of each pool */
    NOTIFY_TESTS_MAX = 16,
    /* A target that has so many events in memory reads the later ones from the history again. */
    NOTIFY_QUEUE_MAX = 1000,
    NOTIFY_WEBHOOK_EVENTS_MAX = 100,
    NOTIFY_REFUSALS_MAX = 3,
    NOTIFY_GIVE_UP_MS = 86400000,
    NOTIFY_PAUSE_MAX_MS = 60000,
};

#define NOTIFY_COPY_ERROR "this cluster is a test copy, which sends nothing"

/* Targets that fail have their own threads, so that they cannot occupy those of the others. */
enum notify_pool { POOL_HEALTHY, POOL_FAILING, POOL_TESTS, POOLS };

/* A copy of an event, which outlives the history. */
struct queued_event {
    size_t size;
    enum event_kind kind;
    int64_t revision, at_ms;
    int64_t count;           /* of the events that it stands for */
    size_t ordinal;          /* among the queued events of its kind and revision, from 1 */
    struct notify_item item; /* Its texts are in `bytes`. */
    uint8_t bytes[];
};

/* The leader's state for one target. */
struct recipient {
    struct node *node;
    struct arena arena;
    struct span key;
    int64_t record_revision;
    struct notify_target target;
    struct notify_progress progress; /* Its `position` and `waiting` are as of the last save. */
    bool is_unsaved, is_being_saved;
    int64_t saved_ms;

    int64_t taken; /* The events up to this revision are queued, sent or given up. */
    bool is_full;  /* It takes no more until its queue has room. */
    VEC(struct queued_event *) queue;

    struct sending *sending;
    size_t batch;    /* the number of queued events in the current message */
    int64_t told_ms; /* the time of the loss that the current message tells of, or 0 */
    int failures, refusals;
    int64_t next_ms;
};

struct notifier {
    struct waiter waiter; /* Must be first, because it is cast to this struct. */
    struct node *node;
    struct worker *pools[POOLS];
    atomic_bool stop;
    struct loop_timer timer;
    bool is_due, targets_changed;
    int64_t first_revision; /* of the state with which this member has started */

    uint64_t term;                      /* in which the recipients were loaded */
    VEC(struct recipient *) recipients; /* in the order of their keys; empty on a follower */
    int64_t scanned; /* the last revision that was read whole; -1 forces a new start */
    struct kv_cursor cursor;
    int64_t eventful; /* No later revision has an event. */
    bool may_have_orphans;
    int64_t next_save_ms;
    size_t turns; /* rotates which targets are saved first */
};

/* ---- follow.c ---- */

/* Makes the notifier run at this time of the loop, or earlier. */
void notifier_wake(struct node *n, int64_t at_ms);

/* ---- queue.c ---- */

/* Returns the event as a message has it, in the per-iteration arena. */
struct notify_item notifier_make_item(struct node *n, const struct event *e, struct span id);
void recipient_add_event(struct recipient *r, const struct event *e, struct span id);
void recipient_forget_after(struct recipient *r, int64_t revision);
void recipient_note_loss(struct recipient *r, int64_t events);
/* Starts the next message, if it is time. */
void recipient_send(struct recipient *r);
int64_t recipient_position(const struct recipient *r);
int64_t recipient_count_waiting(const struct recipient *r);

/* ---- save.c ---- */

void notifier_save(struct node *n);

/* ---- send.c ---- */

struct send_result {
    bool accepted;
    bool refused; /* The target has answered that a repeat will not help. */
    int64_t asked_pause_ms;
    char error[NOTIFY_ERROR_MAX];
};
typedef void send_callback(void *context, const struct send_result *result);

/* Returns NULL if a project's target may have this address, or else the refusal. */
const char *notifier_check_host(struct node *n, const struct notify_address *a,
                                struct arena *arena);
bool notifier_check_settings(struct node *n, const struct params *p, char *why);
/* Sets t->sealed, in the arena. */
enum err notifier_seal_url(struct node *n, struct notify_target *t, struct span url,
                           struct span secret, struct arena *arena) MUST_CHECK;
/* Copies the items, and calls back in a later loop iteration. */
struct sending *sending_start(struct node *n, enum notify_pool pool, const struct notify_target *t,
                              struct notify_message message, send_callback *done, void *context);
void sending_abandon(struct sending *s); /* s may be NULL */
