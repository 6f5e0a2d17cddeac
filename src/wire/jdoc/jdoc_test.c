#include "wire/jdoc/jdoc.h"
#include <stdio.h>
#include "base/prng.h"
#include "base/test.h"

static struct alloc heap;
static struct arena arena;
static struct jdoc_fault fault;

static struct jdoc *doc(const char *text)
{
    struct jdoc *v;
    return jdoc_read(span_text(text), &arena, &v, &fault) == ERR_OK ? v : NULL;
}

static void open_arena(void)
{
    alloc_heap(&heap);
    arena_open(&arena, &heap);
}

TEST(jdoc_reads_values)
{
    open_arena();
    struct jdoc *v = doc(" {\"a\": [1, -0.50e+3, \"\\u00e9\\ud83d\\ude00\\n\"], \"b\": null} ");
    EXPECT(v && v->type == JDOC_OBJECT && v->n == 2);
    const struct jdoc *a = jdoc_member(v, SPAN("a"));
    EXPECT(a && a->n == 3 && a->items[2].parent == a && a->parent == v);
    EXPECT(span_is(a->items[1].text, "-0.50e+3"));
    EXPECT(span_is(a->items[2].text, "\xc3\xa9\xf0\x9f\x98\x80\n"));
    EXPECT(!jdoc_member(v, SPAN("c")) && jdoc_is(jdoc_member(v, SPAN("b")), JDOC_NULL));
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

TEST(jdoc_values_of_the_wrong_type_read_as_absent)
{
    open_arena();
    const struct jdoc *all = doc("[null, true, 7, \"a\", [], [\"a\"], {}, {\"b\": 1, \"c\": 2}]");
    EXPECT(!jdoc_member(NULL, SPAN("a")));
    for (const struct jdoc *v = all->items; v < all->items + all->n; v++) {
        EXPECT(!jdoc_member(v, SPAN("a")) && !jdoc_member(v, SPAN("")));
        EXPECT((v->text.len > 0) == (v->type == JDOC_NUMBER || v->type == JDOC_STRING));
        EXPECT(v->n == 0 || v->type == JDOC_ARRAY || v->type == JDOC_OBJECT);
    }
    arena_close(&arena);
}

TEST(jdoc_lists_members_in_the_order_of_their_names)
{
    static const char *const texts[] = { "{\"a\":0,\"b\":0}", "{\"b\":0,\"a\":0}",
                                         "{\"c\":0,\"a\":0,\"b\":0}",
                                         "{\"e\":0,\"c\":0,\"a\":0,\"d\":0,\"b\":0}" };
    open_arena();
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++) {
        const struct jdoc *v = doc(texts[i]);
        for (size_t k = 0; k < v->n; k++)
            EXPECT(jdoc_sorted_member(v, k)->name.data[0] == 'a' + k);
    }
    arena_close(&arena);
}

TEST(jdoc_refuses)
{
    static const char *const texts[] = {
        "",
        "{",
        "[1,]",
        "{\"a\":1,}",
        "01",
        "1.",
        "+1",
        ".5",
        "1e",
        "nul",
        "\"\\x\"",
        "\"\n\"",
        "[1 2]",
        "{\"a\" 1}",
        "{a:1}",
        "\"\\ud800\"",
        "\"\\udc00\"",
        "\"\\ud800\\u0041\"",
        "1 2",
        "\"\xff\"",
        "--1",
        "{\"a\":1,\"b\":2,\"a\":3}",
        "1e1000000001",
        "\"abc",
        "\"\\u12g4\"",
    };
    open_arena();
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        EXPECT(!doc(texts[i]) && fault.why[0]);
    arena_close(&arena);
}

TEST(jdoc_depth_and_values_are_bounded)
{
    struct buf b;
    struct jdoc *v;
    open_arena();
    buf_open(&b, &heap);
    for (int i = 0; i < JDOC_DEPTH_MAX; i++)
        buf_u8(&b, '[');
    for (int i = 0; i < JDOC_DEPTH_MAX; i++)
        buf_u8(&b, ']');
    EXPECT(jdoc_read(buf_all(&b), &arena, &v, &fault) == ERR_OK);
    buf_reset(&b);
    for (int i = 0; i <= JDOC_DEPTH_MAX; i++)
        buf_u8(&b, '[');
    EXPECT(jdoc_read(buf_all(&b), &arena, &v, &fault) == ERR_BODY_NOT_JSON);
    buf_reset(&b);
    buf_u8(&b, '[');
    for (int i = 0; i < JDOC_VALUES_MAX; i++)
        buf_text(&b, "1,");
    buf_text(&b, "1]");
    EXPECT(jdoc_read(buf_all(&b), &arena, &v, &fault) == ERR_BODY_TOO_LARGE);
    EXPECT(span_is(span_text(fault.why), "it has too many values"));
    buf_close(&b);
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

static int compare(const char *a, const char *b)
{
    return jdoc_decimal_compare(jdoc_decimal(span_text(a)), jdoc_decimal(span_text(b)));
}

TEST(jdoc_numbers_are_exact)
{
    EXPECT(compare("1", "1.0") == 0 && compare("100", "1e2") == 0 && compare("0", "-0.0e9") == 0);
    EXPECT(compare("0.1", "1e-1") == 0 && compare("0.10", "0.01e1") == 0);
    EXPECT(compare("9007199254740993", "9007199254740992") > 0);
    EXPECT(compare("-2", "-1") < 0 && compare("-1", "0") < 0 && compare("1e-9", "0") > 0);
    EXPECT(compare("123.4500", "123.45") == 0 && compare("123.45", "123.456") < 0);
    EXPECT(compare("1e400", "9e399") > 0 && compare("1050", "1.05e3") == 0);
    EXPECT(jdoc_decimal_whole(jdoc_decimal(SPAN("1.50e1"))));
    EXPECT(!jdoc_decimal_whole(jdoc_decimal(SPAN("1.5"))));
    EXPECT(jdoc_decimal_whole(jdoc_decimal(SPAN("0.0"))));
}

static bool multiple(const char *a, const char *b)
{
    return jdoc_decimal_multiple(jdoc_decimal(span_text(a)), jdoc_decimal(span_text(b)));
}

/* Of each length up to the 18 digits that are counted, in both ways to write them. */
TEST(jdoc_whole_numbers_come_back)
{
    struct prng p = { 1 };
    int64_t most = 1, n;
    for (int digits = 1; digits <= 18; digits++) {
        most *= 10;
        for (int i = 0; i < 20; i++) {
            char text[80];
            int64_t v = i ? (int64_t)prng_below(&p, (uint64_t)most) : most - 1;
            (void)snprintf(text, sizeof(text), "%lld", (long long)v);
            EXPECT(jdoc_decimal_count(jdoc_decimal(span_text(text)), &n) && n == v);
            (void)snprintf(text, sizeof(text), "%lld00.0e-2", (long long)v);
            EXPECT(jdoc_decimal_count(jdoc_decimal(span_text(text)), &n) && n == v);
        }
    }
}

TEST(jdoc_multiples_are_exact)
{
    int64_t n;
    EXPECT(multiple("0.07", "0.01") && multiple("19.99", "0.01") && !multiple("19.995", "0.01"));
    EXPECT(multiple("9007199254740993", "3") == (9007199254740993 % 3 == 0));
    EXPECT(multiple("1e308", "0.123456789") == false && multiple("0", "7"));
    EXPECT(multiple("-4.5", "1.5") && multiple("1e1000000000", "0.5") && !multiple("1e9", "7"));
    EXPECT(multiple("123456789012345678901234567890", "10"));
    EXPECT(jdoc_decimal_count(jdoc_decimal(SPAN("2.0e1")), &n) && n == 20);
    EXPECT(!jdoc_decimal_count(jdoc_decimal(SPAN("-1")), &n));
    EXPECT(jdoc_decimal_count(jdoc_decimal(SPAN("1e30")), &n) && n == INT64_MAX);
}

TEST(jdoc_pointers_lead_there_and_back)
{
    struct buf b;
    open_arena();
    buf_open(&b, &heap);
    struct jdoc *v = doc("{\"a/b\": {\"m~n\": [0, {\"\": 7}]}}");
    struct jdoc *at = jdoc_at(v, SPAN("/a~1b/m~0n/1/"), &arena);
    EXPECT(at && span_is(at->text, "7"));
    jdoc_pointer(at, &b);
    EXPECT(span_is(buf_all(&b), "/a~1b/m~0n/1/"));
    EXPECT(!jdoc_at(v, SPAN("/a~1b/m~0n/01"), &arena) && !jdoc_at(v, SPAN("/x"), &arena));
    EXPECT(!jdoc_at(v, SPAN("/a~2b"), &arena) && !jdoc_at(v, SPAN("a"), &arena));
    buf_close(&b);
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

TEST(jdoc_getters_accept_any_value)
{
    const char *text = "{\"s\":\"x\",\"n\":1.5e1,\"minus\":-1,\"half\":0.5,\"b\":true,\"a\":[1]}";
    open_arena();
    const struct jdoc *v = doc(text), *array = jdoc_get_typed(v, "a", JDOC_ARRAY);
    EXPECT(array && array == jdoc_get(v, "a") && !jdoc_get_typed(v, "a", JDOC_OBJECT));
    EXPECT(!jdoc_get(v, "none") && !jdoc_get(array, "a") && !jdoc_get(NULL, "a"));
    EXPECT(span_is(jdoc_get_text(v, "s"), "x") && !jdoc_get_text(v, "n").data);
    EXPECT(jdoc_get_bool(v, "b") && !jdoc_get_bool(v, "s") && !jdoc_get_bool(NULL, "b"));
    EXPECT(jdoc_get_uint(v, "n", 7) == 15 && jdoc_get_uint(v, "s", 7) == 7);
    EXPECT(jdoc_get_uint(v, "minus", 7) == 7 && jdoc_get_uint(v, "half", 7) == 7);
    EXPECT(span_is(jdoc_serialize(v, &arena), text));
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

TEST(jdoc_reads_large_containers_between_other_values)
{
    enum { N = 32768 };
    struct buf b;
    open_arena();
    buf_open(&b, &heap);
    for (int k = 0; k < 3; k++) {
        buf_text(&b, k ? ",{" : "[{");
        for (int i = 0; i < N; i++)
            buf_format(&b, "\"%d\":[%d]%c", i, i, i + 1 < N ? ',' : '}');
    }
    buf_text(&b, ",7]");
    const struct jdoc *all = doc(arena_take_text(&arena, &b));
    EXPECT(all && all->n == 4 && span_is(all->items[3].text, "7"));
    for (const struct jdoc *object = all->items; object < all->items + 3; object++) {
        EXPECT(object->n == N && object->parent == all);
        for (const struct jdoc *v = object->items; v < object->items + N; v++)
            EXPECT(v->parent == object && v->items->parent == v &&
                   jdoc_member(object, v->items->text) == v);
    }
    arena_reset(&arena);
    EXPECT(doc("[1]"));
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

/* Returns the start of an array with n zeros, followed by `rest`. */
static const char *after_zeros(size_t n, const char *rest)
{
    struct buf b;
    buf_open(&b, &heap);
    buf_u8(&b, '[');
    for (size_t i = 0; i < n; i++)
        buf_text(&b, "0,");
    buf_text(&b, rest);
    return arena_take_text(&arena, &b);
}

TEST(jdoc_reads_the_end_of_a_large_array_like_that_of_a_small_one)
{
    static const char *const ends[] = { "1]",
                                        "\"]\\\"]\",\"\\\\\",\"[,\",2]",
                                        "[[1,2],{}],{\"}\":[],\"a\":1},3]",
                                        "",
                                        "]",
                                        "1,",
                                        "1,]",
                                        "1},2]",
                                        "[1},2]",
                                        "\"a",
                                        "\"\\",
                                        "\"\\u12\",1]",
                                        "1],2" };
    open_arena();
    for (size_t i = 0; i < sizeof(ends) / sizeof(*ends); i++) {
        const struct jdoc *small = doc(after_zeros(1, ends[i]));
        struct jdoc_fault expected = fault;
        for (size_t n = 4095; n <= 4097; n++) {
            const char *text = after_zeros(n, ends[i]);
            const struct jdoc *v = doc(text);
            EXPECT(!v == !small && !strcmp(fault.why, expected.why));
            EXPECT(v || fault.place == expected.place + 2 * (n - 1));
            EXPECT(!v || span_is(jdoc_serialize(v, &arena), text));
            EXPECT(!v || v->items[v->n - 1].place == v->n - 1);
        }
    }
    const char *nested = after_zeros(5000, after_zeros(5000, "1],2]"));
    EXPECT(span_is(jdoc_serialize(doc(nested), &arena), nested));
    EXPECT(doc(after_zeros(JDOC_VALUES_MAX - 2, "1]")));
    EXPECT(!doc(after_zeros(JDOC_VALUES_MAX, "1]")) && strstr(fault.why, "too many"));
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

TEST(jdoc_sorts_names_that_begin_alike)
{
    open_arena();
    for (int n = 2; n < 101; n++) {
        struct buf b;
        buf_open(&b, &heap);
        buf_text(&b, "{\"k\\u0000\":0,\"k\":0");
        for (int i = 0; i < n; i++)
            buf_format(&b, ",\"k%s%d\":0", i % 2 ? "\xc3\xa9 long name " : "", i * 37 % 101);
        buf_u8(&b, '}');
        const struct jdoc *v = doc(arena_text(&arena, buf_all(&b)));
        EXPECT(v);
        for (uint32_t i = 1; i < v->n; i++)
            EXPECT(span_compare(jdoc_sorted_member(v, i - 1)->name,
                                jdoc_sorted_member(v, i)->name) < 0);
        b.len--;
        buf_text(&b, ",\"k0\":0}");
        EXPECT(!doc(arena_take_text(&arena, &b)) && span_is(fault.name, "k0"));
    }
    arena_close(&arena);
    EXPECT(heap.used == 0);
}
