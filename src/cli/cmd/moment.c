/* Converts relative times to Unix milliseconds, by this machine's clock. */
#include "cli/cmd/moment.h"
#include <stdio.h>
#include <time.h>
#include "base/format.h"
#include "cli/options.h"

static bool read_time_of_day(const char *text, time_t now, time_t *out)
{
    int hour, minute, second = 0, end = 0, longer = 0;
    struct tm day;
    if (sscanf(text, "%2d:%2d%n:%2d%n", &hour, &minute, &end, &second, &longer) < 2 ||
        text[longer ? longer : end])
        return false;
    if (hour < 0 || hour > 23 || minute < 0 || minute > 59 || second < 0 || second > 60 ||
        !localtime_r(&now, &day))
        return false;
    day.tm_hour = hour;
    day.tm_min = minute;
    day.tm_sec = second;
    day.tm_isdst = -1;
    *out = mktime(&day);
    if (*out > now) {
        day.tm_mday--;
        day.tm_isdst = -1;
        *out = mktime(&day);
    }
    return true;
}

/* Parses a date of the form YYYY-MM-DD, and sets *out to the start of that day in local time. */
static bool read_date(const char *text, time_t *out)
{
    struct tm day = { .tm_isdst = -1 };
    const char *end = strptime(text, "%Y-%m-%d", &day);
    int given = day.tm_mday;
    return end && !*end && (*out = mktime(&day)) > 0 && day.tm_mday == given;
}

const char *cli_time_argument_to_unix_ms(const char *text, struct arena *arena)
{
    struct timespec now;
    time_t at;
    int64_t seconds;
    if (!text || options_number(text, &seconds))
        return text;
    clock_gettime(CLOCK_REALTIME, &now);
    if (read_time_of_day(text, now.tv_sec, &at) || read_date(text, &at))
        return arena_format(arena, "%lld000", (long long)at);
    if (!option_parse(OPTION_SECONDS, text, &seconds))
        return text;
    long long ms = seconds < now.tv_sec ? (now.tv_sec - seconds) * 1000 + now.tv_nsec / 1000000 : 1;
    return arena_format(arena, "%lld", ms);
}
