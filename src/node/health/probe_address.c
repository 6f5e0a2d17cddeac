/* Restricts probe targets to the instance's own address, under whatever name the check uses, and to
 * the networks in --probe-allow. This keeps clients from making a member connect to other hosts
 * (SSRF). */
#include <stdio.h>
#include <stdlib.h>
#include "io/tcp/tcp.h"
#include "node/health/probe_int.h"

static bool same(const struct catalog_address *a, const struct catalog_address *b)
{
    return a->host == b->host && memcmp(a->bytes, b->bytes, sizeof(a->bytes)) == 0;
}

/* True if one of the comma-separated URLs has this address and port. */
static bool lists_endpoint(struct node *n, struct span urls, const struct catalog_address *a,
                           uint16_t port)
{
    char *rest = arena_text(&n->turn, urls);
    for (const char *url; (url = strsep(&rest, ",")) != NULL;) {
        struct tcp_address parsed;
        struct catalog_address ip;
        if (tcp_parse(url, &parsed, NULL) == ERR_OK && atoi(parsed.port) == port &&
            catalog_address_read(span_text(parsed.host), &ip) && same(&ip, a))
            return true;
    }
    return false;
}

/* True if the target is a cluster member's own port, which must not be probed. Of other members,
 * only the advertised ports are known, so this member's ports are assumed to be theirs too. */
static bool is_member_port(struct node *n, const struct catalog_address *a, uint16_t port)
{
    char text[CATALOG_ADDRESS_TEXT];
    const struct catalog_agent *agent = catalog_agent(n->state.health->catalog, SPAN(CATALOG_NS),
                                                      span_of(text, catalog_address_text(a, text)));
    if (agent && agent->member && (listen_has_port(n, port) || agent->member->port == port))
        return true;
    for (size_t i = 0; i < replica_cluster(n)->n; i++) {
        const struct peer_info *info = &replica_cluster(n)->members[i].info;
        if (lists_endpoint(n, info->peer_url, a, port) ||
            lists_endpoint(n, info->client_url, a, port))
            return true;
    }
    return false;
}

bool probe_match_instance_address(const struct catalog_address *home,
                                  const struct catalog_address *told, struct span told_text,
                                  struct span host, struct catalog_address *out)
{
    struct catalog_address a;
    bool local = span_is(host, "localhost");
    if (local || span_equal(host, told_text)) {
        *out = local || told->host == CATALOG_HOST_NAME || catalog_address_is_special(told) ? *home
                                                                                            : *told;
        return true;
    }
    if (!catalog_address_read(host, &a))
        return false;
    *out = same(&a, home) || (a.host == CATALOG_IPV4 && a.bytes[0] == 127) ? *home : a;
    return same(out, home) || (same(&a, told) && !catalog_address_is_special(&a));
}

/* Resolves a host and checks it against --probe-allow. Returns NULL, or the reason why it is not
 * allowed. */
static const char *check_probe_allow(struct probe *p, struct catalog_address *out)
{
    const struct networks *networks = &p->node->state.health->probed;
    uint8_t bytes[16];
    if (!networks->n)
        return "members ask nobody but the instance itself (see probe-allow)";
    enum resolver_status status =
        resolver_find_address(resolver_of(p->node), RESOLVER_CHECKS, p->target.host, out);
    p->resolving = status == RESOLVER_PENDING || status == RESOLVER_SLOW;
    if (status == RESOLVER_FULL)
        return "the checks of this member use too many host names; use an IP address";
    if (status != RESOLVER_FOUND)
        return "cannot look up the host name";
    networks_encode_address(out, bytes);
    return networks_contain(networks, bytes) ? NULL : "probe-allow does not name this address";
}

static bool is_loopback(const struct catalog_address *a)
{
    static const uint8_t ipv6[16] = { [15] = 1 };
    return a->host == CATALOG_IPV4 ? a->bytes[0] == 127 : memcmp(a->bytes, ipv6, sizeof(ipv6)) == 0;
}

/* A node that a client registered by name has an untrusted address, which must not be loopback,
 * link-local or otherwise special. Earlier releases stored a node whose name spells an address like
 * the source of a registration, so only loopback and the addresses of members are trusted there. */
static bool is_safe_address(const struct catalog_instance *i, const struct catalog_address *a)
{
    if (a->host == CATALOG_HOST_NAME)
        return false;
    return !catalog_address_is_special(a) ||
           (!i->agent->named && (i->agent->member || is_loopback(a)));
}

const char *probe_resolve_target(struct probe *p, const struct catalog_instance *i)
{
    struct catalog_address a;
    char text[CATALOG_ADDRESS_TEXT];
    const struct catalog_address *home = &i->agent->address;
    const char *why = NULL;
    if (p->found.look)
        a = i->address.host == CATALOG_HOST_NAME || catalog_address_is_special(&i->address)
                ? *home
                : i->address;
    else if (!probe_match_instance_address(home, &i->address, p->record.address, p->target.host,
                                           &a) ||
             !is_safe_address(i, &a))
        why = check_probe_allow(p, &a);
    if (!why && p->found.look && !is_safe_address(i, &a))
        why = "members do not look at such an address";
    if (!why && is_member_port(p->node, &a, p->target.port))
        why = "this is a port of a member, and none of an instance";
    if (why)
        return why;
    size_t len = catalog_address_text(&a, text);
    snprintf(p->address.host, sizeof(p->address.host), "%.*s", (int)len, text);
    snprintf(p->address.port, sizeof(p->address.port), "%u", p->target.port);
    return NULL;
}
