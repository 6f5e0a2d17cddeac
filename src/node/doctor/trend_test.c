/* Tests which growth gives a forecast. */
#include "node/doctor/trend.h"
#include "base/test.h"

enum { HOUR_S = 3600, DAY_S = 86400, START_S = 5000 };

static struct trend_summary observe(int64_t (*value)(int64_t s), int64_t period_s)
{
    struct trend t = { .n = 0 };
    for (int64_t s = 0; s <= period_s; s += TREND_STEP_MIN_S + 1)
        trend_sample(&t, START_S + s, value(s));
    return trend_summarize(&t, START_S + period_s, value(period_s));
}

static int64_t steady(int64_t s)
{
    return s;
}

static int64_t one_import(int64_t s)
{
    return s / 1000 + (s > DAY_S ? 1000000 : 0);
}

static int64_t history_of_a_day(int64_t s)
{
    return s < DAY_S ? s : DAY_S + s % HOUR_S;
}

TEST(doctor_trend_is_unknown_after_a_start)
{
    EXPECT(observe(steady, TREND_KNOWN_S - 1).period_s == 0);
    EXPECT(observe(steady, TREND_KNOWN_S).change == TREND_KNOWN_S);
    EXPECT(trend_forecast_s(observe(steady, TREND_KNOWN_S), 1) == -1);
}

TEST(doctor_trend_continues_steady_growth)
{
    EXPECT(trend_forecast_s(observe(steady, 4 * HOUR_S), 2 * HOUR_S) == 2 * HOUR_S);
    EXPECT(trend_forecast_s(observe(steady, 4 * HOUR_S), DAY_S) == -1);
    EXPECT(trend_forecast_s(observe(steady, 3 * DAY_S), 12 * DAY_S) == 12 * DAY_S);
    struct trend_summary old = observe(steady, 40 * DAY_S);
    EXPECT(old.period_s > 5 * DAY_S && old.period_s < 6 * DAY_S);
    EXPECT(old.change <= old.period_s && old.change >= old.period_s - 2 * TREND_STEP_MIN_S);
}

TEST(doctor_trend_continues_no_jump_and_no_plateau)
{
    EXPECT(trend_forecast_s(observe(one_import, 3 * DAY_S), 1000) == -1);
    EXPECT(trend_forecast_s(observe(history_of_a_day, 20 * HOUR_S), 3 * DAY_S) == -1);
    EXPECT(trend_forecast_s(observe(history_of_a_day, 2 * DAY_S + 1000), 1000) == -1);
}
