/* A strict decoder with a sticky error flag, for binary data written with the buf functions. */
#include "base/take.h"
#include "base/check.h"

uint8_t decoder_read_bounded_u8(struct decoder *f, uint8_t max_value)
{
    uint8_t v = 0;
    if (f->bad || !span_u8(&f->rest, &v) || v > max_value)
        f->bad = true;
    return f->bad ? 0 : v;
}

uint64_t decoder_read_u64(struct decoder *f)
{
    uint64_t v = 0;
    if (f->bad || !span_u64(&f->rest, &v))
        f->bad = true;
    return v;
}

/* Rejects varints with padding, so that each value has exactly one encoding. */
uint64_t decoder_read_varint(struct decoder *f)
{
    uint64_t v = 0;
    const uint8_t *start = f->rest.data;
    if (f->bad || !span_varint(&f->rest, &v) || (f->rest.data - start > 1 && f->rest.data[-1] == 0))
        f->bad = true;
    return f->bad ? 0 : v;
}

struct span decoder_read_length_prefixed(struct decoder *f, size_t max_len)
{
    struct span s = SPAN_NONE;
    uint64_t len = decoder_read_varint(f);
    if (f->bad || len > max_len || !span_take(&f->rest, (size_t)len, &s))
        f->bad = true;
    return s;
}

size_t decoder_read_item_count(struct decoder *f, size_t max, size_t min_bytes_per_item)
{
    uint64_t n = decoder_read_varint(f);
    if (n > max || n > f->rest.len / min_bytes_per_item)
        f->bad = true;
    return f->bad ? 0 : (size_t)n;
}

bool decoder_consumed_all_input(const struct decoder *f)
{
    return !f->bad && !f->rest.len;
}

void buf_put_length_prefixed(struct buf *out, struct span s, size_t max)
{
    CHECK(s.len <= max);
    buf_sized(out, s);
}
