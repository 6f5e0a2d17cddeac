/* Fuzzes the record decoder. Any input that it accepts must encode to the same bytes again. */
#include "base/check.h"
#include "core/region/region.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    alloc_heap(&heap);
    struct arena arena;
    struct buf again;
    struct region_record r;
    arena_open(&arena, &heap);
    buf_open(&again, &heap);
    if (region_record_decode(span_of(data, size), &arena, &r) == ERR_OK) {
        region_record_encode(&r, &again);
        CHECK(span_equal(span_of(data, size), buf_all(&again)));
    }
    buf_close(&again);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
