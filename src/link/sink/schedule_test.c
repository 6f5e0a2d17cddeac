/* Tests the pauses between a sink's checks. */
#include "base/test.h"
#include "link/sink/sink.h"

static int64_t pause_after(struct sink_schedule *s, int64_t duration_ms)
{
    int64_t now_ms = s->due_ms + duration_ms;
    sink_schedule_next_task_run(s, s->due_ms, now_ms, 10000, 100);
    return s->due_ms - now_ms;
}

TEST(sink_checks_slow_down_only_if_they_stay_slow)
{
    struct sink_schedule s = { 0 };
    EXPECT(pause_after(&s, 5) == 10000);
    EXPECT(pause_after(&s, 20000) == 10000);
    EXPECT(pause_after(&s, 5) == 10000);
    EXPECT(pause_after(&s, 500) == 10000);
    EXPECT(pause_after(&s, 600) == 50000);
}
