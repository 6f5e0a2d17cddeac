/* moment: the short ways to type a time in the past. */
#pragma once
#include "base/arena.h"

/* Converts a duration such as "1h30m" to the time that long ago, and "03:12" or "03:12:30" to the
 * most recent such local time, both in Unix milliseconds. Returns NULL and any other text
 * unchanged, for the server to parse. A bare number is such text: it already counts Unix
 * milliseconds. */
const char *moment_resolve(const char *text, struct arena *arena);
