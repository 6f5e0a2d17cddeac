/* Tests that each member's traffic is counted separately. */
#include "base/test.h"
#include "node/params/metric.h"

TEST(metric_peer_counters_stay_separate_while_members_are_replaced)
{
    enum { STEADY = 1, REPLACEMENTS = 3 * METRIC_PEERS };
    static struct metrics m;
    for (uint64_t id = STEADY + 1; id <= STEADY + REPLACEMENTS; id++) {
        metric_find_or_add_peer(&m, STEADY)->sent_bytes++;
        struct metric_peer *p = metric_find_or_add_peer(&m, id);
        EXPECT(p->id == id && p->sent_bytes == 0);
        p->sent_bytes = 1000;
    }
    EXPECT(metric_find_or_add_peer(&m, STEADY)->sent_bytes == REPLACEMENTS);
    EXPECT(metric_find_or_add_peer(&m, STEADY + REPLACEMENTS)->sent_bytes == 1000);
}
