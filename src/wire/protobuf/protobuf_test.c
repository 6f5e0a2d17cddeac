#include "base/test.h"
#include "base/prng.h"
#include "wire/protobuf/etcd_pb.h"

static struct alloc heap;

static struct arena *fresh(void)
{
    static struct arena a;
    alloc_heap(&heap);
    arena_open(&a, &heap);
    return &a;
}

TEST(protobuf_varint_sizes)
{
    for (int bit = 0; bit < 64; bit++) {
        uint8_t room[10];
        uint64_t v = UINT64_C(1) << bit;
        EXPECT((size_t)(pb_put_varint(room, v) - room) == pb_varint_size(v));
        EXPECT((size_t)(pb_put_varint(room, v - 1) - room) == pb_varint_size(v - 1));
    }
}

TEST(protobuf_varints_of_every_length_read_back)
{
    struct prng prng = { 1 };
    for (int i = 0; i < 64 * 100; i++) {
        uint8_t room[10];
        uint64_t v = prng_next(&prng) >> (i % 64), back;
        struct span written = span_of(room, (size_t)(pb_put_varint(room, v) - room));
        EXPECT(written.len == pb_varint_size(v));
        EXPECT(span_varint(&written, &back) && back == v && !written.len);
    }
}

TEST(protobuf_put_request_bytes)
{
    struct arena *a = fresh();
    /* protoc --encode: key "k" value "v" lease -1 prev_kv true */
    struct span bytes =
        SPAN("\x0a\x01k\x12\x01v\x18\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x20\x01");
    struct pb_put_request r;
    EXPECT(pb_put_request_decode(bytes, a, &r) == ERR_OK);
    EXPECT(span_is(r.key, "k") && span_is(r.value, "v") && r.lease == -1 && r.prev_kv);
    struct buf out;
    buf_open(&out, &heap);
    pb_put_request_encode(&r, &out);
    EXPECT(span_equal(buf_all(&out), bytes));
    buf_close(&out);
    arena_close(a);
    EXPECT(heap.used == 0);
}

TEST(protobuf_nested_txn_comes_back)
{
    struct arena *a = fresh();
    struct pb_range_request get = { .key = SPAN("a"), .limit = 3 };
    struct pb_request_op op = { .which_request = 1, .request_range = &get };
    struct pb_txn_request inner = { .success = &op, .n_success = 1 };
    struct pb_request_op ops[2] = { { .which_request = 4, .request_txn = &inner }, op };
    struct pb_compare c = {
        .which_target_union = 7, .value = SPAN("x"), .target = 3, .key = SPAN("k")
    };
    struct pb_txn_request txn = { .compare = &c, .n_compare = 1, .success = ops, .n_success = 2 };
    struct buf out, again;
    buf_open(&out, &heap);
    buf_open(&again, &heap);
    pb_txn_request_encode(&txn, &out);
    struct pb_txn_request back;
    EXPECT(pb_txn_request_decode(buf_all(&out), a, &back) == ERR_OK);
    EXPECT(back.n_success == 2 && back.success[0].which_request == 4);
    EXPECT(back.success[0].request_txn->success[0].request_range->limit == 3);
    EXPECT(back.compare[0].which_target_union == 7 && span_is(back.compare[0].value, "x"));
    pb_txn_request_encode(&back, &again);
    EXPECT(span_equal(buf_all(&out), buf_all(&again)));
    for (size_t cut = 1; cut < out.len; cut++) { /* cut anywhere: an answer, never a crash */
        enum err e = pb_txn_request_decode(span_of(out.data, cut), a, &back);
        EXPECT(e == ERR_OK || e == ERR_MESSAGE_MALFORMED);
    }
    buf_close(&out);
    buf_close(&again);
    arena_close(a);
    EXPECT(heap.used == 0);
}

TEST(protobuf_refuses)
{
    struct arena *a = fresh();
    struct pb_put_request put;
    struct pb_member_list_response list;
    struct pb_watch_create_request watch;
    EXPECT(pb_put_request_decode(SPAN("\x0a\x05k"), a, &put) == ERR_MESSAGE_MALFORMED);
    EXPECT(pb_put_request_decode(SPAN("\x08\x01"), a, &put) ==
           ERR_MESSAGE_MALFORMED); /* wire type */
    EXPECT(pb_put_request_decode(SPAN("\x0b\x0c"), a, &put) == ERR_MESSAGE_MALFORMED); /* group */
    EXPECT(pb_put_request_decode(SPAN("\x0c"), a, &put) == ERR_MESSAGE_MALFORMED); /* its end */
    EXPECT(pb_put_request_decode(SPAN("\x00\x00"), a, &put) == ERR_MESSAGE_MALFORMED); /* field 0 */
    EXPECT(pb_put_request_decode(SPAN("\xba\x06\x02hi"), a, &put) == ERR_OK);          /* unknown */
    EXPECT(pb_member_list_response_decode(SPAN("\x12\x04\x12\x02\xc3\x28"), a, &list) ==
           ERR_MESSAGE_MALFORMED); /* not UTF-8 */
    EXPECT(pb_watch_create_request_decode(SPAN("\x2a\x02\x00\x01\x28\x01"), a, &watch) == ERR_OK);
    EXPECT(watch.n_filters == 3 && watch.filters[1] == 1 && watch.filters[2] == 1);
    arena_close(a);
}

/* "Parsers must be able to skip them" (protobuf.dev, encoding): unknown groups are unknown
 * fields. */
TEST(protobuf_groups_are_passed_over)
{
    static const struct {
        struct span group;
        bool good;
    } table[] = {
        { SPAN("\x7b\x7c"), true }, /* field 15 */
        { SPAN("\x7b\x08\x05\x12\x02hi\x1d" "1234" "\x21" "12345678" "\x7c"), true },
        { SPAN("\x7b\x0b\x0b\x0c\x0c\x7c"), true }, /* in one another */
        { SPAN("\x7b\x0b\x7c\x0c"), false },
        { SPAN("\x7b\x08\x05"), false }, /* no end */
        { SPAN("\x7b\x12\x09hi\x7c"), false },
        { SPAN("\x7b\x0e\x7c"), false }, /* no such wire type */
    };
    struct arena *a = fresh();
    struct pb_put_request put;
    struct buf b;
    buf_open(&b, &heap);
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        buf_reset(&b);
        buf_span(&b, table[i].group);
        buf_span(&b, SPAN("\x0a\x01k"));
        enum err e = pb_put_request_decode(buf_all(&b), a, &put);
        EXPECT((e == ERR_OK) == table[i].good && (e != ERR_OK || span_is(put.key, "k")));
    }
    for (size_t more = 0; more < 2; more++) {
        size_t depth = PB_DEPTH_MAX + more;
        buf_reset(&b);
        for (size_t i = 0; i < 2 * depth; i++)
            buf_u8(&b, i < depth ? 0x7b : 0x7c);
        EXPECT((pb_put_request_decode(buf_all(&b), a, &put) == ERR_OK) == !more);
    }
    buf_close(&b);
    arena_close(a);
}

TEST(protobuf_depth_is_bounded)
{
    struct arena *a = fresh();
    uint8_t bytes[4096];
    size_t len = 0;
    while (len + 12 < sizeof(bytes)) { /* success { request_txn { success { ... */
        uint8_t room[sizeof(bytes)];
        uint8_t *p = pb_put_bytes(room, 4 << 3 | 2, span_of(bytes, len));
        len = (size_t)(pb_put_bytes(bytes, 2 << 3 | 2, span_of(room, (size_t)(p - room))) - bytes);
    }
    struct pb_txn_request txn;
    EXPECT(pb_txn_request_decode(span_of(bytes, len), a, &txn) == ERR_MESSAGE_MALFORMED);
    arena_close(a);
}

TEST(protobuf_utf8)
{
    EXPECT(utf8_valid(SPAN("a\xc3\xa9\xe2\x82\xac\xf0\x9f\x98\x80")));
    EXPECT(!utf8_valid(SPAN("\xc0\xaf")) && !utf8_valid(SPAN("\xed\xa0\x80")) &&
           !utf8_valid(SPAN("\x80")));
    EXPECT(!utf8_valid(SPAN("\xf4\x90\x80\x80")) && !utf8_valid(SPAN("\xe2\x82")));
}
