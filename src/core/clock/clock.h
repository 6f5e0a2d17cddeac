/* clock: decides whether a member's wall clock can be trusted, by comparing it with the clocks of
 * the other voters and with its own past.
 *
 * A clock is described by its base: its reading minus this member's monotonic time. The base of a
 * correct clock is nearly constant, so a jump can be detected by comparing the current base with
 * any earlier sample. This module does no I/O. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    /* Two clocks count as agreeing if they differ by at most this much. */
    CLOCK_TOLERANCE_MS = 10000,
    /* This duration has two uses. A reading of another member's clock stays valid for this long. In
     * a cluster with one voter, that voter distrusts its own clock for this long after a jump. */
    CLOCK_MEMORY_MS = 600000,
};

enum clock_state {
    CLOCK_UNKNOWN, /* too few voters have answered */
    /* A majority agrees with our clock, or this is the only voter and its clock has not jumped. */
    CLOCK_TRUSTED,
    CLOCK_JUMPED,   /* our clock has jumped, and there is no other voter to compare with */
    CLOCK_DISPUTED, /* another voter disagrees, and no time has a majority */
    CLOCK_OUTVOTED, /* a majority agrees on another time */
};

struct clock_readings {
    int64_t now_ms; /* monotonic */
    int64_t own_base_ms;
    /* For each other voter that has answered: its wall clock minus our monotonic clock. */
    const int64_t *bases_ms;
    size_t n_bases;
    size_t electorate; /* number of voting clocks, including ours and those that did not answer */
};

/* The result of the vote on this member's wall clock. Initialize it to zero. */
struct clock_verdict {
    enum clock_state state;
    /* trusted_at_ms is when our wall clock was last trusted, and trusted_base_ms was its offset
     * from the monotonic clock at that time. They are 0 if it was never trusted. */
    int64_t trusted_base_ms, trusted_at_ms;
    /* True if a majority of the voters agree on the time. The majority must consist of at least two
     * voters. majority_base_ms is then the agreed time minus our monotonic clock. */
    bool has_majority;
    int64_t majority_base_ms;
};

bool clock_times_within_tolerance(int64_t a_ms, int64_t b_ms);
/* Compares this member's wall clock with those of the majority of its peers. */
void clock_compare_with_majority(struct clock_verdict *v, const struct clock_readings *poll);
