/* Fuzzes the .properties parser. Each parsed property must advance the input, and must be no longer
 * than the text that it was parsed from. */
#include "base/check.h"
#include "wire/properties/properties.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct span text = span_of(data, size);
    struct alloc heap;
    struct buf name, value;
    alloc_heap(&heap);
    buf_open(&name, &heap);
    buf_open(&value, &heap);
    for (; properties_parse_next(&text, &name, &value) == PROPERTIES_PAIR; size = text.len)
        CHECK(text.len < size && name.len + value.len <= size - text.len);
    buf_close(&name);
    buf_close(&value);
    return 0;
}
