/* geoip: reads the countries and continents of a MaxMind database (mmdb), through libmaxminddb. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/span.h"

/* One network, IPv4 as ::ffff:a.b.c.d, with two-letter codes or "". False ends the walk. */
typedef bool geoip_visit(void *context, const uint8_t address[16], unsigned bits,
                         const char *country, const char *continent);
/* Visits all networks in a file's bytes. It takes seconds. NULL, or what went wrong. */
const char *geoip_walk(struct span file, geoip_visit *visit, void *context);

/* Changes when the file is written or replaced; 0: it is not there. */
uint64_t geoip_file_version(const char *path);
