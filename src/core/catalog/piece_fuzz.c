/* Fuzzes the loading of a piece: a store value in which another region publishes some of a
 * service's instances. Deleting the piece must remove all those instances from our copy of that
 * region's catalog. */
#include "base/check.h"
#include "core/catalog/regions.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct span piece = span_of(data, size);
    struct catalog_mirror m;
    struct catalog_chunk_id p;
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    catalog_remote_region_mirror_open(&m, &heap);
    arena_open(&arena, &heap);
    CHECK(catalog_parse_exported_service_key(SPAN(CATALOG_PIECES "eu/default/web/0"), &p));
    catalog_mirror_apply_change(&m, &p, SPAN_NONE, piece, 5, &arena);
    catalog_mirror_apply_change(&m, &p, piece, piece, 6, &arena);
    catalog_mirror_apply_change(&m, &p, piece, SPAN_NONE, 9, &arena);
    CHECK(!catalog_find_service(m.catalog, p.ns, p.service));
    catalog_remote_region_mirror_close(&m);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
