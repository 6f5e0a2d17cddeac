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
