/* Tests how the leader's replies are matched with a follower's requests. */
#include "base/test.h"
#include "node/replica/replica_int.h"
#include <stdlib.h>

enum { LEADER = 2 };

/* Returns a follower that has just started. Its requests are dropped, since it has no peers. */
static struct node *start_follower(uint64_t seed)
{
    struct node *n = calloc(1, sizeof(*n));
    alloc_heap(&n->alloc);
    n->loop = loop_open(&n->alloc);
    n->state.replica = calloc(1, sizeof(*n->state.replica));
    n->state.replica->prng.state = seed;
    n->state.replica->update.leader = LEADER;
    forward_open(n);
    return n;
}

static void stop_follower(struct node *n)
{
    forward_close(n);
    loop_close(n->loop);
    free(n->state.replica);
    free(n);
}

/* Delivers a reply, and returns the read index that the follower knows afterwards. */
static uint64_t reply(struct node *n, uint64_t id, uint64_t index)
{
    struct peer_frame f = { .type = PEER_READ_INDEX, .read_index = { .id = id, .index = index } };
    forward_on_frame(n, LEADER, &f);
    return n->state.replica->age.read_index.index;
}

TEST(forward_ignores_a_reply_to_the_previous_process)
{
    struct node *n = start_follower(1);
    uint64_t old_id = forward_request_read_index(n);
    stop_follower(n);
    n = start_follower(2);
    uint64_t id = forward_request_read_index(n);
    EXPECT(reply(n, old_id, 5) == 0);
    EXPECT(reply(n, id, 9) == 9);
    stop_follower(n);
}

struct test_reader {
    struct waiter waiter;
    enum err result;
};

static void on_read(struct waiter *t, enum err e)
{
    ((struct test_reader *)(void *)t)->result = e;
}

static void add_reader(struct node *n, struct read_batch *b, struct test_reader *t, int64_t age_ms)
{
    static const struct waiter_ops ops = { .read = on_read };
    struct reader r = { .waiter = &t->waiter, .since_ms = loop_now_ms(n->loop) - age_ms };
    *t = (struct test_reader){ .waiter = { .ops = &ops, .waiting = 1 } };
    VEC_PUSH(&b->readers, &n->alloc, r);
}

/* A reader's timeout includes the time that it waited for a leader. It must therefore time out even
 * if its read index request was sent only recently. */
TEST(forward_fails_an_overdue_reader_whose_request_is_recent)
{
    struct node *n = start_follower(1);
    struct forward *f = &n->state.replica->forward;
    struct test_reader recent, overdue;
    struct read_batch b = { .id = forward_request_read_index(n) };
    add_reader(n, &b, &recent, 0);
    add_reader(n, &b, &overdue, REQUEST_TIMEOUT_MS + 1);
    VEC_PUSH(&f->batches, &n->alloc, b);
    forward_expire_requests(n);
    EXPECT(overdue.waiter.waiting == 0 && overdue.result == ERR_TIMEOUT);
    EXPECT(recent.waiter.waiting == 1 && f->gathered.n == 0 && f->batches.n == 1);
    EXPECT(reply(n, b.id, 9) == 9 && f->batches.items[0].known);
    stop_follower(n);
}
