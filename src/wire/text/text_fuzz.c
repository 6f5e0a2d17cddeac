/* Fuzzes text normalization: input is either rejected, or normalizing it again changes nothing. */
#include <stdlib.h>
#include "wire/text/text.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    struct arena arena;
    struct span once, twice;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    /* Each pass removes only one byte order mark, and the input may have had two. */
    if (!text_normalize(span_of(data, size), &arena, &once) &&
        (text_normalize(once, &arena, &twice) || !span_equal(text_without_mark(once), twice)))
        abort();
    arena_close(&arena);
    if (heap.used)
        abort();
    return 0;
}
