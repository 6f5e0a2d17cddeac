/* Fuzzes session tokens: input is either rejected or survives a round trip. Each input is also
 * tried with a correct checksum appended, which the fuzzer would not find on its own. */
#include "api/rest/admin/region.h"
#include "base/check.h"
#include "base/crc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void round_trip(struct span text, struct arena *arena)
{
    struct session_tokens first = { 0 }, second = { 0 };
    if (session_parse_consistency_tokens(text, arena, &first) != ERR_OK)
        return;
    text = session_encode_consistency_tokens(&first, arena);
    CHECK(session_parse_consistency_tokens(text, arena, &second) == ERR_OK);
    CHECK(span_equal(text, session_encode_consistency_tokens(&second, arena)));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    struct arena arena;
    struct buf bytes, text;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    buf_open(&bytes, &heap);
    buf_open(&text, &heap);
    round_trip(span_of(data, size), &arena);
    buf_put(&bytes, data, size);
    buf_u32(&bytes, crc32c(0, data, size));
    base64_encode(buf_all(&bytes), true, &text);
    round_trip(buf_all(&text), &arena);
    buf_close(&bytes);
    buf_close(&text);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
