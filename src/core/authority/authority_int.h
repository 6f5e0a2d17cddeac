/* authority_int: how the CA's records are encoded. A record is a format byte followed by varints
 * and length-prefixed strings. */
#pragma once
#include "core/authority/authority.h"

enum { AUTHORITY_FORMAT = 1, AUTHORITY_TEXT_MAX = 1 << 20 };

/* Lets one layout function both encode and decode a record. */
struct codec {
    struct span in;
    struct buf *out; /* the buffer to encode into; NULL when decoding */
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

/* Concatenates two PEM texts, or returns one copy if they are equal. */
struct span ca_concat_pem(struct span first, struct span second, struct arena *arena);
