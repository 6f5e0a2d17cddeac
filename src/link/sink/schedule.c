/* Decides when a sink next checks its target. */
#include "link/sink/sink.h"

/* Schedules the next run of a periodic task. The pause is `duration_multiplier` times the task's
 * duration, but at least interval_ms.
 *
 * The duration is the shorter of the last two runs. Otherwise one run that waited for a lock or an
 * election would cause a very long pause. */
void sink_schedule_next_task_run(struct sink_schedule *s, int64_t start_ms, int64_t now_ms,
                                 int64_t interval_ms, int64_t duration_multiplier)
{
    int64_t duration_ms = now_ms - start_ms;
    int64_t usual_ms = duration_ms < s->last_duration_ms ? duration_ms : s->last_duration_ms;
    s->due_ms =
        now_ms + (usual_ms * duration_multiplier > interval_ms ? usual_ms * duration_multiplier
                                                               : interval_ms);
    s->last_duration_ms = duration_ms;
}
