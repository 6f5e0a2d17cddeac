/* Tests how a member's staleness is derived from the commit indexes that its leaders confirm. */
#include "base/test.h"
#include "node/replica/replica_int.h"

TEST(age_advances_on_a_member_that_always_lags)
{
    struct staleness_tracker t = { .at_ms = 0 };
    staleness_mark_caught_up(&t, (struct raft_known){ 10, 1000 }, 9);
    staleness_mark_caught_up(&t, (struct raft_known){ 20, 1200 }, 9);
    EXPECT(t.at_ms == 0);
    staleness_mark_caught_up(&t, (struct raft_known){ 30, 1400 }, 10);
    EXPECT(t.at_ms == 1000);
}

/* A leader whose entries 11 to 100 are uncommitted returns the read index 101, and then fails. The
 * next leader lacks those entries, so its log ends at 11, far below that read index. */
TEST(age_advances_after_a_read_index_that_is_never_committed)
{
    struct staleness_tracker t = { .at_ms = 500 };
    staleness_mark_caught_up(&t, (struct raft_known){ 101, 1000 }, 10);
    staleness_mark_caught_up(&t, (struct raft_known){ 11, 3000 }, 10);
    EXPECT(t.at_ms == 500);
    staleness_mark_caught_up(&t, (struct raft_known){ 11, 3000 }, 11);
    EXPECT(t.at_ms == 3000);
}
