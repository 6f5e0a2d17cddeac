/* Decides when a sink next checks its target. */
#include "link/sink/sink.h"

/* The shorter of the last two durations counts, so that one wait for a lock or an election does not
 * suspend the checks for a multiple of that time. */
void sink_schedule_next(struct sink_schedule *s, int64_t start_ms, int64_t now_ms,
                        int64_t interval_ms, int64_t factor)
{
    int64_t duration_ms = now_ms - start_ms;
    int64_t usual_ms = duration_ms < s->last_duration_ms ? duration_ms : s->last_duration_ms;
    s->due_ms = now_ms + (usual_ms * factor > interval_ms ? usual_ms * factor : interval_ms);
    s->last_duration_ms = duration_ms;
}
