#include "base/buf.h"
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include "base/check.h"

void buf_open(struct buf *b, struct alloc *alloc)
{
    *b = (struct buf){ .alloc = alloc };
}

void buf_close(struct buf *b)
{
    mem_free(b->alloc, b->data, b->cap);
    b->data = NULL;
    b->len = b->cap = 0;
}

void buf_close_wiped(struct buf *b)
{
    mem_wipe(b->data, b->cap);
    buf_close(b);
}

void buf_reset(struct buf *b)
{
    b->len = 0;
}

void buf_shrink(struct buf *b, size_t keep)
{
    if (b->cap > keep)
        buf_close(b);
    b->len = 0;
}

__attribute__((noinline)) void buf_grow(struct buf *b, size_t more)
{
    CHECK(more <= SIZE_MAX / 4 && b->len <= SIZE_MAX / 4);
    size_t want = b->len + more;
    size_t cap = b->cap ? b->cap : 64;
    /* One large piece is often all that a buffer gets, and memory limits count only its length. */
    if (more > (64 << 10) && more > 2 * b->cap)
        cap = want + want / 64;
    while (cap < want)
        cap *= 2;
    if (cap != b->cap)
        b->data = mem_resize(b->alloc, b->data, b->cap, cap);
    b->cap = cap;
}

void buf_consume(struct buf *b, size_t n)
{
    CHECK(n <= b->len);
    b->len -= n;
    if (b->len && n)
        memmove(b->data, b->data + n, b->len);
}

inline void buf_text(struct buf *b, const char *text)
{
    buf_put(b, text, strlen(text));
}

void buf_u32(struct buf *b, uint32_t v)
{
    uint8_t *p = buf_room(b, 4);
#pragma GCC unroll 4
    for (int i = 0; i < 4; i++)
        p[i] = (uint8_t)(v >> (8 * i));
    b->len += 4;
}

void buf_u64(struct buf *b, uint64_t v)
{
    uint8_t *p = buf_room(b, 8);
#pragma GCC unroll 8
    for (int i = 0; i < 8; i++)
        p[i] = (uint8_t)(v >> (8 * i));
    b->len += 8;
}

inline void buf_varint(struct buf *b, uint64_t v)
{
    uint8_t *p = buf_room(b, 10);
    size_t n = 0;
    while (v >= 0x80) {
        p[n++] = (uint8_t)(v | 0x80);
        v >>= 7;
    }
    p[n++] = (uint8_t)v;
    b->len += n;
}

void buf_whole(struct buf *b, int64_t v)
{
    CHECK(v >= 0);
    buf_varint(b, (uint64_t)v);
}

void buf_sized(struct buf *b, struct span s)
{
    buf_varint(b, s.len);
    buf_span(b, s);
}

void buf_vformat(struct buf *b, const char *format, va_list args)
{
    va_list again;
    va_copy(again, args);
    size_t room = b->cap - b->len;
    int n = vsnprintf(room ? (char *)b->data + b->len : NULL, room, format, args);
    CHECK(n >= 0);
    if ((size_t)n >= room)
        vsnprintf((char *)buf_room(b, (size_t)n + 1), (size_t)n + 1, format, again);
    b->len += (size_t)n;
    va_end(again);
}

void buf_format(struct buf *b, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    buf_vformat(b, format, args);
    va_end(args);
}

bool span_take(struct span *s, size_t len, struct span *out)
{
    if (s->len < len)
        return false;
    *out = span_of(s->data, len);
    *s = span_from(*s, len);
    return true;
}

bool span_u8(struct span *s, uint8_t *out)
{
    struct span t;
    if (!span_take(s, 1, &t))
        return false;
    *out = t.data[0];
    return true;
}

bool span_u32(struct span *s, uint32_t *out)
{
    struct span t;
    if (!span_take(s, 4, &t))
        return false;
    *out = 0;
    for (int i = 0; i < 4; i++)
        *out |= (uint32_t)t.data[i] << (8 * i);
    return true;
}

bool span_u64(struct span *s, uint64_t *out)
{
    struct span t;
    if (!span_take(s, 8, &t))
        return false;
    *out = 0;
    for (int i = 0; i < 8; i++)
        *out |= (uint64_t)t.data[i] << (8 * i);
    return true;
}

/* Ten bytes at most, and the tenth may carry one bit only: 64 bits in all. */
__attribute__((noinline)) static bool read_long_varint(struct span *s, uint64_t *out)
{
    uint64_t v = 0;
#pragma GCC unroll 10
    for (size_t i = 0; i < 10; i++) {
        if (i == s->len)
            return false;
        uint8_t c = s->data[i];
        if (i == 9 && c > 1)
            return false;
        v |= (uint64_t)(c & 0x7f) << (7 * i);
        if (c < 0x80) {
            *out = v;
            *s = span_from(*s, i + 1);
            return true;
        }
    }
    return false;
}

/* Most varints have one byte. That case is inlined at link time. */
inline bool span_varint(struct span *s, uint64_t *out)
{
    if (!s->len || s->data[0] >= 0x80)
        return read_long_varint(s, out);
    *out = s->data[0];
    *s = span_from(*s, 1);
    return true;
}

bool span_whole(struct span *s, int64_t *out)
{
    uint64_t v;
    if (!span_varint(s, &v) || v > INT64_MAX)
        return false;
    *out = (int64_t)v;
    return true;
}

bool span_sized(struct span *s, size_t max, struct span *out)
{
    uint64_t len;
    return span_varint(s, &len) && len <= max && span_take(s, (size_t)len, out);
}
