/* Decides when a sink next checks its target. */
#include "link/sink/sink.h"

/* Uses the shorter of the last two durations. Otherwise one run that waited for a lock or an
 * election would delay the next check by a multiple of that wait. */
void sink_schedule_next(struct sink_schedule *s, int64_t start_ms, int64_t now_ms,
                        int64_t interval_ms, int64_t factor)
{
    int64_t duration_ms = now_ms - start_ms;
    int64_t usual_ms = duration_ms < s->last_duration_ms ? duration_ms : s->last_duration_ms;
    s->due_ms = now_ms + (usual_ms * factor > interval_ms ? usual_ms * factor : interval_ms);
    s->last_duration_ms = duration_ms;
}
