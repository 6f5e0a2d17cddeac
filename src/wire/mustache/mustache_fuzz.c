/* Any template is refused with a line of its own text, or is rendered within the limits. */
#include <stdlib.h>
#include "wire/mustache/mustache.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct alloc heap;
    char why[JSONR_WHY_MAX];
    struct arena arena;
    struct buf out;
    struct mustache template;
    struct mustache_fault fault;
    json_t *values;
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    buf_open(&out, &heap);
    if (jsonr_read_lossless(SPAN("{\"a\":[1.50,{\"b\":\"{{a}}\"}],\"o\":{\"t\":true,\"n\":null}}"),
                            &values, why) != ERR_OK)
        abort();
    bool good = mustache_parse(span_of(data, size), &arena, &template, &fault) &&
                mustache_render(&template, values, NULL, NULL, &out, &fault);
    if (good ? out.len > MUSTACHE_OUTPUT_MAX : !fault.why || !fault.line || fault.line > size)
        abort();
    json_decref(values);
    buf_close(&out);
    arena_close(&arena);
    if (heap.used)
        abort();
    return 0;
}
