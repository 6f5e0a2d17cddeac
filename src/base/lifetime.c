/* Writes a number of seconds in days, hours, minutes and seconds. */
#include "base/lifetime.h"
#include <stdio.h>

struct lifetime_text lifetime_format(int64_t seconds)
{
    static const int64_t units[] = { 86400, 3600, 60, 1 };
    struct lifetime_text out = { "0s" };
    size_t len = 0;
    for (size_t i = 0; seconds > 0; seconds %= units[i++])
        if (seconds >= units[i])
            len += (size_t)snprintf(out.text + len, sizeof(out.text) - len, "%lld%c",
                                    (long long)(seconds / units[i]), "dhms"[i]);
    return out;
}
