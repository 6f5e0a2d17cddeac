/* runner: a thread with an event loop of its own, and a mailbox in each direction between it and
 * the loop that opened it (its home). Posting takes no lock; letters arrive in order. */
#pragma once
#include "io/loop/loop.h"

struct runner;
struct mailbox;

/* The first member of what is sent. It belongs to the receiver once it is posted. */
struct letter {
    struct letter *next;
};

enum runner_next { RUNNER_WAIT, RUNNER_AGAIN, RUNNER_END };

struct runner_ops {
    /* On the opening thread, before the new one starts. */
    void (*open)(void *context, struct runner *r, struct loop *loop);
    /* On the new thread, at the end of each turn. A letter in its inbox causes a turn. */
    enum runner_next (*turn)(void *context);
    /* On the home loop, as loop_watch_patient calls back: in each turn while the outbox is not
     * empty. */
    void (*mail)(void *context);
};

struct runner *runner_open(struct alloc *alloc, struct loop *home, const char *name,
                           const struct runner_ops *ops, void *context);
struct mailbox *runner_inbox(struct runner *r);  /* from home to the thread */
struct mailbox *runner_outbox(struct runner *r); /* from the thread to home */
/* On its thread: serves nothing until the inbox has a letter. False: this runner cannot block. */
bool runner_wait(struct runner *r);
void runner_join(struct runner *r);  /* waits until its turn has returned RUNNER_END */
void runner_close(struct runner *r); /* after runner_join; both mailboxes are empty */

void mailbox_post(struct mailbox *m, struct letter *l);
struct letter *mailbox_first(struct mailbox *m); /* the oldest, which stays; NULL: none */
void mailbox_pop(struct mailbox *m);             /* removes that one */
