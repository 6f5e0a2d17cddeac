/* Tests SipHash, the record encoding and version vectors. */
#include "base/prng.h"
#include "base/siphash.h"
#include "base/test.h"
#include "core/region/region.h"

/* The hashes are from OpenSSL 3: openssl mac -macopt hexkey:000102...0f -macopt size:8 SIPHASH */
TEST(siphash_as_others_have_it)
{
    static const struct {
        size_t n;
        uint64_t hash;
    } known[] = { { 0, 0x726fdb47dd0e0e31 }, { 1, 0x74f839c593dc67fd },  { 7, 0xab0200f58b01d137 },
                  { 8, 0x93f5f5799a932462 }, { 15, 0xa129ca6149be45e5 }, { 16, 0x3f2acc7f57c29bdb },
                  { 33, 0xa7f32346f95978e3 } };
    const struct siphash_key key = { 0x0706050403020100, 0x0f0e0d0c0b0a0908 };
    uint8_t bytes[64];
    for (size_t i = 0; i < sizeof(bytes); i++)
        bytes[i] = (uint8_t)i;
    for (size_t i = 0; i < sizeof(known) / sizeof(known[0]); i++)
        for (size_t cut = 0; cut <= known[i].n; cut++)
            EXPECT(siphash(key, span_of(bytes, cut), span_of(bytes + cut, known[i].n - cut)) ==
                   known[i].hash);
}

static const struct region_record_id seen[] = { { 7, 3 }, { 9, 1 } };
static const struct region_held homes[] = { { { (const uint8_t *)"confman/", 8 }, 2 } };

static struct region_record all_kinds(struct region_op *ops)
{
    size_t n = 0;
    ops[n++] =
        (struct region_op){ .kind = REGION_OP_PUT, .put = { SPAN("shop/a"), 2, 4, 1, SPAN("30") } };
    ops[n++] = (struct region_op){ .kind = REGION_OP_DELETE, .put.key = SPAN("shop/b") };
    ops[n++] = (struct region_op){ .kind = REGION_OP_USER, .auth = { SPAN("ann"), SPAN_NONE } };
    ops[n++] = (struct region_op){ .kind = REGION_OP_ROLE, .auth = { SPAN("ops"), SPAN("x") } };
    ops[n++] = (struct region_op){ .kind = REGION_OP_HAND, .body = SPAN("hand") };
    ops[n++] = (struct region_op){ .kind = REGION_OP_HOME, .body = SPAN("home") };
    ops[n++] = (struct region_op){ .kind = REGION_OP_ORIGIN,
                                   .origin = { SPAN("eu"), 5, 90, 11, homes, 1 } };
    ops[n++] = (struct region_op){ .kind = 17, .body = SPAN("later") };
    return (struct region_record){ .number = 300,
                                   .epoch = 2,
                                   .hlc = region_hlc(1700000000000) + 1,
                                   .deps = { (struct region_record_id *)(uintptr_t)seen, 2, 0 },
                                   .time_ms = -1,
                                   .author = SPAN("ann"),
                                   .request = SPAN("0123456789abcdef"),
                                   .ops = ops,
                                   .n_ops = n };
}

/* Logs, outboxes and other regions hold records in this encoding, so it must never change. */
static const char golden[] =
    "ac020201000068e5cf8b0102070000000000000003090000000000000001ffffffffffffffff03616e6e1030"
    "31323334353637383961626364656608010d0673686f702f6102040102333002070673686f702f6203050361"
    "6e6e000406036f70730178050468616e640604686f6d65071f02657505000000000000005a0b000000000000"
    "000108636f6e666d616e2f0211056c61746572";

static void hex(struct span s, struct buf *out)
{
    for (size_t i = 0; i < s.len; i++)
        buf_format(out, "%02x", s.data[i]);
}

TEST(region_record_bytes_stay)
{
    struct alloc heap;
    alloc_heap(&heap);
    struct arena arena;
    struct buf bytes, text;
    struct region_op ops[16];
    struct region_record r = all_kinds(ops), back;
    arena_open(&arena, &heap);
    buf_open(&bytes, &heap);
    buf_open(&text, &heap);
    region_record_encode(&r, &bytes);
    hex(buf_all(&bytes), &text);
    EXPECT(span_is(buf_all(&text), golden));
    EXPECT(region_record_decode(buf_all(&bytes), &arena, &back) == ERR_OK);
    EXPECT(back.number == 300 && back.unknown == 17 && back.n_ops == r.n_ops);
    EXPECT(back.deps.n == 2 && version_vector_get(&back.deps, 9) == 1 && back.time_ms == -1);
    EXPECT(span_is(back.ops[0].put.value, "30") && back.ops[0].put.number == 4);
    EXPECT(back.ops[6].origin.common == 90 &&
           span_is(back.ops[6].origin.homes[0].prefix, "confman/"));
    EXPECT(region_add_record_to_chain_hash(0, buf_all(&bytes)) == 0xe3591887e757d8c4);
    EXPECT(region_add_record_to_chain_hash(1, buf_all(&bytes)) !=
           region_add_record_to_chain_hash(0, buf_all(&bytes)));
    for (size_t cut = 0; cut < bytes.len; cut++)
        EXPECT(region_record_decode(span_of(bytes.data, cut), &arena, &back) == ERR_CORRUPT);
    buf_u8(&bytes, 0);
    EXPECT(region_record_decode(buf_all(&bytes), &arena, &back) == ERR_CORRUPT);
    buf_close(&text);
    buf_close(&bytes);
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

/* Every accepted record has exactly one encoding, so that equal records have equal chain hashes. */
TEST(region_record_has_one_form)
{
    struct alloc heap;
    alloc_heap(&heap);
    struct arena arena;
    struct buf bytes, again;
    struct region_op ops[16];
    struct region_record r = all_kinds(ops), back;
    struct prng random = { 5 };
    arena_open(&arena, &heap);
    buf_open(&bytes, &heap);
    buf_open(&again, &heap);
    int taken = 0;
    for (int i = 0; i < 20000; i++) {
        buf_reset(&bytes);
        buf_reset(&again);
        region_record_encode(&r, &bytes);
        for (uint64_t n = 1 + prng_below(&random, 2); n > 0; n--)
            bytes.data[prng_below(&random, bytes.len)] = (uint8_t)prng_below(&random, 256);
        if (region_record_decode(buf_all(&bytes), &arena, &back) == ERR_OK) {
            taken++;
            region_record_encode(&back, &again);
            EXPECT(span_equal(buf_all(&bytes), buf_all(&again)));
        }
        arena_reset(&arena);
    }
    EXPECT(taken > 1000 && taken < 19000);
    buf_close(&again);
    buf_close(&bytes);
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

TEST(region_vectors)
{
    struct alloc heap;
    alloc_heap(&heap);
    struct version_vector a = { 0 }, b = { 0 };
    version_vector_set(&a, &heap, 5, 2);
    version_vector_set(&a, &heap, 3, 1);
    version_vector_set(&a, &heap, 9, 4);
    EXPECT(a.n == 3 && a.items[0].origin == 3 && version_vector_get(&a, 5) == 2);
    EXPECT(version_vector_dominates(&a, &b) && !version_vector_dominates(&b, &a));
    version_vector_set(&b, &heap, 9, 4);
    EXPECT(version_vector_dominates(&a, &b));
    version_vector_set(&b, &heap, 9, 5);
    EXPECT(!version_vector_dominates(&a, &b));
    version_vector_set(&b, &heap, 9, 0);
    EXPECT(b.n == 0 && version_vector_get(&b, 9) == 0);
    version_vector_set(&b, &heap, 4, 1);
    EXPECT(!version_vector_dominates(&a, &b));
    version_vector_close(&a, &heap);
    version_vector_close(&b, &heap);
    EXPECT(heap.used == 0);
}
