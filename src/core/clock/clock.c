/* Decides whether a member's wall clock can be trusted, by a majority vote among the voters'
 * clocks.
 *
 * While the clock is not trusted, the member pauses whatever acts on the time: it publishes no
 * scheduled draft, advances no rollout, rotates no CA or transit key, and deletes nothing for its
 * age. TLS and the log always use the machine's own clock. */
#include "core/clock/clock.h"
#include "base/check.h"

bool clock_times_within_tolerance(int64_t a_ms, int64_t b_ms)
{
    return a_ms - b_ms <= CLOCK_TOLERANCE_MS && b_ms - a_ms <= CLOCK_TOLERANCE_MS;
}

static size_t count_agreeing(const struct clock_readings *poll, int64_t base_ms)
{
    size_t count = 0;
    for (size_t i = 0; i < poll->n_bases; i++)
        count += clock_times_within_tolerance(poll->bases_ms[i], base_ms);
    return count;
}

static bool remembers(const struct clock_verdict *v, const struct clock_readings *poll)
{
    return v->trusted_at_ms && poll->now_ms - v->trusted_at_ms < CLOCK_MEMORY_MS;
}

/* True if a majority of voters agrees on a time that differs from our wall clock.
 *
 * This member can be part of that majority: if our clock has jumped, we vote for the time that it
 * would show without the jump. Otherwise, in a cluster of two, the one member with a correct clock
 * could never form a majority. */
static bool find_majority(struct clock_verdict *v, const struct clock_readings *poll, size_t needed)
{
    for (size_t i = 0; i < poll->n_bases; i++) {
        int64_t base_ms = poll->bases_ms[i];
        bool was_ours =
            remembers(v, poll) && clock_times_within_tolerance(base_ms, v->trusted_base_ms);
        if (clock_times_within_tolerance(base_ms, poll->own_base_ms) ||
            count_agreeing(poll, base_ms) + was_ours < needed)
            continue;
        v->majority_base_ms = base_ms;
        return true;
    }
    return false;
}

void clock_compare_with_majority(struct clock_verdict *v, const struct clock_readings *poll)
{
    CHECK(poll->n_bases < poll->electorate);
    size_t needed = poll->electorate / 2 + 1, with_us = count_agreeing(poll, poll->own_base_ms);
    bool alone = poll->electorate == 1;
    bool jumped =
        remembers(v, poll) && !clock_times_within_tolerance(poll->own_base_ms, v->trusted_base_ms);
    if (alone && jumped)
        v->state = CLOCK_JUMPED;
    else if (with_us + 1 >= needed)
        v->state = CLOCK_TRUSTED;
    else if (find_majority(v, poll, needed))
        v->state = CLOCK_OUTVOTED;
    else
        v->state = with_us < poll->n_bases ? CLOCK_DISPUTED : CLOCK_UNKNOWN;
    v->has_majority = !alone && (v->state == CLOCK_TRUSTED || v->state == CLOCK_OUTVOTED);
    if (v->state != CLOCK_TRUSTED)
        return;
    v->majority_base_ms = v->trusted_base_ms = poll->own_base_ms;
    v->trusted_at_ms = poll->now_ms;
}
