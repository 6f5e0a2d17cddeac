/* format: printf into an arena. */
#pragma once
#include "base/arena.h"

__attribute__((format(printf, 2, 3))) char *arena_format(struct arena *a, const char *format, ...);
