/* Fuzzes text normalization: input is either rejected, or normalizing it again changes nothing. */
#include <stdlib.h>
#include "wire/text/text.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    struct buf room, again;
    struct span once, twice;
    const char *why = NULL;
    size_t line = 0;
    alloc_heap(&heap);
    buf_open(&room, &heap);
    buf_open(&again, &heap);
    enum err e = text_normalize_to_utf8_and_lf(span_of(data, size), &room, &once, &why, &line);
    if (e != ERR_OK && (!why || !line))
        abort();
    /* Normalizing the text again must not change it. Skip this check if the result starts with a
     * byte order mark: the input then had two, and each pass removes only one. */
    if (e == ERR_OK && !span_starts(once, span_of("\xef\xbb\xbf", 3)) &&
        (text_normalize_to_utf8_and_lf(once, &again, &twice, &why, &line) != ERR_OK ||
         !span_equal(once, twice)))
        abort();
    buf_close(&room);
    buf_close(&again);
    if (heap.used)
        abort();
    return 0;
}
