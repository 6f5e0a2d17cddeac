/* Tests which members a leader transfers its leadership to. */
#include "base/test.h"
#include "node/replica/replica_int.h"
#include <stdlib.h>

/* The test's leader has no peer connections, so member 2 counts as disconnected although its last
 * report is recent. */
TEST(priority_of_a_disconnected_member_starts_no_transfer)
{
    struct node *n = calloc(1, sizeof(*n));
    alloc_heap(&n->alloc);
    n->loop = loop_open(&n->alloc);
    n->state.replica = calloc(1, sizeof(*n->state.replica));
    n->state.replica->update.role = RAFT_LEADER;
    struct cluster *c = &n->state.replica->cluster;
    c->members[c->n++] = (struct member){ .id = 2, .votes = RAFT_VOTER };
    leader_priority_set_for_member(n, 2, 1);
    EXPECT(c->priorities.n == 1);
    c->priorities.reported[0].since_ms -= PRIORITY_STEADY_MS;
    leader_priority_send_or_transfer(n);
    EXPECT(c->priorities.n == 0 && c->priorities.not_before_ms == 0);
    EXPECT(!cluster_transfer_leadership(n, 2));
    loop_close(n->loop);
    free(n->state.replica);
    free(n);
}
