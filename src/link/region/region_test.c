/* Tests the encoding of the frames that regions exchange, and the compression of batches. */
#include "link/region/region.h"
#include "base/check.h"
#include "base/prng.h"
#include "base/test.h"

enum { ROUNDS = 60 };

struct bench {
    struct alloc heap;
    struct buf bytes, again, room;
    struct prng prng;
    uint8_t noise[600];
};

static void bench_open(struct bench *b)
{
    *b = (struct bench){ .prng = { 11 } };
    alloc_heap(&b->heap);
    buf_open(&b->bytes, &b->heap);
    buf_open(&b->again, &b->heap);
    buf_open(&b->room, &b->heap);
    for (size_t i = 0; i < sizeof(b->noise); i++)
        b->noise[i] = (uint8_t)prng_next(&b->prng);
}

static bool bench_close(struct bench *b)
{
    buf_close(&b->bytes);
    buf_close(&b->again);
    buf_close(&b->room);
    return b->heap.used == 0;
}

/* ---- random frames of every type ---- */

static uint64_t number(struct bench *b)
{
    uint64_t v = prng_next(&b->prng) >> prng_below(&b->prng, 64);
    return prng_below(&b->prng, 8) == 0 ? UINT64_MAX : prng_below(&b->prng, 8) == 0 ? 0 : v;
}

static struct span bytes(struct bench *b, size_t max)
{
    size_t most = max < sizeof(b->noise) ? max : sizeof(b->noise);
    return span_of(b->noise, (size_t)prng_below(&b->prng, most + 1));
}

#define U8(x) out->x = (uint8_t)prng_next(&b->prng);
#define FLAG(x) out->x = prng_below(&b->prng, 2);
#define ID(x) out->x = prng_next(&b->prng);
#define NUMBER(x) out->x = number(b);
#define SIGNED(x) out->x = (int64_t)number(b);
#define BYTES(x, max) out->x = bytes(b, max);
#define TEXT(x, max) out->x = bytes(b, max);
#define REFUSAL(number, NAME, name, text)
#define FRAME(number, NAME, name, text, fields)                                                    \
    static void make_##name(struct bench *b, struct region_frame *f)                               \
    {                                                                                              \
        struct region_frame_##name *out = &f->name;                                                \
        f->type = REGION_FRAME_##NAME;                                                             \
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

#define U8(x) &&a->x == b->x
#define FLAG(x) &&a->x == b->x
#define ID(x) &&a->x == b->x
#define NUMBER(x) &&a->x == b->x
#define SIGNED(x) &&a->x == b->x
#define BYTES(x, max) &&span_equal(a->x, b->x)
#define TEXT(x, max) &&span_equal(a->x, b->x)
#define FRAME(number, NAME, name, text, fields)                                                    \
    static bool same_##name(const struct region_frame *f, const struct region_frame *g)            \
    {                                                                                              \
        const struct region_frame_##name *a = &f->name, *b = &g->name;                             \
        return f->type == g->type fields;                                                          \
    }
#include "link/region/region.def"
#undef FRAME

static const struct {
    void (*make)(struct bench *b, struct region_frame *f);
    bool (*same)(const struct region_frame *a, const struct region_frame *b);
} kinds[REGION_FRAME_TYPES] = {
#define FRAME(number, NAME, name, text, fields) [number] = { make_##name, same_##name },
#include "link/region/region.def"
#undef FRAME
#undef REFUSAL
};

TEST(region_frames_come_back)
{
    struct bench b;
    struct region_frame f, g;
    bench_open(&b);
    for (unsigned type = 1; type < REGION_FRAME_TYPES; type++)
        for (int i = 0; i < ROUNDS; i++) {
            kinds[type].make(&b, &f);
            buf_reset(&b.bytes);
            buf_reset(&b.again);
            region_frame_encode(&f, &b.bytes);
            EXPECT(region_frame_decode(buf_all(&b.bytes), &g) == ERR_OK);
            EXPECT(kinds[type].same(&f, &g));
            region_frame_encode(&g, &b.again);
            EXPECT(span_equal(buf_all(&b.bytes), buf_all(&b.again)));
            for (size_t len = 0; len < b.bytes.len; len++)
                EXPECT(region_frame_decode(span_of(b.bytes.data, len), &g) == ERR_CORRUPT);
            buf_u8(&b.bytes, 0);
            EXPECT(region_frame_decode(buf_all(&b.bytes), &g) == ERR_CORRUPT);
        }
    EXPECT(bench_close(&b));
}

TEST(region_frames_of_a_newer_release)
{
    struct bench b;
    struct region_frame f;
    uint8_t type = REGION_FRAME_TYPES;
    bench_open(&b);
    EXPECT(region_frame_decode(span_of(&type, 1), &f) == ERR_FORMAT);
    EXPECT(region_frame_decode(SPAN("\0"), &f) == ERR_CORRUPT);
    EXPECT(region_refusal_reason_to_text(0)[0] && region_refusal_reason_to_text(255)[0]);
    EXPECT(strcmp(region_refusal_reason_to_text(REGION_REFUSED_VERSION),
                  region_refusal_reason_to_text(255)) != 0);
    EXPECT(bench_close(&b));
}

/* Other builds send exactly these bytes. If they change, the protocol version must change too. */
TEST(region_frame_bytes_are_for_ever)
{
    struct bench b;
    struct region_frame f = { REGION_FRAME_SUBSCRIBE, .subscribe = { 1, 2, 300, 5, 9 } };
    static const uint8_t expected[] = { 7, 1, 2, 0, 0, 0, 0, 0, 0, 0, 0xac,
                                        2, 5, 0, 0, 0, 0, 0, 0, 0, 9 };
    bench_open(&b);
    region_frame_encode(&f, &b.bytes);
    EXPECT(span_equal(buf_all(&b.bytes), span_of(expected, sizeof(expected))));
    EXPECT(bench_close(&b));
}

/* ---- records ---- */

static void expect_records(struct bench *b, struct span one, size_t count, bool packed)
{
    struct region_frame_batch batch = { .id = 1 };
    struct span rest, record;
    size_t seen = 0;
    buf_reset(&b->bytes);
    for (size_t i = 0; i < count; i++)
        region_batch_append_record(one, &b->bytes);
    region_batch_compress(buf_all(&b->bytes), &batch, &b->again);
    EXPECT(!!batch.size == packed && (!packed || batch.records.len < b->bytes.len));
    EXPECT(region_batch_decompress(&batch, &b->room, &rest) == ERR_OK);
    while (region_batch_next_record(&rest, &record)) {
        EXPECT(span_equal(record, one));
        seen++;
    }
    EXPECT(seen == count && !rest.len);
}

TEST(region_batch_records_packed_and_not)
{
    struct bench b;
    bench_open(&b);
    expect_records(&b, SPAN("a short record"), 1, false);
    expect_records(&b, SPAN("a record that comes a hundred times"), 100, true);
    expect_records(&b, span_of(b.noise, sizeof(b.noise)), 1, false); /* incompressible */
    expect_records(&b, SPAN("x"), 0, false);
    EXPECT(bench_close(&b));
}

TEST(region_batch_records_that_were_changed)
{
    struct bench b;
    struct region_frame_batch batch = { .id = 1 };
    struct span records, record;
    bench_open(&b);
    for (int i = 0; i < 100; i++)
        region_batch_append_record(SPAN("a record that comes a hundred times"), &b.bytes);
    region_batch_compress(buf_all(&b.bytes), &batch, &b.again);
    EXPECT(batch.size == b.bytes.len);
    batch.size++; /* claims more bytes than there are */
    EXPECT(region_batch_decompress(&batch, &b.room, &records) == ERR_CORRUPT);
    batch.size = UINT64_MAX;
    EXPECT(region_batch_decompress(&batch, &b.room, &records) == ERR_CORRUPT);
    batch.size = b.bytes.len;
    batch.records.len--;
    EXPECT(region_batch_decompress(&batch, &b.room, &records) == ERR_CORRUPT);
    records = SPAN("\5abc"); /* shorter than its length prefix */
    EXPECT(!region_batch_next_record(&records, &record) && records.len);
    EXPECT(bench_close(&b));
}
