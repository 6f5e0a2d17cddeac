/* Tests which HTTP/1.1 responses count as complete, and so may be relayed. */
#include "base/test.h"
#include "wire/http1/response.h"

#define CHUNKED "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"

TEST(http1_response_progress)
{
    static const struct {
        const char *text, *body;
        enum http1_progress progress;
    } table[] = {
        { "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nab", "ab",
          HTTP1_COMPLETE },
        { CHUNKED "1\r\na\r\n1;x\r\nb\r\n0\r\nA: b\r\n\r\n", "ab", HTTP1_COMPLETE },
        { CHUNKED "1\r\na\r\n0\r\nA: b\r\n", NULL, HTTP1_INCOMPLETE },
        { CHUNKED "1\r\nab\r\n", "a", HTTP1_MALFORMED },
        { "HTTP/1.1 200 OK\r\nA: b\rc\r\nContent-Length: 2\r\n\r\nab", "ab", HTTP1_MALFORMED },
        { "HTTP/1.1 101 Up\r\nContent-Length: 0\r\n\r\n", "", HTTP1_MALFORMED },
        { "HTTP/1.1 600 X\r\nContent-Length: 0\r\n\r\n", "", HTTP1_MALFORMED },
        { "SSH-2.0-x\r\n", "", HTTP1_MALFORMED },
    };
    struct alloc heap;
    alloc_heap(&heap);
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        struct http1_response r;
        enum http1_progress p = HTTP1_INCOMPLETE;
        struct buf in;
        buf_open(&in, &heap);
        for (const char *at = table[i].text; *at; at++) {
            EXPECT(p == HTTP1_INCOMPLETE);
            buf_u8(&in, (uint8_t)*at);
            p = http1_read_response(&in, false, false, &r);
        }
        EXPECT(p == table[i].progress);
        EXPECT(!table[i].body || span_is(r.body, table[i].body));
        buf_close(&in);
    }
}
