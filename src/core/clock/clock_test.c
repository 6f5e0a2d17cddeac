#include "core/clock/clock.h"
#include "base/test.h"

enum { RIGHT = 1000000, FAR = RIGHT + 3600000, OTHER = RIGHT - 3600000 };

static enum clock_state vote(struct clock_verdict *v, int64_t now_ms, int64_t own_ms,
                             const int64_t *bases_ms, size_t count, size_t electorate)
{
    clock_compare_with_majority(
        v, &(struct clock_readings){ now_ms, own_ms, bases_ms, count, electorate });
    return v->state;
}

TEST(clock_needs_a_majority)
{
    const int64_t right[] = { RIGHT, RIGHT + CLOCK_TOLERANCE_MS }, mixed[] = { OTHER, RIGHT };
    struct clock_verdict v = { 0 };
    EXPECT(vote(&v, 1, FAR, right, 0, 3) == CLOCK_UNKNOWN && !v.has_majority);
    EXPECT(vote(&v, 2, FAR, right, 1, 3) == CLOCK_DISPUTED && !v.has_majority);
    EXPECT(vote(&v, 3, FAR, mixed, 2, 3) == CLOCK_DISPUTED);
    EXPECT(vote(&v, 4, FAR, right, 2, 5) == CLOCK_DISPUTED);
    EXPECT(vote(&v, 5, FAR, right, 2, 3) == CLOCK_OUTVOTED && v.majority_base_ms == RIGHT);
    EXPECT(vote(&v, 6, OTHER, right, 2, 3) == CLOCK_OUTVOTED && v.has_majority);
    EXPECT(vote(&v, 7, RIGHT, mixed, 2, 3) == CLOCK_TRUSTED && v.has_majority);
}

TEST(clock_of_two_members)
{
    const int64_t right[] = { RIGHT }, far[] = { FAR };
    struct clock_verdict v = { 0 };
    EXPECT(vote(&v, 1, RIGHT, right, 1, 2) == CLOCK_TRUSTED);
    EXPECT(vote(&v, 2, RIGHT, far, 1, 2) == CLOCK_DISPUTED);
    EXPECT(vote(&v, 3, FAR, right, 1, 2) == CLOCK_OUTVOTED && v.majority_base_ms == RIGHT);
    EXPECT(vote(&v, 1 + CLOCK_MEMORY_MS, FAR, right, 1, 2) == CLOCK_DISPUTED);
    EXPECT(vote(&v, 2 + CLOCK_MEMORY_MS, FAR, far, 1, 2) == CLOCK_TRUSTED);
}

TEST(clock_of_a_sole_voter)
{
    struct clock_verdict v = { 0 };
    EXPECT(vote(&v, 1, RIGHT, NULL, 0, 1) == CLOCK_TRUSTED && !v.has_majority);
    EXPECT(vote(&v, 2, OTHER, NULL, 0, 1) == CLOCK_JUMPED);
    EXPECT(vote(&v, 3, RIGHT, NULL, 0, 1) == CLOCK_TRUSTED);
    EXPECT(vote(&v, 2 + CLOCK_MEMORY_MS, FAR, NULL, 0, 1) == CLOCK_JUMPED && !v.has_majority);
    EXPECT(vote(&v, 3 + CLOCK_MEMORY_MS, FAR, NULL, 0, 1) == CLOCK_TRUSTED);
}
