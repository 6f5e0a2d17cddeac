/* Formats a string into an arena, like printf. */
#include "base/format.h"
#include <stdio.h>
#include "base/check.h"

struct span arena_vformat(struct arena *a, const char *format, va_list args)
{
    va_list again;
    va_copy(again, args);
    int n = vsnprintf(NULL, 0, format, args);
    CHECK(n >= 0);
    char *text = arena_alloc(a, (size_t)n + 1);
    vsnprintf(text, (size_t)n + 1, format, again);
    va_end(again);
    return span_of(text, (size_t)n);
}

char *arena_format(struct arena *a, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    struct span text = arena_vformat(a, format, args);
    va_end(args);
    /* Casting away const is safe, because the text was just allocated in the arena. */
    return (char *)(uintptr_t)text.data;
}

struct span arena_format_span(struct arena *a, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    struct span text = arena_vformat(a, format, args);
    va_end(args);
    return text;
}

struct span arena_concat_spans(struct arena *a, const struct span *parts, size_t n)
{
    size_t len = 0;
    for (size_t i = 0; i < n; i++)
        len += parts[i].len;
    uint8_t *text = arena_alloc(a, len + 1), *at = text;
    for (size_t i = 0; i < n; at += parts[i++].len)
        if (parts[i].len)
            memcpy(at, parts[i].data, parts[i].len);
    *at = 0;
    return span_of(text, len);
}
