/* clock: decides whether a member's wall clock can be trusted, by comparing it with the clocks of
 * the other voters and with its own past.
 *
 * A clock is described by its base: its reading minus this member's monotonic time. The base of a
 * correct clock is nearly constant, so an old sample still reveals a jump that happened after it.
 * Pure. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    CLOCK_TOLERANCE_MS = 10000, /* clocks that are at most this far apart agree */
    /* How long a sample counts, and how long a sole voter distrusts its clock after a jump. */
    CLOCK_MEMORY_MS = 600000,
};

enum clock_state {
    CLOCK_UNKNOWN,  /* too few voters have answered */
    CLOCK_TRUSTED,  /* a majority agrees with it, or there is no other voter and it is steady */
    CLOCK_JUMPED,   /* it has jumped, and there is no other voter to compare it with */
    CLOCK_DISPUTED, /* another voter disagrees, and no time has a majority */
    CLOCK_OUTVOTED, /* a majority agrees on another time */
};

struct clock_poll {
    int64_t now_ms; /* monotonic */
    int64_t own_base_ms;
    const int64_t *bases_ms; /* of the other voters that have answered */
    size_t n_bases;
    size_t electorate; /* all clocks that have a vote, including ours and the silent ones */
};

/* Starts zeroed. */
struct clock_verdict {
    enum clock_state state;
    int64_t trusted_base_ms, trusted_at_ms; /* our base when it was last trusted; 0 if never */
    bool has_majority;                      /* at least two members agree on majority_base_ms */
    int64_t majority_base_ms;
};

bool clock_bases_agree(int64_t a_ms, int64_t b_ms);
void clock_update_verdict(struct clock_verdict *v, const struct clock_poll *poll);
