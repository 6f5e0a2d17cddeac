/* Threads with their own event loop, and their lock-free mailboxes. */
#include "io/thread/runner.h"
#include <errno.h>
#include <poll.h>
#include <stdatomic.h>
#include <sys/eventfd.h>
#include <unistd.h>
#include "base/check.h"
#include "io/thread/thread_int.h"

/* A lock-free queue of messages between two threads. The sender pushes onto a stack, and the
 * receiver takes the whole stack at once. Only a push onto an empty stack signals the eventfd
 * (`bell`), so a busy receiver costs the sender no system call. */
struct mailbox {
    struct mailbox_message *_Atomic posted; /* lock-free stack of posted messages, newest first */
    struct mailbox_message
        *taken; /* messages that the receiver has taken off the stack, oldest first */
    int bell;
};

struct runner {
    struct alloc *alloc;
    struct alloc heap; /* allocator for the thread's loop */
    struct loop *home, *loop;
    const struct runner_ops *ops;
    void *context;
    pthread_t thread;
    struct mailbox inbox, outbox;
};

static void wake_receiver(struct mailbox *m)
{
    CHECK(eventfd_write(m->bell, 1) == 0);
}

/* Resets the eventfd. The receiver must call this before it takes the posted messages. In the
 * opposite order, a message posted between the two steps would lose its wakeup. */
static void clear_wakeup(struct mailbox *m)
{
    eventfd_t count;
    CHECK(eventfd_read(m->bell, &count) == 0 || errno == EAGAIN);
}

void mailbox_post(struct mailbox *m, struct mailbox_message *l)
{
    struct mailbox_message *top = atomic_load(&m->posted);
    do
        l->next = top;
    while (!atomic_compare_exchange_weak(&m->posted, &top, l));
    if (!top)
        wake_receiver(m);
}

struct mailbox_message *mailbox_peek(struct mailbox *m)
{
    if (m->taken || !atomic_load(&m->posted))
        return m->taken;
    for (struct mailbox_message *l = atomic_exchange(&m->posted, NULL), *next; l; l = next) {
        next = l->next;
        l->next = m->taken;
        m->taken = l;
    }
    return m->taken;
}

void mailbox_pop(struct mailbox *m)
{
    CHECK(m->taken);
    m->taken = m->taken->next;
}

static void on_inbox(void *context, int fd, int events)
{
    struct runner *r = context;
    CHECK(fd == r->inbox.bell && events);
    clear_wakeup(&r->inbox);
}

static void on_outbox(void *context, int fd, int events)
{
    struct runner *r = context;
    CHECK(fd == r->outbox.bell && events);
    clear_wakeup(&r->outbox);
    r->ops->mail(r->context);
    if (mailbox_peek(&r->outbox))
        wake_receiver(&r->outbox);
}

static bool on_iteration(void *context)
{
    struct runner *r = context;
    enum runner_next next = r->ops->turn(r->context);
    if (next == RUNNER_END)
        loop_stop(r->loop);
    return next == RUNNER_AGAIN;
}

static void *run(void *context)
{
    struct runner *r = context;
    loop_run(r->loop, on_iteration, r, 0);
    return NULL;
}

struct runner *runner_start_thread(struct alloc *alloc, struct loop *home, const char *name,
                                   const struct runner_ops *ops, void *context)
{
    struct runner *r = mem_alloc(alloc, sizeof(*r));
    *r = (struct runner){ .alloc = alloc, .home = home, .ops = ops, .context = context };
    alloc_heap(&r->heap);
    r->loop = loop_open(&r->heap);
    r->inbox.bell = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    r->outbox.bell = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    loop_watch(r->loop, r->inbox.bell, LOOP_READ, on_inbox, r);
    loop_watch_patient(home, r->outbox.bell, LOOP_READ, on_outbox, r);
    ops->open(context, r, r->loop);
    thread_start(&r->thread, name, run, r);
    return r;
}

struct mailbox *runner_get_mailbox_to_thread(struct runner *r)
{
    return &r->inbox;
}

struct mailbox *runner_get_mailbox_from_thread(struct runner *r)
{
    return &r->outbox;
}

bool runner_wait_for_message(struct runner *r)
{
    struct pollfd bell = { .fd = r->inbox.bell, .events = POLLIN };
    while (!mailbox_peek(&r->inbox)) {
        CHECK(poll(&bell, 1, -1) >= 0 || errno == EINTR);
        clear_wakeup(&r->inbox);
    }
    return true;
}

void runner_join_thread(struct runner *r)
{
    CHECK(pthread_join(r->thread, NULL) == 0);
}

void runner_close(struct runner *r)
{
    CHECK(!mailbox_peek(&r->inbox) && !mailbox_peek(&r->outbox));
    loop_unwatch(r->home, r->outbox.bell);
    loop_close(r->loop);
    close(r->inbox.bell);
    close(r->outbox.bell);
    mem_free(r->alloc, r, sizeof(*r));
}
