/* Tests the normalization of byte order marks and line endings. */
#include "wire/text/text.h"
#include "base/test.h"

/* True if the result is `expected`, or the error message starts with it. */
static bool gives(const char *in, const char *expected)
{
    struct alloc heap;
    struct arena arena;
    struct span out;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    const char *error = text_normalize(span_text(in), &arena, &out);
    bool ok = error ? *expected && span_starts(span_text(error), span_text(expected))
                    : span_is(out, expected);
    arena_close(&arena);
    return ok && heap.used == 0;
}

TEST(text_as_people_save_it)
{
    EXPECT(gives("a=1\n", "a=1\n") && gives("", "") && gives("\xef\xbb\xbfz", "z"));
    EXPECT(gives("a\r\nb\r\n", "a\nb\n") && gives("a\rb\r", "a\nb\n"));
    EXPECT(gives("a='x\r\ny'\n", "a='x\r\ny'\n")); /* this CR is part of the value */
}

TEST(text_in_a_code_page)
{
    EXPECT(gives("a=1\r\nCITY=Z\xfcrich\r\n", "line 2, column 7: this is not UTF-8"));
    EXPECT(gives("a\rb\r\xc0\x80", "line 3, column 1: this is not UTF-8"));
}
