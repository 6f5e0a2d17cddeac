/* authority_int: how records are stored: a format byte, then varints and sized texts. */
#pragma once
#include "core/authority/authority.h"

enum { AUTHORITY_FORMAT = 1, AUTHORITY_TEXT_MAX = 1 << 20 };

/* One description of a layout serves both directions. */
struct codec {
    struct span in;
    struct buf *out; /* NULL: reading */
    bool bad;
};

static inline void text(struct codec *c, struct span *v)
{
    if (c->out)
        buf_sized(c->out, *v);
    else
        c->bad |= !span_sized(&c->in, AUTHORITY_TEXT_MAX, v);
}

static inline void number(struct codec *c, int64_t *v)
{
    if (c->out)
        buf_whole(c->out, *v);
    else
        c->bad |= !span_whole(&c->in, v) || *v > INT64_MAX / 4096;
}

static inline void format(struct codec *c)
{
    int64_t v = AUTHORITY_FORMAT;
    number(c, &v);
    c->bad |= v != AUTHORITY_FORMAT;
}

/* One behind the other; once if they are equal. */
struct span authority_both(struct span first, struct span second, struct arena *arena);
