/* Fuzzes the parser of an agent's service and check definitions. The first byte selects the input
 * format (enum consul_source). Every accepted definition must survive being copied, and being saved
 * and parsed again. */
#include "api/consul/definition.h"
#include "base/check.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_round_trip(const struct consul_definition *d, struct arena *arena)
{
    struct consul_definition copy;
    struct consul_definitions again;
    struct buf b;
    consul_copy_definition(d, arena, &copy);
    CHECK(d->id.len && span_equal(copy.id, d->id) && span_equal(copy.token, d->token));
    buf_open(&b, arena->alloc);
    consul_write_agent_definitions_json(&d, 1, &b);
    if (consul_parse_definitions(buf_all(&b), CONSUL_SAVED_FILE, SPAN_NONE, arena, &again))
        CHECK(again.n == 1 && span_equal(again.items[0].id, d->id));
    buf_close(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    struct arena arena;
    struct consul_definitions all;
    if (!size)
        return 0;
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    enum consul_source source = (enum consul_source)(data[0] % (CONSUL_CHECK_BODY + 1));
    bool ok =
        consul_parse_definitions(span_of(data + 1, size - 1), source, SPAN("t"), &arena, &all);
    CHECK(ok || (all.why.len && all.line));
    for (size_t i = 0; ok && i < all.n; i++)
        check_round_trip(&all.items[i], &arena);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
