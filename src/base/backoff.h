/* backoff: retry delays that double up to a limit. Callers add their own jitter. */
#pragma once
#include <stdint.h>

/* Returns the delay that follows previous_ms, or first_ms if previous_ms is 0. */
static inline int64_t backoff_next_delay_ms(int64_t previous_ms, int64_t first_ms, int64_t max_ms)
{
    int64_t ms = previous_ms ? 2 * previous_ms : first_ms;
    return ms < max_ms ? ms : max_ms;
}

/* Returns first_ms doubled the given number of times, but at most max_ms. */
static inline int64_t backoff_nth_delay_ms(int64_t doublings, int64_t first_ms, int64_t max_ms)
{
    int64_t ms = first_ms;
    for (; doublings > 0 && ms < max_ms; doublings--)
        ms *= 2;
    return ms < max_ms ? ms : max_ms;
}
