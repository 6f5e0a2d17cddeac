/* utf8: shortens text without splitting a character. */
#pragma once
#include "base/span.h"

/* The longest prefix of at most max bytes that does not end inside a character. */
static inline struct span utf8_prefix(struct span text, size_t max)
{
    if (text.len <= max)
        return text;
    /* A character has at most three continuation bytes. More of them are not text. */
    for (size_t back = 0; back <= 3 && back <= max; back++)
        if ((text.data[max - back] & 0xc0) != 0x80)
            return span_of(text.data, max - back);
    return span_of(text.data, max);
}
