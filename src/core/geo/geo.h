/* geo: maps a client's address to the regions that should serve it, best first.
 *
 * The operator's networks count before the countries and continents of a GeoIP database, and those
 * before measured round trips and the default. All are compiled into one binary trie, in which
 * neighbours with the same list are merged, so that client-subnet scopes (RFC 7871) are as wide as
 * they can be. IPv4 addresses stand inside IPv6, as ::ffff:a.b.c.d. Pure. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/span.h"

enum {
    GEO_REGIONS_MAX = 32,
    GEO_LINES_MAX = 1 << 20,
    GEO_NODES_MAX = 1 << 25, /* of the trie before it is merged, 8 bytes each */
    GEO_WHY_MAX = 200,
    GEO_IPV4_BITS = 96, /* before an IPv4 address */
};

struct geo_network {
    uint8_t bytes[16], bits;
};
bool geo_address_read(struct span text, uint8_t out[16]);
bool geo_is_ipv4(const uint8_t address[16]);

struct geo;
/* Lines of "NETWORK REGION...", "country:DE REGION...", "continent:EU REGION..." and
 * "default REGION...", and perhaps "learn". NULL: why says which line is wrong. */
struct geo *geo_open(struct alloc *alloc, struct span text, char why[GEO_WHY_MAX]);
void geo_close(struct geo *g);
bool geo_needs_database(const struct geo *g);
bool geo_learns(const struct geo *g);
/* Before geo_place: the regions that have measured a network, nearest first, perhaps repeated. It
 * takes two of the default's regions to count. */
bool geo_learn(struct geo *g, const struct geo_network *n, const struct span *regions,
               size_t count);
/* A network of the database, with two-letter codes or "". False: there are too many, also below. */
bool geo_place(struct geo *g, const struct geo_network *n, const char *country,
               const char *continent);
bool geo_finish(struct geo *g); /* after that, only questions */

struct geo_answer {
    const struct span *regions;
    size_t n;
    uint8_t bits; /* all addresses that begin with so many equal bits get the same list */
};
struct geo_answer geo_find(const struct geo *g, const uint8_t address[16]);
/* The line that decides for an address, from 1. */
uint32_t geo_line_of(const struct geo *g, const uint8_t address[16]);
