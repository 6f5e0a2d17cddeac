/* Encodes and decodes the frames that regions exchange. The codecs are generated from
 * region.def. */
#include "link/region/region.h"
#include "base/check.h"
#include "base/take.h"

/* ---- writing ---- */

#define U8(x) buf_u8(out, in->x);
#define FLAG(x) buf_u8(out, in->x);
#define ID(x) buf_u64(out, in->x);
#define NUMBER(x) buf_varint(out, in->x);
#define SIGNED(x) buf_u64(out, (uint64_t)in->x);
#define BYTES(x, max) buf_put_length_prefixed(out, in->x, max);
#define TEXT(x, max) buf_put_length_prefixed(out, in->x, max);
#define REFUSAL(number, NAME, name, text)
#define FRAME(number, NAME, name, text, fields)                                                    \
    static void encode_##name(struct buf *out, const struct region_frame *f)                       \
    {                                                                                              \
        const struct region_frame_##name *in = &f->name;                                           \
        fields                                                                                     \
    }
#include "link/region/region.def"
#undef FRAME
#undef U8
#undef FLAG
#undef ID
#undef NUMBER
#undef SIGNED
#undef BYTES
#undef TEXT

/* ---- reading ---- */

#define U8(x) out->x = decoder_read_bounded_u8(r, UINT8_MAX);
#define FLAG(x) out->x = decoder_read_bounded_u8(r, 1);
#define ID(x) out->x = decoder_read_u64(r);
#define NUMBER(x) out->x = decoder_read_varint(r);
#define SIGNED(x) out->x = (int64_t)decoder_read_u64(r);
#define BYTES(x, max) out->x = decoder_read_length_prefixed(r, max);
#define TEXT(x, max) out->x = decoder_read_length_prefixed(r, max);
#define FRAME(number, NAME, name, text, fields)                                                    \
    static void decode_##name(struct decoder *r, struct region_frame *f)                           \
    {                                                                                              \
        struct region_frame_##name *out = &f->name;                                                \
        fields                                                                                     \
    }
#include "link/region/region.def"
#undef FRAME

/* ---- frames ---- */

static const struct codec {
    void (*encode)(struct buf *out, const struct region_frame *f);
    void (*decode)(struct decoder *r, struct region_frame *f);
} codecs[REGION_FRAME_TYPES] = {
#define FRAME(number, NAME, name, text, fields) [number] = { encode_##name, decode_##name },
#include "link/region/region.def"
#undef FRAME
#undef REFUSAL
};

void region_frame_encode(const struct region_frame *f, struct buf *out)
{
    CHECK(f->type > 0 && f->type < REGION_FRAME_TYPES);
    buf_u8(out, (uint8_t)f->type);
    codecs[f->type].encode(out, f);
}

enum err region_frame_decode(struct span bytes, struct region_frame *out)
{
    struct decoder r = { .rest = bytes };
    uint8_t type = decoder_read_bounded_u8(&r, UINT8_MAX);
    if (r.bad || !type)
        return ERR_CORRUPT;
    if (type >= REGION_FRAME_TYPES)
        return ERR_FORMAT;
    out->type = (enum region_frame_type)type;
    codecs[type].decode(&r, out);
    return decoder_consumed_all_input(&r) ? ERR_OK : ERR_CORRUPT;
}

/* ---- refusals ---- */

const char *region_refusal_reason_to_text(unsigned reason)
{
    static const char *const texts[REGION_REFUSALS] = {
#define REFUSAL(number, NAME, name, text) [number] = text,
#define FRAME(number, NAME, name, text, fields)
#include "link/region/region.def"
#undef REFUSAL
#undef FRAME
    };
    return reason < REGION_REFUSALS && texts[reason]
               ? texts[reason]
               : "for a reason that this version does not know";
}
