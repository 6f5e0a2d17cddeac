/* Fuzzes path validation and the parser of Vault's responses. They must not crash or leak memory,
 * and a parsed lease duration must be within its limits. */
#include "base/check.h"
#include "link/provider/provider.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct provider_response a;
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    CHECK(secret_provider_validate_path(span_of(data, size)) || !memmem(data, size, "/../", 4));
    if (secret_provider_parse_response(span_of(data, size), &arena, &a))
        CHECK(a.lease_s >= 0 && a.lease_s <= PROVIDER_LEASE_MAX_S &&
              (!a.data.len || a.data.data[0] == '{'));
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
