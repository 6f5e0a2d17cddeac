/* Fuzzes the readers of all file formats. Each must return a tree or an error message, without
 * leaking memory. */
#include <stdlib.h>
#include "wire/docfile/docfile.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    alloc_heap(&heap);
    for (enum docfile_format f = DOCFILE_JSON; f < DOCFILE_FORMAT_COUNT; f++) {
        struct docfile_options options = { f,
                                           size & 1,
                                           size & 2,
                                           size & 12,
                                           (size & 12) == 12 ? SPAN("a,b") : SPAN_NONE,
                                           docfile_code_page(span_of(data, size), f) };
        struct docfile file;
        struct arena arena;
        arena_open(&arena, &heap);
        enum err e = docfile_read(span_of(data, size), options, &arena, &file);
        if (e == ERR_OK ? !file.root || file.why : e == ERR_BODY_NOT_JSON && !file.why)
            abort();
        arena_close(&arena);
    }
    if (heap.used)
        abort();
    return 0;
}
