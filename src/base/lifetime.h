/* lifetime: a number of seconds as people write it. */
#pragma once
#include <stdint.h>

struct lifetime_text {
    char text[32];
};
/* Returns, for example, "7d" or "1h30m", which quantity_parse_duration reads back. */
struct lifetime_text lifetime_format(int64_t seconds);
