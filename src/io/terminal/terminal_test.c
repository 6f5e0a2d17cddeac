/* Tests the escaping of control characters and invalid UTF-8 for terminals. */
#include "io/terminal/terminal.h"
#include "base/test.h"

static bool escapes_to(struct span text, const char *right, size_t left)
{
    struct alloc heap;
    struct buf out;
    alloc_heap(&heap);
    buf_open(&out, &heap);
    terminal_escape_controls(&text, &out);
    bool same = span_equal(buf_all(&out), span_text(right)) && text.len == left;
    buf_close(&out);
    return same;
}

TEST(terminal_quotes_control_characters)
{
    EXPECT(escapes_to(SPAN("Z\xc3\xbcrich\t\xe2\x82\xac \xf0\x9f\x98\x80\n"),
                      "Z\xc3\xbcrich\t\xe2\x82\xac \xf0\x9f\x98\x80\n", 0));
    EXPECT(escapes_to(SPAN("\x1b]0;owned\a\r\x7f"), "\\x1b]0;owned\\x07\\x0d\\x7f", 0));
    /* The escape sequence introducer CSI, written as a single C1 control character. */
    EXPECT(escapes_to(SPAN("\xc2\x9b"
                           "2J \x9b"
                           "2J"),
                      "\\u009b2J \\x9b2J", 0));
    EXPECT(escapes_to(SPAN("\xe2\x80\xae"
                           "txt.exe \xe2\x80\xa8"),
                      "\\u202etxt.exe \\u2028", 0));
    EXPECT(escapes_to(SPAN("\xc0\x9b\xed\xa0\x80\xff"), "\\xc0\\x9b\\xed\\xa0\\x80\\xff", 0));
    EXPECT(escapes_to(SPAN("a\xe2\x82"), "a", 2)); /* an incomplete character is left unconsumed */
}
