/* io/thread's runners: each shares its host's loop, and takes its turns between the core's. Chance
 * says which of the two is late. Now and then a runner stalls with letters in its inbox, long
 * enough for the state that they speak of to change. */
#include "io/thread/runner.h"
#include "base/check.h"
#include "world.h"

enum { LATE_PERCENT = 25, STALL_ONE_IN = 100, STALL_US_MAX = 300000 };

struct mailbox {
    struct mailbox_message *first, **end;
};

struct runner {
    struct alloc *alloc;
    const struct runner_ops *ops;
    void *context;
    struct mailbox inbox, outbox;
    int64_t stalled_until_us;
    struct runner *next;
};

void mailbox_post(struct mailbox *m, struct mailbox_message *l)
{
    l->next = NULL;
    *(m->first ? m->end : &m->first) = l;
    m->end = &l->next;
}

struct mailbox_message *mailbox_peek(struct mailbox *m)
{
    return m->first;
}

void mailbox_pop(struct mailbox *m)
{
    CHECK(m->first);
    m->first = m->first->next;
}

struct runner *runner_start_thread(struct alloc *alloc, struct loop *home, const char *name,
                                   const struct runner_ops *ops, void *context)
{
    struct runner *r = mem_alloc(alloc, sizeof(*r));
    CHECK(name && host_here->loop == home);
    *r = (struct runner){
        .alloc = alloc, .ops = ops, .context = context, .next = host_here->runners
    };
    host_here->runners = r;
    ops->open(context, r, home);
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
    return r->inbox.first != NULL;
}

void runner_join_thread(struct runner *r)
{
    CHECK(r->ops->turn(r->context) == RUNNER_END);
}

void runner_close(struct runner *r)
{
    struct runner **link = &host_here->runners;
    CHECK(!r->inbox.first && !r->outbox.first);
    while (*link != r)
        link = &(*link)->next;
    *link = r->next;
    mem_free(r->alloc, r, sizeof(*r));
}

void runners_deliver(struct host *h)
{
    for (struct runner *r = h->runners; r; r = r->next)
        if (r->outbox.first && !world_chance(LATE_PERCENT))
            r->ops->mail(r->context);
}

bool runners_turn(struct host *h)
{
    bool more = false;
    for (struct runner *r = h->runners; r; r = r->next) {
        if (r->inbox.first && r->stalled_until_us <= world_us && !world_below(STALL_ONE_IN))
            r->stalled_until_us = world_us + (int64_t)world_below(STALL_US_MAX);
        if (r->stalled_until_us > world_us) {
            host_kick(h, r->stalled_until_us);
            more = more || r->outbox.first;
            continue;
        }
        bool late = world_chance(LATE_PERCENT);
        if (late || r->ops->turn(r->context) != RUNNER_WAIT || r->outbox.first)
            more = true;
    }
    return more;
}
