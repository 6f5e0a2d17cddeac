/* networks: a list of CIDR networks, such as "127.0.0.0/8,::1", and membership tests. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "core/catalog/catalog.h"

enum { NETWORKS_MAX = 64, NETWORKS_WHY_MAX = 200 };

struct networks {
    size_t n;
    struct {
        uint8_t bytes[16]; /* an IPv4 address is stored as ::ffff:a.b.c.d */
        uint8_t bits;
    } items[NETWORKS_MAX];
};

/* Parses a comma-separated list; an address without "/" matches only itself. On failure, returns
 * false and writes a message of up to NETWORKS_WHY_MAX bytes to `why`. */
bool networks_parse_cidr_list(const char *text, struct networks *out, char *why);
bool networks_contain(const struct networks *n, const uint8_t address[16]);
/* Converts an address to the 16-byte form. */
void networks_address_to_16_bytes(const struct catalog_address *a, uint8_t out[16]);
/* Parses an IP address without a port into the 16-byte form. Returns false if it is invalid. */
bool networks_parse_address(const char *text, uint8_t out[16]);
