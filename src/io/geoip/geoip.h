/* geoip: reads the countries and continents of a MaxMind database (mmdb), through libmaxminddb. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/span.h"

/* Called for each network, with two-letter codes or "". IPv4 addresses are passed as
 * ::ffff:a.b.c.d. Returning false stops the walk. */
typedef bool geoip_visit(void *context, const uint8_t address[16], unsigned bits,
                         const char *country, const char *continent);
/* Visits all networks in the given file content, which takes seconds. Returns NULL, or an error
 * message. */
const char *geoip_visit_networks(struct span file, geoip_visit *visit, void *context);

/* Returns a value that changes when the file is written or replaced, or 0 if the file is
 * missing. */
uint64_t geoip_hash_file_metadata(const char *path);
