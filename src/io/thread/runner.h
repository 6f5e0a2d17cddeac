/* runner: a thread with its own event loop, and a mailbox in each direction between it and the loop
 * that opened it (the home loop). Posting is lock-free, and messages (struct mailbox_message)
 * arrive in order. */
#pragma once
#include "io/loop/loop.h"

struct runner;
struct mailbox;

/* Must be the first field of a message. Once posted, the message belongs to the receiver. */
struct mailbox_message {
    struct mailbox_message *next;
};

enum runner_next { RUNNER_WAIT, RUNNER_AGAIN, RUNNER_END };

struct runner_ops {
    /* Called on the opening thread, before the new thread starts. */
    void (*open)(void *context, struct runner *r, struct loop *loop);
    /* Called on the new thread at the end of each loop iteration. A message in the inbox triggers
     * an iteration. */
    enum runner_next (*turn)(void *context);
    /* Called on the thread that started the runner, to process the runner's messages. It is called
     * once per loop iteration while any are waiting. It runs after the loop's other callbacks and
     * has a time budget (see loop_watch_patient). */
    void (*mail)(void *context);
};

struct runner *runner_start_thread(struct alloc *alloc, struct loop *parent_loop, const char *name,
                                   const struct runner_ops *ops, void *context);
/* Returns the mailbox for messages to the runner's thread. */
struct mailbox *runner_get_mailbox_to_thread(struct runner *r);
/* Returns the mailbox for messages from the runner's thread to the loop that opened it. */
struct mailbox *runner_get_mailbox_from_thread(struct runner *r);
/* Call this on the runner's own thread to sleep until its inbox has a message. No other events are
 * handled meanwhile. Returns false if this runner does not support blocking. */
bool runner_wait_for_message(struct runner *r);
/* Waits for the thread to exit, which it does when its `turn` callback returns RUNNER_END. */
void runner_join_thread(struct runner *r);
void runner_close(struct runner *r); /* call after runner_join_thread, with both mailboxes empty */

void mailbox_post(struct mailbox *m, struct mailbox_message *message);
struct mailbox_message *
mailbox_peek(struct mailbox *m);     /* peeks at the oldest message; NULL if empty */
void mailbox_pop(struct mailbox *m); /* removes the oldest message */
