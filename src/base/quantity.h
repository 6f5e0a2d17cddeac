/* quantity: durations and sizes as users type them in options and settings. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/span.h"

/* Units for quantity_parse_duration, in nanoseconds. */
#define QUANTITY_US INT64_C(1000)
#define QUANTITY_MS (1000 * QUANTITY_US)
#define QUANTITY_SECOND (1000 * QUANTITY_MS)
#define QUANTITY_MINUTE (60 * QUANTITY_SECOND)
#define QUANTITY_HOUR (60 * QUANTITY_MINUTE)
#define QUANTITY_DAY (24 * QUANTITY_HOUR)

/* Parses a duration such as "1h30m", "1.5s" or "7d" into a count of `unit`. A bare integer is
 * already such a count. Returns false for anything else, including a duration that is not a whole
 * number of the unit: nothing is rounded. */
bool quantity_parse_duration(struct span text, int64_t unit, int64_t *out);

/* Parses a size into bytes: a bare integer, or a number with B, kB, MB, GB, TB (powers of 1000) or
 * KiB, MiB, GiB, TiB (powers of 1024; the B is optional), in any letter case. Rejects "2G", because
 * tools disagree on what it means. Also rejects a size that is not a whole number of bytes. */
bool quantity_parse_size(struct span text, int64_t *out);
