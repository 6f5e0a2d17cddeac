/* Decides when a sink next checks its target. */
#include "link/sink/sink.h"

/* The pause is computed from the shorter of the task's last two durations. Otherwise a single slow
 * run, such as one that waited for a lock or an election, would delay the next run by `factor`
 * times that wait. */
void sink_schedule_next_task_run(struct sink_schedule *s, int64_t start_ms, int64_t now_ms,
                                 int64_t interval_ms, int64_t factor)
{
    int64_t duration_ms = now_ms - start_ms;
    int64_t usual_ms = duration_ms < s->last_duration_ms ? duration_ms : s->last_duration_ms;
    s->due_ms = now_ms + (usual_ms * factor > interval_ms ? usual_ms * factor : interval_ms);
    s->last_duration_ms = duration_ms;
}
