/* The time window in which new waves can start, such as "mon-fri 08:00-15:00", in UTC. Both parts
 * are optional, and days can be a list such as "mon,wed-fri". If the end time is before the start
 * time, the window ends on the next day. */
#include "base/number.h"
#include "base/text.h"
#include "core/rollout/rollout_int.h"
#include "wire/http/http.h"

enum { DAYS = 7, DAY_MINUTES = 24 * 60, DAY_OF_1970 = 3 /* 1970-01-01 was a Thursday */ };

struct hours {
    unsigned days;       /* bit mask; bit 0 is Monday */
    int64_t from, until; /* minutes since midnight */
};

static int day_of(struct span name)
{
    static const char *const names[DAYS] = { "mon", "tue", "wed", "thu", "fri", "sat", "sun" };
    for (int i = 0; i < DAYS; i++)
        if (http_is_word(name, names[i]))
            return i;
    return -1;
}

static bool read_days(struct span text, unsigned *out)
{
    *out = 0;
    while (text.len) {
        struct span last = span_cut(&text, ','), first = span_cut(&last, '-');
        int day = day_of(first), end = last.len ? day_of(last) : day;
        if (day < 0 || end < 0)
            return false;
        for (; day != end; day = (day + 1) % DAYS)
            *out |= 1U << day;
        *out |= 1U << end;
    }
    return true;
}

static bool read_time(struct span text, int64_t *out)
{
    int64_t hour, minute;
    if (!number_read(span_cut(&text, ':'), &hour) || text.len != 2 || !number_read(text, &minute) ||
        hour > 24 || minute > 59)
        return false;
    *out = hour * 60 + minute;
    return *out <= DAY_MINUTES;
}

static bool read_hours(struct span text, struct hours *h)
{
    *h = (struct hours){ (1U << DAYS) - 1, 0, DAY_MINUTES };
    text = http_trim(text);
    if (text.len && text.data[0] > '9' && !read_days(span_cut(&text, ' '), &h->days))
        return false;
    text = http_trim(text);
    return !text.len || (read_time(span_cut(&text, '-'), &h->from) && read_time(text, &h->until) &&
                         h->from != h->until && h->from < DAY_MINUTES);
}

bool rollout_time_window_is_valid(struct span hours)
{
    struct hours h;
    return read_hours(hours, &h);
}

bool rollout_time_is_within_allowed_hours(struct span hours, int64_t wall_ms)
{
    struct hours h;
    int64_t minutes = wall_ms > 0 ? wall_ms / 60000 : 0, minute = minutes % DAY_MINUTES;
    int64_t day = (minutes / DAY_MINUTES + DAY_OF_1970) % DAYS;
    if (!read_hours(hours, &h))
        return false;
    bool today = h.days >> day & 1, yesterday = h.days >> (day + DAYS - 1) % DAYS & 1;
    if (h.from < h.until)
        return today && minute >= h.from && minute < h.until;
    return (today && minute >= h.from) || (yesterday && minute < h.until);
}
