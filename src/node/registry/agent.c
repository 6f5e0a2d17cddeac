/* Determines a caller's agent: the host, identified by IP address, that its registrations belong
 * to. */
#include <stdlib.h>
#include "base/check.h"
#include "io/tcp/tcp.h"
#include "node/registry/registry_int.h"

/* Returns the host of "10.0.0.5:4711" or "[fd00::5]:4711". */
static struct span host_of(struct span place)
{
    struct span s = place;
    while (s.len && s.data[s.len - 1] != ':')
        s.len--;
    s.len -= s.len > 0;
    if (s.len > 1 && s.data[0] == '[' && s.data[s.len - 1] == ']')
        s = span_of(s.data + 1, s.len - 2);
    return s;
}

bool registry_address_is_loopback(const struct catalog_address *a)
{
    static const uint8_t v6[16] = { [15] = 1 };
    return a->host == CATALOG_IPV4 ? a->bytes[0] == 127 : memcmp(a->bytes, v6, 16) == 0;
}

/* ---- proxies ---- */

static bool is_proxy(const struct node *n, const struct catalog_address *a)
{
    uint8_t bytes[16];
    networks_address_to_16_bytes(a, bytes);
    return networks_contain(&n->state.registry->proxies, bytes);
}

/* Finds the last X-Forwarded-For entry that is not a trusted proxy. Earlier entries come from the
 * client and cannot be trusted. */
static void resolve_forwarded_for(const struct node *n, const struct http_request *r,
                                  struct catalog_address *a)
{
    struct span list;
    if (!is_proxy(n, a) || !http_header_find(r, "x-forwarded-for", &list))
        return;
    while (list.len && is_proxy(n, a)) {
        size_t from = list.len;
        while (from && list.data[from - 1] != ',')
            from--;
        struct catalog_address next;
        if (!catalog_parse_address(http_trim(span_from(list, from)), &next))
            return;
        *a = next;
        list.len = from ? from - 1 : 0;
    }
}

/* ---- callers on this host ---- */

static struct span own_address(const struct node *n)
{
    const char *address = n->state.registry->own_address;
    return span_text(address[0] ? address : "127.0.0.1");
}

struct span registry_get_caller_host_ip(struct call *call, const struct http_request *r)
{
    struct node *n = call->node;
    char text[CATALOG_ADDRESS_TEXT];
    struct catalog_address a = { .host = CATALOG_HOST_NAME };
    if (!call->from->local) {
        if (!call->from->peer[0])
            tcp_peer(call->from->fd, call->from->peer);
        if (catalog_parse_address(host_of(span_text(call->from->peer)), &a))
            resolve_forwarded_for(n, r, &a);
    }
    if (a.host == CATALOG_HOST_NAME || registry_address_is_loopback(&a))
        return arena_copy(&call->arena, own_address(n));
    return arena_copy(&call->arena, span_of(text, catalog_format_address(&a, text)));
}
