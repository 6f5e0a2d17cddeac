/* Converts relative times to Unix milliseconds, by this machine's clock. */
#include "cli/cmd/moment.h"
#include <stdio.h>
#include <string.h>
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

/* Parses a local time as the commands print it: YYYY-MM-DD HH:MM:SS, and perhaps the name of the
 * zone. The seconds or the whole time of day may be left out. */
static bool read_date(const char *text, time_t *out)
{
    static const char *const formats[] = { "%Y-%m-%d %H:%M:%S", "%Y-%m-%d %H:%M", "%Y-%m-%d" };
    struct tm given;
    const char *end = NULL;
    for (size_t i = 0; !end && i < sizeof(formats) / sizeof(*formats); i++) {
        given = (struct tm){ 0 };
        end = strptime(text, formats[i], &given);
    }
    /* The zone's name tells apart the two hours that are alike at the end of summer time. */
    for (int is_summer = -1; end && is_summer <= 1; is_summer++) {
        struct tm day = given;
        day.tm_isdst = is_summer;
        *out = strcmp(end, " UTC") == 0 ? timegm(&day) : mktime(&day);
        if (*out <= 0 || day.tm_mday != given.tm_mday)
            continue;
        if (!*end || strcmp(end, " UTC") == 0 ||
            (*end == ' ' && day.tm_hour == given.tm_hour && strcmp(end + 1, day.tm_zone) == 0))
            return true;
    }
    return false;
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
