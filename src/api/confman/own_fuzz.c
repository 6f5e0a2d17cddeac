/* Fuzzes the gRPC-to-REST translation. Any message must become one REST request or be rejected, and
 * no response text may crash the translation. */
#include <stdlib.h>
#include "api/confman/confman.h"
#include "wire/json/json.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const struct grpc_method *method_of(unsigned n)
{
    int first = 0, count = 0;
    while (grpc_method_by_index(first)->api != GRPC_CONFMAN)
        first++;
    while (grpc_method_by_index(first + count)->api == GRPC_CONFMAN)
        count++;
    return grpc_method_by_index(first + (int)n % count);
}

/* Checks that no field of the message can break out of its place in the path or the query. */
static void check(const struct http_request *r)
{
    for (size_t i = 0; i < r->path.len; i++)
        if (r->path.data[i] <= ' ' || r->path.data[i] >= 0x7f || r->path.data[i] == '?')
            abort();
    for (size_t i = 0; i < r->query.len; i++)
        if (r->query.data[i] <= ' ' || r->query.data[i] >= 0x7f || r->query.data[i] == '#')
            abort();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct span s = span_of(data, size);
    struct alloc heap;
    struct arena arena;
    struct http_request r;
    struct buf out;
    const char *text;
    if (size < 1)
        return 0;
    const struct grpc_method *method = method_of(data[0]);
    s = span_from(s, 1);
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    buf_open(&out, &heap);
    if (native_grpc_request_to_rest(method, s, &arena, &r, &text) == ERR_OK)
        check(&r);
    (void)native_grpc_response_from_rest(method, s, &out);
    int code = native_grpc_status_from_rest(400, s, &arena, &text);
    if (code < 1 || code > 16 || !text)
        abort();
    buf_close(&out);
    arena_close(&arena);
    if (heap.used)
        abort();
    return 0;
}
