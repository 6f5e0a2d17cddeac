/* Tests the distribution of picks for each policy, zone preference, and ejection. */
#include "base/prng.h"
#include "base/test.h"
#include "core/balance/balance.h"

enum { N = 10, PICKS = 200000 };

static struct alloc heap;
static struct balance_target targets[N], *all[N];
static int picked[N];
static struct prng prng;

static void setup(size_t n)
{
    alloc_heap(&heap);
    prng.state = 7;
    for (size_t i = 0; i < n; i++) {
        targets[i] = (struct balance_target){ .weight = 1, .name = (i + 1) * 0x9e3779b97f4a7c15 };
        all[i] = &targets[i];
        picked[i] = 0;
    }
}

/* Picks a target `picks` times, and counts the results in `picked`. No calls are in flight, as if
 * each ended before the next began. */
static void pick_many(const struct balance_table *t, int picks)
{
    for (int i = 0; i < picks; i++) {
        struct balance_pick_args d = { .random = prng_next(&prng),
                                       .turn = (uint32_t)i,
                                       .hash = prng_next(&prng) };
        picked[balance_pick_target(t, &d) - targets]++;
    }
}

static bool is_about(int n, double wanted)
{
    return n > PICKS * (wanted - 0.005) && n < PICKS * (wanted + 0.005);
}

TEST(balance_none)
{
    struct balance_pick_args d = { 0 };
    setup(0);
    for (int way = 0; way < BALANCE_POLICIES; way++) {
        struct balance_table *t = balance_build_table(all, 0, 0, (enum balance_policy)way, &heap);
        EXPECT(!balance_pick_target(t, &d));
        balance_free_table(t);
    }
    EXPECT(heap.used == 0);
}

TEST(balance_weights_hold)
{
    static const enum balance_policy ways[] = { BALANCE_LEAST, BALANCE_ROUND };
    for (int i = 0; i < 2; i++) {
        setup(4);
        for (uint32_t k = 0; k < 4; k++)
            targets[k].weight = 1000 * (k + 1);
        struct balance_table *t = balance_build_table(all, 4, 0, ways[i], &heap);
        pick_many(t, PICKS);
        for (int k = 0; k < 4; k++)
            EXPECT(is_about(picked[k], 0.1 * (k + 1)));
        balance_free_table(t);
        EXPECT(heap.used == 0);
    }
}

TEST(balance_extreme_weights)
{
    setup(N);
    targets[3].weight = BALANCE_WEIGHT_MAX;
    for (int way = 0; way < BALANCE_POLICIES; way++) {
        struct balance_table *t = balance_build_table(all, N, 0, (enum balance_policy)way, &heap);
        picked[3] = 0;
        pick_many(t, PICKS);
        EXPECT(picked[3] > PICKS * 0.99);
        balance_free_table(t);
    }
}

TEST(balance_round_is_even)
{
    setup(3);
    targets[2].weight = 2;
    struct balance_table *t = balance_build_table(all, 3, 0, BALANCE_ROUND, &heap);
    pick_many(t, 4);
    EXPECT(picked[0] == 1 && picked[1] == 1 && picked[2] == 2);
    struct balance_pick_args d = { .avoid = &targets[2] };
    for (d.turn = 0; d.turn < 8; d.turn++)
        EXPECT(balance_pick_target(t, &d) != &targets[2]);
    balance_free_table(t);
}

/* With two targets the less loaded one is always picked. With many targets and 1,000 calls in
 * flight, no target has more than a few calls above the mean. With purely random picks, the busiest
 * would have about 130 calls. */
TEST(balance_least_levels)
{
    setup(2);
    struct balance_table *t = balance_build_table(all, 2, 0, BALANCE_LEAST, &heap);
    for (int i = 0; i < 1000; i++) {
        struct balance_pick_args d = { .random = prng_next(&prng) };
        balance_pick_target(t, &d)->calls++;
    }
    EXPECT(targets[0].calls == 500);
    struct balance_pick_args d = { .random = prng_next(&prng), .avoid = &targets[1] };
    EXPECT(balance_pick_target(t, &d) == &targets[0]);
    balance_free_table(t);
    setup(N);
    t = balance_build_table(all, N, 0, BALANCE_LEAST, &heap);
    for (int i = 0; i < 1000; i++) {
        d = (struct balance_pick_args){ .random = prng_next(&prng) };
        balance_pick_target(t, &d)->calls++;
    }
    for (int i = 0; i < N; i++)
        EXPECT(targets[i].calls > 94 && targets[i].calls < 106);
    balance_free_table(t);
}

TEST(balance_fastest)
{
    setup(3);
    struct balance_table *t = balance_build_table(all, 3, 0, BALANCE_FASTEST, &heap);
    for (int i = 0; i < 3; i++)
        balance_record_latency(&targets[i], i == 1 ? 1000 : 10000, 100, false);
    pick_many(t, PICKS);
    EXPECT(picked[1] > PICKS * 0.5); /* the fastest target wins whenever it is a candidate */
    balance_record_latency(&targets[1], 50000, 200, false); /* the mean rises at once */
    EXPECT(targets[1].mean_us == 50000);
    /* A quick failure does not lower the mean. */
    balance_record_latency(&targets[1], 100, 300, true);
    EXPECT(targets[1].mean_us == 50000);
    balance_record_latency(&targets[1], 1000, 5200, false); /* the mean falls slowly */
    EXPECT(targets[1].mean_us == 25500);
    balance_decay_latencies(all, 3, 10200);
    EXPECT(targets[1].mean_us == 12750 && targets[0].mean_us == 1);
    balance_free_table(t);
}

TEST(balance_ring_keeps_its_place)
{
    enum { KEYS = 20000 };
    static int before[KEYS];
    int moved = 0;
    setup(N);
    struct balance_table *t = balance_build_table(all, N, 0, BALANCE_HASH, &heap);
    for (int i = 0; i < KEYS; i++) {
        struct balance_pick_args d = { .hash = (uint64_t)i * 0x9e3779b97f4a7c15 };
        before[i] = (int)(balance_pick_target(t, &d) - targets);
        picked[before[i]]++;
    }
    for (int i = 0; i < N; i++)
        EXPECT(picked[i] > KEYS / N / 2 && picked[i] < KEYS / N * 2);
    balance_free_table(t);
    t = balance_build_table(all, N - 1, 0, BALANCE_HASH, &heap);
    for (int i = 0; i < KEYS; i++) {
        struct balance_pick_args d = { .hash = (uint64_t)i * 0x9e3779b97f4a7c15 };
        moved += balance_pick_target(t, &d) - targets != before[i];
    }
    EXPECT(moved == picked[N - 1]);
    balance_free_table(t);
}

/* Large and small hash rings use different lookups, which must pick the same targets. The large
 * ring here is the small one plus a target of weight 400. */
TEST(balance_large_ring_agrees_with_small_one)
{
    setup(N);
    targets[N - 1].weight = 400;
    struct balance_table *large = balance_build_table(all, N, 0, BALANCE_HASH, &heap);
    struct balance_table *small = balance_build_table(all, N - 1, 0, BALANCE_HASH, &heap);
    for (uint64_t i = 0; i < 20000; i++) {
        struct balance_pick_args d = { .hash = i };
        struct balance_target *t = balance_pick_target(large, &d);
        picked[t - targets]++;
        d.avoid = &targets[N - 1];
        EXPECT(balance_pick_target(large, &d) == balance_pick_target(small, &d));
        EXPECT(t == d.avoid || t == balance_pick_target(small, &d));
    }
    EXPECT(picked[N - 1] > 19000 && picked[N - 1] < 19900);
    balance_free_table(large);
    balance_free_table(small);
}

/* With a single hot key, no target gets more than 1.25 times the mean load. */
TEST(balance_ring_is_bounded)
{
    setup(N);
    struct balance_table *t = balance_build_table(all, N, 0, BALANCE_HASH, &heap);
    for (int i = 0; i < 1000; i++) {
        struct balance_pick_args d = { .hash = 42, .calls = i };
        balance_pick_target(t, &d)->calls++;
    }
    for (int i = 0; i < N; i++)
        EXPECT(targets[i].calls <= 126);
    balance_free_table(t);
}

/* If half of the caller's zone is down, 70% of the calls stay and 30% go to other zones. */
TEST(balance_zones)
{
    static const struct {
        size_t home, known;
        double part;
    } cases[] = { { 4, 4, 1 }, { 2, 4, 0.7 }, { 3, 4, 1 }, { 1, 4, 0.35 },
                  { 0, 4, 0 }, { 4, 0, 0.4 }, { N, N, 1 } };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        int home = 0;
        setup(N);
        for (size_t k = 0; k < cases[i].home; k++)
            targets[k].home = true;
        struct balance_table *t = balance_build_table(all, N, cases[i].known, BALANCE_LEAST, &heap);
        pick_many(t, PICKS);
        for (size_t k = 0; k < cases[i].home; k++)
            home += picked[k];
        EXPECT(is_about(home, cases[i].part));
        balance_free_table(t);
    }
}

static void fail(struct balance_target *t, int times)
{
    t->failures += (uint32_t)times;
}

static const struct balance_ejection usual = { BALANCE_EJECT_FAILURES, BALANCE_EJECT_MS, 50 };

TEST(balance_ejects)
{
    int64_t next_ms;
    setup(3);
    fail(&targets[1], 4);
    EXPECT(!balance_eject_and_restore_targets(all, 3, &usual, 1000, &next_ms) &&
           next_ms == INT64_MAX);
    fail(&targets[1], 1);
    EXPECT(balance_eject_and_restore_targets(all, 3, &usual, 1000, &next_ms) && next_ms == 31000);
    EXPECT(targets[1].out);
    fail(&targets[0], 9); /* ejecting two of three would exceed the limit */
    EXPECT(!balance_eject_and_restore_targets(all, 3, &usual, 2000, &next_ms) && !targets[0].out &&
           !targets[0].failures);
    EXPECT(balance_eject_and_restore_targets(all, 3, &usual, 31000, &next_ms) && !targets[1].out);
    fail(&targets[1], 5); /* the second ejection lasts twice as long */
    EXPECT(balance_eject_and_restore_targets(all, 3, &usual, 32000, &next_ms) &&
           next_ms == 32000 + 60000);
    EXPECT(balance_eject_and_restore_targets(all, 3, &usual, 92000, &next_ms));
    /* The last ejection ended 20 s ago. That has reduced the ejection count to 0, so this ejection
     * lasts only 30 s. */
    fail(&targets[1], 5);
    EXPECT(balance_eject_and_restore_targets(all, 3, &usual, 112000, &next_ms) &&
           next_ms == 112000 + 30000);
    /* An ejected target is restored early if there is no other target. */
    EXPECT(balance_eject_and_restore_targets(&all[1], 1, &usual, 113000, &next_ms) &&
           !targets[1].out);
    fail(&targets[1], 50);
    EXPECT(!balance_eject_and_restore_targets(&all[1], 1, &usual, 113000, &next_ms));
}
