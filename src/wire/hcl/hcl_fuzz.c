/* Fuzzes the HCL parser: any text yields an object or an error message, without leaking memory. */
#include "wire/hcl/hcl.h"
#include "base/check.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    char why[HCL_WHY_MAX];
    alloc_heap(&heap);
    jsonr_use(&heap);
    json_t *root = hcl_parse_to_json(span_of(data, size), why);
    CHECK(root ? json_is_object(root) : why[0] != 0);
    json_decref(root);
    CHECK(heap.used == 0);
    return 0;
}
