/* Fuzzes the reply parser: each item must consume input, and a failure must consume none. */
#include "base/check.h"
#include "wire/resp/resp.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct span in = span_of(data, size);
    struct resp_item item;
    for (; resp_parse_next_item(&in, &item) == RESP_PARSED; size = in.len)
        CHECK(item.text.len + in.len < size && item.n >= 0);
    CHECK(in.len == size);
    return 0;
}
