/* format: printf and concatenation into an arena. Every result is followed by a NUL. */
#pragma once
#include <stdarg.h>
#include "base/arena.h"

__attribute__((format(printf, 2, 3))) char *arena_format(struct arena *a, const char *format, ...);
__attribute__((format(printf, 2, 3))) struct span arena_format_span(struct arena *a,
                                                                    const char *format, ...);
__attribute__((format(printf, 2, 0))) struct span arena_vformat(struct arena *a, const char *format,
                                                                va_list args);

struct span arena_concat_spans(struct arena *a, const struct span *parts, size_t n);
/* Concatenates the span arguments into the arena `a`. */
#define ARENA_JOIN(a, ...)                                                                         \
    arena_concat_spans(a, (const struct span[]){ __VA_ARGS__ },                                    \
                       sizeof((const struct span[]){ __VA_ARGS__ }) / sizeof(struct span))
