/* Tests the normalization of byte order marks, UTF-16 and line endings. */
#include "wire/text/text.h"
#include "base/test.h"

/* True if `in` normalizes to `right` or, if right is NULL, is rejected at line `at`. */
static bool normalizes_to(struct span in, const char *right, size_t at)
{
    struct alloc heap;
    struct buf room;
    struct span out;
    const char *why = "";
    size_t line = 0;
    alloc_heap(&heap);
    buf_open(&room, &heap);
    enum err e = text_normalize_to_utf8_and_lf(in, &room, &out, &why, &line);
    bool ok = right ? e == ERR_OK && span_is(out, right) : e != ERR_OK && line == at && *why;
    buf_close(&room);
    return ok && heap.used == 0;
}

TEST(text_as_people_save_it)
{
    EXPECT(normalizes_to(SPAN("a=1\n"), "a=1\n", 0) && normalizes_to(SPAN(""), "", 0));
    EXPECT(normalizes_to(SPAN("\xef\xbb\xbf"
                              "a"),
                         "a", 0));
    EXPECT(normalizes_to(SPAN("a\r\nb\r\n"), "a\nb\n", 0) &&
           normalizes_to(SPAN("a\rb\r"), "a\nb\n", 0));
    EXPECT(
        normalizes_to(SPAN("a='x\r\ny'\n"), "a='x\r\ny'\n", 0)); /* this CR is part of the value */
    EXPECT(normalizes_to(SPAN("\xff\xfe"
                              "a\0\r\0\n\0\xfc\0\x3d\xd8\x00\xde"),
                         "a\n\xc3\xbc\xf0\x9f\x98\x80", 0));
    EXPECT(normalizes_to(SPAN("\xfe\xff\0a\x20\xac"), "a\xe2\x82\xac", 0));
}

TEST(text_in_a_code_page)
{
    EXPECT(normalizes_to(SPAN("a=1\nCITY=Z\xfcrich\n"), NULL, 2));
    EXPECT(normalizes_to(SPAN("\xff\xfe"
                              "a\0\x3d\xd8"),
                         NULL, 1) &&
           normalizes_to(SPAN("\xff\xfe"
                              "a"),
                         NULL, 1));
    EXPECT(normalizes_to(SPAN("a\rb\r\xc0\x80"), NULL, 3));
}
