/* Keeps the samples of a trend, and decides how far it may be continued. */
#include "node/doctor/trend.h"
#include <string.h>

enum {
    STEP_MAX_S = 256 * TREND_STEP_MIN_S,
    FORECAST_MIN_S = 3600,
    /* A store grows for as long as its history is kept, which is a day by default, and most load
     * has a daily rhythm. So a shorter period than this is continued only by its own length. */
    SETTLED_S = 2 * 86400,
    SETTLED_PERIODS = 30,
};

static void make_room(struct trend *t)
{
    if (t->step_s < STEP_MAX_S) {
        t->n = TREND_SAMPLES / 2;
        for (int i = 0; i < t->n; i++)
            t->values[i] = t->values[2 * i];
        t->step_s = 2 * t->step_s;
    } else {
        memmove(t->values, t->values + 1, (size_t)--t->n * sizeof(*t->values));
        t->first_s += t->step_s;
    }
}

void trend_sample(struct trend *t, int64_t now_s, int64_t value)
{
    if (!t->n)
        *t = (struct trend){ .first_s = now_s, .step_s = TREND_STEP_MIN_S };
    while (now_s >= t->first_s + t->n * t->step_s) {
        if (t->n == TREND_SAMPLES)
            make_room(t);
        t->values[t->n++] = value;
    }
}

struct trend_summary trend_summarize(const struct trend *t, int64_t now_s, int64_t value)
{
    if (!t->n || now_s - t->first_s < TREND_KNOWN_S)
        return (struct trend_summary){ .period_s = 0 };
    const int64_t at[] = { t->values[0], t->values[t->n / 3], t->values[2 * t->n / 3], value };
    struct trend_summary s = { value - at[0], now_s - t->first_s, value > at[0] };
    /* One large import is no trend, so each third needs at least a third of its even share. */
    for (int i = 0; i < 3; i++)
        s.steady = s.steady && at[i + 1] > at[i] && at[i + 1] - at[i] >= s.change / 9;
    return s;
}

int64_t trend_forecast_s(struct trend_summary s, int64_t room)
{
    if (!s.steady || s.change <= 0 || s.period_s < FORECAST_MIN_S || room <= 0)
        return -1;
    double periods = (double)room / (double)s.change;
    return periods > (s.period_s < SETTLED_S ? 1 : SETTLED_PERIODS)
               ? -1
               : (int64_t)(periods * (double)s.period_s);
}
