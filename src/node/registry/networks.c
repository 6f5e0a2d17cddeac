/* Parses lists of CIDR networks and matches addresses against them. */
#include "node/registry/networks.h"
#include <stdio.h>
#include <string.h>

void networks_address_to_16_bytes(const struct catalog_address *a, uint8_t out[16])
{
    size_t front = a->host == CATALOG_IPV4 ? 12 : 0;
    memcpy(out, "\0\0\0\0\0\0\0\0\0\0\xff\xff", 12);
    memcpy(out + front, a->bytes, 16 - front);
}

bool networks_parse_address(const char *text, uint8_t out[16])
{
    struct catalog_address a;
    bool good = catalog_parse_address(span_text(text), &a);
    if (good)
        networks_address_to_16_bytes(&a, out);
    return good;
}

static bool parse_network(struct span text, struct networks *out)
{
    const uint8_t *slash = memchr(text.data, '/', text.len);
    size_t len = slash ? (size_t)(slash - text.data) : text.len;
    struct catalog_address a;
    int bits = 0;
    if (out->n == NETWORKS_MAX || !catalog_parse_address(span_of(text.data, len), &a))
        return false;
    int front = a.host == CATALOG_IPV4 ? 96 : 0; /* length of the IPv4-mapped prefix */
    networks_address_to_16_bytes(&a, out->items[out->n].bytes);
    for (size_t i = len + 1; i < text.len; i++) {
        if (text.data[i] < '0' || text.data[i] > '9' || bits > 128)
            return false;
        bits = bits * 10 + text.data[i] - '0';
    }
    if (slash && (len + 1 == text.len || bits > 128 - front))
        return false;
    out->items[out->n++].bits = (uint8_t)(slash ? front + bits : 128);
    return true;
}

bool networks_parse_cidr_list(const char *text, struct networks *out, char *why)
{
    out->n = 0;
    while (*text) {
        size_t len = strcspn(text, ",");
        struct span one = span_of(text, len);
        while (one.len && one.data[0] == ' ')
            one = span_from(one, 1);
        if (!parse_network(one, out)) {
            snprintf(why, NETWORKS_WHY_MAX,
                     "not a network such as 10.0.0.0/8, or more than %d: %.*s", NETWORKS_MAX,
                     (int)(len < 100 ? len : 100), text);
            return false;
        }
        text += len + (text[len] == ',');
    }
    return true;
}

bool networks_contain(const struct networks *n, const uint8_t address[16])
{
    for (size_t i = 0; i < n->n; i++) {
        size_t bytes = n->items[i].bits / 8u, rest = n->items[i].bits % 8u;
        if (memcmp(n->items[i].bytes, address, bytes) == 0 &&
            (!rest || (n->items[i].bytes[bytes] ^ address[bytes]) >> (8 - rest) == 0))
            return true;
    }
    return false;
}
