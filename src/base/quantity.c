/* Parses the durations and sizes of options and settings. */
#include "base/quantity.h"
#include "base/number.h"
#include "base/time.h"

bool quantity_parse_duration(struct span text, int64_t unit, int64_t *out)
{
    if (number_read(text, out))
        return true;
    int64_t ns;
    if (!duration_parse_ns(text, DURATION_GO | DURATION_DAYS, &ns) || ns % unit)
        return false;
    *out = ns / unit;
    return true;
}

/* Returns the number of bytes in a unit, or 0 if the unit is unknown. */
static int64_t size_unit(struct span name)
{
    static const char prefixes[] = "kmgt";
    char lower[4] = "";
    if (name.len >= sizeof(lower))
        return 0;
    for (size_t i = 0; i < name.len; i++)
        lower[i] = (char)(name.data[i] | 0x20);
    if (!name.len || strcmp(lower, "b") == 0)
        return 1;
    const char *prefix = strchr(prefixes, lower[0]);
    bool binary = strcmp(lower + 1, "i") == 0 || strcmp(lower + 1, "ib") == 0;
    if (!prefix || (!binary && strcmp(lower + 1, "b") != 0))
        return 0;
    int64_t bytes = 1;
    for (const char *p = prefixes; p <= prefix; p++)
        bytes *= binary ? 1024 : 1000;
    return bytes;
}

bool quantity_parse_size(struct span text, int64_t *out)
{
    enum { FRACTION_DIGITS_MAX = 12 };
    uint64_t integer, fraction = 0;
    __int128 scale = 1;
    size_t digits = number_digits(text, &integer);
    if (!digits)
        return false;
    text = span_from(text, digits);
    if (span_starts(text, SPAN("."))) {
        digits = number_digits(span_from(text, 1), &fraction);
        if (!digits || digits > FRACTION_DIGITS_MAX)
            return false;
        text = span_from(text, 1 + digits);
        while (digits--)
            scale *= 10;
    }
    if (text.len > 1 && text.data[0] == ' ')
        text = span_from(text, 1);
    __int128 unit = size_unit(text);
    __int128 bytes = integer * unit + fraction * unit / scale;
    if (!unit || fraction * unit % scale || bytes > INT64_MAX)
        return false;
    *out = (int64_t)bytes;
    return true;
}
