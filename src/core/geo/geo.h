/* geo: maps a client's address to the regions that should serve it, best first.
 *
 * Networks that the operator has listed take precedence. Next come the countries and continents of
 * a GeoIP database, and then measured round trip times and the default. All these rules are
 * compiled into one binary trie. Sibling nodes with the same region list are merged, so that
 * client-subnet scopes (RFC 7871) are as wide as possible. IPv4 addresses are mapped into IPv6 as
 * ::ffff:a.b.c.d. This module does no I/O. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/span.h"

enum {
    GEO_REGIONS_MAX = 32,
    GEO_LINES_MAX = 1 << 20,
    GEO_NODES_MAX = 1 << 25, /* most trie nodes before equal siblings are merged; 8 bytes each */
    GEO_WHY_MAX = 200,
    GEO_IPV4_BITS = 96, /* length of the prefix before a mapped IPv4 address */
};

struct geo_network {
    uint8_t bytes[16], bits;
};
bool geo_parse_address(struct span text, uint8_t out[16]);
bool geo_is_ipv4(const uint8_t address[16]);

struct geo;
/* Parses lines of the forms "NETWORK REGION...", "country:DE REGION...", "continent:EU REGION...",
 * "default REGION..." and, optionally, "learn". On an error, returns NULL and describes the line in
 * `why`. */
struct geo *geo_routing_map_open(struct alloc *alloc, struct span text, char why[GEO_WHY_MAX]);
void geo_routing_map_close(struct geo *g);
bool geo_needs_geoip_database(const struct geo *g);
bool geo_is_rtt_learning_enabled(const struct geo *g);
/* Adds a client network to the geo map, with its regions ordered by measured round-trip time.
 * `regions_nearest_first` may have duplicates. The network is ignored unless at least two of its
 * regions are listed on the map's "default" line. Call this before
 * geo_add_network_from_geoip_database. */
bool geo_add_network_from_measured_rtts(struct geo *g, const struct geo_network *network,
                                        const struct span *regions_nearest_first, size_t count);
/* Adds a network from the GeoIP database, with two-letter codes or "". Returns false if there are
 * too many networks. */
bool geo_add_network_from_geoip_database(struct geo *g, const struct geo_network *network,
                                         const char *country, const char *continent);
/* Compiles the map for lookups; no networks may be added afterwards. Returns false if there are too
 * many networks. */
bool geo_compile_map(struct geo *g);

struct geo_answer {
    const struct span *regions;
    size_t n;
    uint8_t bits; /* all addresses that share this many leading bits get the same regions */
};
struct geo_answer geo_find_regions(const struct geo *g, const uint8_t address[16]);
/* Returns the number of the geo map's text line that applies to an address, counting from 1. */
uint32_t geo_find_map_line_number_for_address(const struct geo *g, const uint8_t address[16]);
