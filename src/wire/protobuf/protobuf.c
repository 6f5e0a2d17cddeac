#include "wire/protobuf/protobuf.h"

static bool take_fixed(struct span *in, size_t size, uint64_t *out)
{
    struct span bytes;
    if (!span_take(in, size, &bytes))
        return false;
    *out = 0;
    for (size_t i = 0; i < size; i++)
        *out |= (uint64_t)bytes.data[i] << (8 * i);
    return true;
}

static inline bool take_tag(struct span *in, uint32_t *tag)
{
    uint64_t v;
    if (!span_varint(in, &v) || v > UINT32_MAX || v >> 3 == 0)
        return false;
    *tag = (uint32_t)v;
    return true;
}

static inline bool take_value(struct span *in, struct pb_field *out)
{
    uint64_t len;
    switch (out->tag & 7) {
    case PB_VARINT:
        return span_varint(in, &out->number);
    case PB_FIXED64:
        return take_fixed(in, 8, &out->number);
    case PB_FIXED32:
        return take_fixed(in, 4, &out->number);
    case PB_BYTES:
        return span_varint(in, &len) && len <= in->len && span_take(in, (size_t)len, &out->bytes);
    default:
        return false;
    }
}

/* Fields up to the group's end, which has its number; there may be groups in it. */
static bool skip_group(struct span *in, uint32_t number)
{
    uint32_t open[PB_DEPTH_MAX];
    size_t depth = 0;
    struct pb_field f = { 0 };
    open[depth++] = number;
    while (depth) {
        if (!take_tag(in, &f.tag))
            return false;
        if ((f.tag & 7) == PB_GROUP) {
            if (depth == PB_DEPTH_MAX)
                return false;
            open[depth++] = f.tag >> 3;
        } else if ((f.tag & 7) == PB_GROUP_END) {
            if (open[--depth] != f.tag >> 3)
                return false;
        } else if (!take_value(in, &f)) {
            return false;
        }
    }
    return true;
}

__attribute__((noinline)) static bool take_any_field(struct span *in, struct pb_field *out)
{
    out->number = 0;
    out->bytes = SPAN_NONE;
    if (!take_tag(in, &out->tag))
        return false;
    return (out->tag & 7) == PB_GROUP ? skip_group(in, out->tag >> 3) : take_value(in, out);
}

/* Most fields have a tag of one byte, and a number or length of one or two. */
bool pb_next(struct span *in, struct pb_field *out)
{
    if (in->len < 2)
        return take_any_field(in, out);
    uint32_t tag = in->data[0], number = in->data[1];
    struct span rest = span_from(*in, 2);
    if (tag >= 0x80 || !(tag >> 3))
        return take_any_field(in, out);
    if (number >= 0x80) {
        if (!rest.len || rest.data[0] >= 0x80)
            return take_any_field(in, out);
        number = (number & 0x7f) | (uint32_t)rest.data[0] << 7;
        rest = span_from(rest, 1);
    }
    if ((tag & 7) == PB_VARINT)
        *out = (struct pb_field){ .tag = tag, .number = number };
    else if ((tag & 7) == PB_BYTES && number <= rest.len)
        *out = (struct pb_field){ .tag = tag, .bytes = span_of(rest.data, number) };
    else
        return take_any_field(in, out);
    *in = span_from(rest, out->bytes.len);
    return true;
}

size_t pb_count(struct span in, uint32_t tag)
{
    size_t n = 0;
    struct pb_field f;
    while (in.len && pb_next(&in, &f))
        n += f.tag == tag;
    return n;
}

uint8_t *pb_put_long_varint(uint8_t *p, uint64_t v)
{
    /* Spreads the low 56 bits over eight bytes, by halving the groups three times. */
    uint64_t low = (v & 0xfffffff) | (v & 0xfffffff0000000) << 4;
    low = (low & 0x00003fff00003fff) | (low & 0x0fffc0000fffc000) << 2;
    low = (low & 0x007f007f007f007f) | (low & 0x3f803f803f803f80) << 1 | 0x8080808080808080;
#pragma GCC unroll 8
    for (int i = 0; i < 8; i++)
        p[i] = (uint8_t)(low >> (8 * i));
    p[8] = (uint8_t)(v >> 56); /* Its top bit is also the continuation bit. */
    if (!(v >> 63))
        return p + 9;
    p[9] = 1;
    return p + 10;
}

size_t pb_begin_bytes(struct buf *out, uint32_t field_number)
{
    buf_varint(out, field_number << 3 | PB_BYTES);
    return out->len;
}

void pb_end_bytes(struct buf *out, size_t start)
{
    size_t len = out->len - start, n = pb_varint_size(len);
    buf_room(out, n);
    memmove(out->data + start + n, out->data + start, len);
    pb_put_varint(out->data + start, len);
    out->len += n;
}
