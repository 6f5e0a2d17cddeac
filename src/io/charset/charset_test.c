/* Tests the choice of the encoding, and the messages about what cannot be decoded. */
#include "io/charset/charset.h"
#include "base/test.h"

/* True if the result, or else the error message, is `expected`. */
static bool gives(struct span bytes, const char *encoding, const char *expected)
{
    struct alloc heap;
    struct arena arena;
    struct span text;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    const char *error = charset_decode(bytes, encoding, &arena, &text);
    bool same = span_is(error ? span_text(error) : text, expected);
    arena_close(&arena);
    return same && heap.used == 0;
}

TEST(charset_follows_the_mark_before_the_encoding)
{
    EXPECT(gives(SPAN("\xff\xfez\0\r\0\n\0\xfc\0\x3d\xd8\x00\xde"), NULL, "z\nü\U0001f600"));
    EXPECT(gives(SPAN("\xfe\xff\0z\x20\xac"), "ISO-8859-1", "z€"));
    EXPECT(gives(SPAN("\xef\xbb\xbfü"), "ISO-8859-1", "ü"));
    EXPECT(gives(SPAN("\xff\xfe"), NULL, "") && gives(SPAN_NONE, "ISO-8859-1", ""));
    EXPECT(gives(SPAN("\xfc\r\n"), "ISO-8859-1", "ü\n"));
    EXPECT(gives(SPAN("\x80\x80\x80"), "Windows-1252", "€€€"));
}

TEST(charset_names_what_it_cannot_decode)
{
    EXPECT(gives(SPAN("\xff\xfe\n\0z\0\x3d\xd8"), NULL,
                 "line 2, column 2: this is not UTF-16: save the file as UTF-8"));
    EXPECT(gives(SPAN("\xff\xfez"), NULL,
                 "line 1, column 1: this is not UTF-16: save the file as UTF-8"));
    EXPECT(gives(SPAN("\xfc\x81"), "Windows-1252",
                 "line 1, column 2: this is not Windows-1252: save the file as UTF-8"));
    EXPECT(gives(SPAN("z"), "none", "this system cannot convert none; save the file as UTF-8"));
}
