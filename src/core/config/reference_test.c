/* Tests finding the references in a value, and the compares built from a read set. */
#include "base/check.h"
#include "base/test.h"
#include "core/config/config_int.h"
#include <stdio.h>

static void append_reference(void *context, const struct reference *r)
{
    struct buf *b = context;
    buf_u8(b, '[');
    buf_span(b, r->secret ? r->name_space : r->environment);
    buf_u8(b, '|');
    buf_span(b, r->key);
    if (r->member.len)
        buf_u8(b, '#');
    buf_span(b, r->member);
    buf_u8(b, ']');
}

TEST(reference_is_found_where_it_is_resolved)
{
    static const struct {
        uint8_t type;
        const char *value, *found;
    } table[] = {
        { KV_STRING, "a ${k} ${e:k} ${:a:b} ${secret:n/p/q#m} ${secret:n/p}",
          "[|k][e|k][|a:b][n|p/q#m][n|p]" },
        { KV_STRING, "$${a} $${b}${c} $${", "[|c]" },
        { KV_STRING, "${a", "" },
        { KV_STRING, "${} ${a b:c} ${secret:x} ${d}", "[|d]" },
        { KV_BYTES, "${a}", "[|a]" },
        { KV_BYTES, "${a}\xff", "" },
        { KV_NUMBER, "1", "" },
        { KV_JSON, "{\"${no}\":[\"${a\\/b}\",{\"x\":\"${\\u0063} ${d\\\"}\"}],\"n\":1}",
          "[|a/b][|c][|d\"]" },
        { KV_JSON, "{\"${a}\"", "" },
    };
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        struct buf b;
        buf_open(&b, &heap);
        config_for_each_reference(span_text(table[i].value), table[i].type, &arena,
                                  append_reference, &b);
        EXPECT(span_is(buf_all(&b), table[i].found));
        buf_close(&b);
    }
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

static void put(struct kv *kv, const char *key)
{
    struct kv_put p = { .key = span_text(key), .value = SPAN("1"), .type = KV_NUMBER };
    const struct kv_change *changes;
    struct kv_put_result r;
    size_t n;
    kv_begin(kv, 1, SPAN("a"));
    CHECK(kv_put(kv, &p, &r) == ERR_OK);
    kv_end(kv, &changes, &n);
}

#define CONFIGS "confman/config/default/"

TEST(reference_guards_are_few_or_one)
{
    static const struct config_callbacks world;
    struct alloc heap;
    struct arena arena;
    struct kv_compare out[8];
    char key[64];
    size_t n;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    struct kv *kv = kv_open(&heap);
    struct read_set s = { .arena = &arena };
    for (int i = 0; i < 4; i++) {
        snprintf(key, sizeof(key), CONFIGS "g%d", i);
        put(kv, key);
        read_set_add(&s, span_text(key), kv_get(kv, span_text(key), 0)->mod_revision);
        read_set_add(&s, span_text(key), 0); /* duplicate, ignored */
    }
    read_set_add(&s, SPAN(CONFIGS "none"), 0);
    EXPECT(s.n == 5);
    EXPECT(read_set_build_compares(&s, &world, kv, out, 8, &n) && n == 5);
    EXPECT(read_set_build_compares(&s, &world, kv, out, 4, &n) && n == 1 && out[0].range_end.len);
    EXPECT(!read_set_build_compares(&s, &world, kv, out, 0, &n));
    put(kv, CONFIGS "h"); /* sorts between the last two keys of the set */
    struct kv_txn one = { .compares = out, .n_compares = 1 };
    EXPECT(!kv_compares_hold(kv, &one));
    EXPECT(read_set_build_compares(&s, &world, kv, out, 4, &n) && kv_compares_hold(kv, &one));
    for (int i = 0; i < 2000; i++) {
        snprintf(key, sizeof(key), "many%d", i);
        read_set_add(&s, span_text(key), 0);
    }
    EXPECT(s.over && !read_set_build_compares(&s, &world, kv, out, 8, &n));
    kv_close(kv);
    arena_close(&arena);
    EXPECT(heap.used == 0);
}
