/* Fuzzes the HTTP/1 response parser, with the bytes arriving in two parts. Each complete response
 * is also encoded again, as when it is relayed to a client. */
#include "base/check.h"
#include "wire/http1/http1.h"
#include "wire/http1/response.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    struct buf in, out;
    struct http1_response r;
    alloc_heap(&heap);
    buf_open(&in, &heap);
    buf_open(&out, &heap);
    buf_put(&in, data, size / 2);
    enum http1_progress p = http1_read_response(&in, false, false, &r);
    if (p == HTTP1_INCOMPLETE) {
        buf_span(&in, span_from(span_of(data, size), size / 2));
        p = http1_read_response(&in, true, false, &r);
    }
    CHECK(p != HTTP1_INCOMPLETE);
    if (p == HTTP1_COMPLETE) {
        struct http1 *h = http1_open(&heap, &(struct http1_limits){ 1024, 8, 1024, NULL });
        CHECK(r.body.len < size);
        http1_respond(h, r.status, r.headers, r.n_headers, r.body, false, &out);
        http1_close(h);
    }
    buf_close(&in);
    buf_close(&out);
    CHECK(heap.used == 0);
    return 0;
}
