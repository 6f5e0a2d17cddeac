/* trend: how a figure has changed during the last five days or so, from a few samples. Pure. */
#pragma once
#include <stdbool.h>
#include <stdint.h>

enum {
    TREND_SAMPLES = 32,
    TREND_STEP_MIN_S = 60,
    TREND_KNOWN_S = 600, /* A shorter period says nothing. */
};

/* Starts as zeros. The samples are `step_s` apart. When they fill the array, every second one is
 * dropped, so that the period grows while the memory does not. */
struct trend {
    int64_t values[TREND_SAMPLES];
    int64_t first_s, step_s;
    int n;
};

struct trend_summary {
    int64_t change, period_s; /* Both are 0 while the trend is not known. */
    bool steady;              /* The figure has grown in each third of the period. */
};

/* Call it at least every TREND_STEP_MIN_S, with a monotonic time. */
void trend_sample(struct trend *t, int64_t now_s, int64_t value);
struct trend_summary trend_summarize(const struct trend *t, int64_t now_s, int64_t value);
/* Returns the seconds until `room` is used up, or -1 if the samples do not support a forecast. */
int64_t trend_forecast_s(struct trend_summary s, int64_t room);
