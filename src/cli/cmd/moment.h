/* moment: parses shorthand for a time in the past, such as "1h30m" or "03:12". */
#pragma once
#include "base/arena.h"

/* Converts a time that the user typed to Unix milliseconds. A duration such as "1h30m" means that
 * long ago, and "03:12" or "03:12:30" the most recent such local time. A date means the start of
 * that day, unless a local time follows it after a space. Any other input is returned unchanged for
 * the server to parse, including NULL and a bare number, which already counts Unix milliseconds. */
const char *cli_time_argument_to_unix_ms(const char *text, struct arena *arena);
