/* Fuzzes the geo map parser. If a map is accepted, a lookup must return regions and a line
 * number. */
#include "base/check.h"
#include "core/geo/geo.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct geo_network n = { { [10] = 0xff, 0xff, 10, 1 }, GEO_IPV4_BITS + 16 };
    char why[GEO_WHY_MAX];
    struct alloc heap;
    alloc_heap(&heap);
    struct geo *g = geo_routing_map_open(&heap, span_of(data, size), why);
    if (g) {
        CHECK(geo_add_network_from_geoip_database(g, &n, "DE", "EU") && geo_compile_map(g));
        CHECK(geo_find_regions(g, n.bytes).n > 0 &&
              geo_find_map_line_number_for_address(g, n.bytes) > 0);
        geo_routing_map_close(g);
    }
    CHECK(heap.used == 0);
    return 0;
}
