/* Finds the address that a check or a redirect names, and restricts it to the instance's own
 * addresses and the networks in --probe-allow. This keeps clients from making a member connect to
 * other hosts (SSRF). */
#include <stdio.h>
#include <stdlib.h>
#include "io/tcp/tcp.h"
#include "node/health/probe_int.h"

static bool same(const struct catalog_address *a, const struct catalog_address *b)
{
    return a->host == b->host && memcmp(a->bytes, b->bytes, sizeof(a->bytes)) == 0;
}

static bool is_loopback(const struct catalog_address *a)
{
    static const uint8_t ipv6[16] = { [15] = 1 };
    return a->host == CATALOG_IPV4
               ? a->bytes[0] == 127
               : a->host == CATALOG_IPV6 && memcmp(a->bytes, ipv6, sizeof(ipv6)) == 0;
}

/* True for the addresses by which a host refers to itself. They include 127.0.1.1, which Debian's
 * /etc/hosts assigns to the host's own name. */
static bool means_this_host(const struct catalog_address *a)
{
    static const struct catalog_address all[] = {
        { { 127, 0, 0, 1 }, CATALOG_IPV4 },
        { { 127, 0, 1, 1 }, CATALOG_IPV4 },
        { { 0 }, CATALOG_IPV4 },
        { { [15] = 1 }, CATALOG_IPV6 },
        { { 0 }, CATALOG_IPV6 },
    };
    for (size_t i = 0; i < sizeof(all) / sizeof(all[0]); i++)
        if (same(a, &all[i]))
            return true;
    return false;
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
            catalog_parse_address(span_text(parsed.host), &ip) && same(&ip, a))
            return true;
    }
    return false;
}

/* True if a cluster member listens on this address and port, which health checks must not probe.
 * Other members do not advertise all their listeners, so each is assumed to also use the same port
 * numbers as this member. */
static bool is_member_port(struct node *n, const struct catalog_address *a, uint16_t port)
{
    char text[CATALOG_ADDRESS_TEXT];
    const struct catalog_agent *agent = catalog_find_agent(
        n->state.health->catalog, SPAN(CATALOG_NS), span_of(text, catalog_format_address(a, text)));
    if (agent && agent->member &&
        (listen_is_port_used_by_client_listener(n, port) || agent->member->port == port))
        return true;
    if (means_this_host(a) && listen_is_port_used_by_client_listener(n, port))
        return true;
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        const struct peer_info *info = &replica_members(n)->members[i].info;
        if (lists_endpoint(n, info->peer_url, a, port) ||
            lists_endpoint(n, info->client_url, a, port))
            return true;
    }
    return false;
}

/* Copies the addresses of the instance and its node to p->owner.
 *
 * `trusts_home` allows probing the node's own address even if it is special, such as loopback or
 * link-local. This function sets the flag if both of these hold:
 * - The node is identified by its IP address, not by a name.
 * - That address is loopback or belongs to a cluster member.
 *
 * The address of any other node is not trusted, because it may be forged. Earlier releases let a
 * client give its node a name that looked like an IP address, and took that name for the client's
 * real address. */
void probe_copy_instance_addresses(struct probe *p, const struct catalog_instance *i)
{
    const struct catalog_agent *agent = i->agent;
    struct probe_owner *o = &p->owner;
    *o = (struct probe_owner){ .home = agent->address,
                               .registered = i->address,
                               .is_named = agent->named };
    if (o->home.host == CATALOG_HOST_NAME) {
        struct catalog_record node;
        catalog_read_agent_record(agent, &p->node->turn, &node);
        o->home_name = arena_copy(&p->run.arena, node.address);
    }
    if (!p->record.address.len)
        o->registered = o->home;
    else if (!catalog_parse_address(p->record.address, &o->registered))
        o->name = p->record.address;
    if (o->name.len)
        o->registered = (struct catalog_address){ .host = CATALOG_HOST_NAME };
    o->trusts_home = !agent->named && (agent->member || is_loopback(&o->home));
    o->is_local = o->trusts_home &&
                  (is_loopback(&o->home) || span_is(agent->member->name, p->node->params.name));
}

static bool may_probe_home(const struct probe_owner *o)
{
    return o->home.host != CATALOG_HOST_NAME &&
           (o->trusts_home || !catalog_is_special_purpose_ip(&o->home));
}

bool probe_target_belongs_to_instance(const struct probe_owner *o, struct span name,
                                      struct catalog_address *a)
{
    /* If a check's target is a loopback address, probe the instance's own host instead. Do the same
     * for a host name that resolves to loopback here, but only if the instance runs on this
     * member's host. On another host, the name may resolve to a different address. */
    if (means_this_host(a) && may_probe_home(o) && (!name.len || o->is_local)) {
        /* Keep the target's address family, because a local instance may listen on only one of
         * 127.0.0.1 and ::1. */
        static const struct catalog_address ipv4 = { { 127, 0, 0, 1 }, CATALOG_IPV4 },
                                            ipv6 = { { [15] = 1 }, CATALOG_IPV6 };
        if (!is_loopback(&o->home) || a->host == o->home.host)
            *a = o->home;
        else
            *a = a->host == CATALOG_IPV4 ? ipv4 : ipv6;
        return true;
    }
    if (same(a, &o->home) && may_probe_home(o))
        return true;
    bool own_name = name.len && (span_equal(name, o->name) || span_equal(name, o->home_name));
    return !catalog_is_special_purpose_ip(a) && (own_name || same(a, &o->registered));
}

static const char *look_up(struct probe *p, struct span name, struct catalog_address *out)
{
    enum resolver_status status =
        resolver_find_address(node_get_resolver(p->node), RESOLVER_CHECKS, name, out);
    p->resolving = status == RESOLVER_PENDING || status == RESOLVER_SLOW;
    if (status == RESOLVER_FULL)
        return "the checks of this member use too many host names; use an IP address";
    return status == RESOLVER_FOUND ? NULL : "cannot look up the host name";
}

/* Returns NULL, or the reason why the target's host cannot be probed. */
static const char *find_check_address(struct probe *p, struct catalog_address *a)
{
    const struct probe_owner *o = &p->owner;
    const struct networks *allowed = &p->node->state.health->probed;
    struct span name = p->run.target.host;
    uint8_t bytes[16];
    if (!name.len || span_is(name, "localhost"))
        name = o->home.host == CATALOG_IPV6 ? SPAN("::1") : SPAN("127.0.0.1");
    if (catalog_parse_address(name, a))
        name = means_this_host(a) ? o->home_name : SPAN_NONE;
    const char *why = name.len ? look_up(p, name, a) : NULL;
    if (why || probe_target_belongs_to_instance(o, name, a))
        return why;
    if (!allowed->n)
        return "this address is not known to belong to the instance; add it to probe-allow";
    networks_address_to_16_bytes(a, bytes);
    return networks_contain(allowed, bytes) ? NULL : "this address is not in probe-allow";
}

/* Finds the address for probing the port of an instance with a TTL check. It does no DNS lookup. */
static const char *find_port_address(const struct probe_owner *o, struct catalog_address *a)
{
    bool usable =
        o->registered.host != CATALOG_HOST_NAME && !catalog_is_special_purpose_ip(&o->registered);
    *a = usable ? o->registered : o->home;
    return usable || may_probe_home(o) ? NULL : "members do not probe this kind of address";
}

/* True if no user other than root could influence the probed address. All of these must hold:
 * - Root registered the check.
 * - The probe has followed no redirect.
 * - If the node was registered by name, the target is not "localhost" or similar. Such a target
 *   stands for the node's address, which another user can change. */
static bool target_was_chosen_by_root(const struct probe *p)
{
    struct catalog_address literal;
    struct span host = p->run.target.host;
    bool own_host = !host.len || span_is(host, "localhost") ||
                    (catalog_parse_address(host, &literal) && means_this_host(&literal));
    return span_is(p->run.check->source, CATALOG_SOURCE_ROOT) && !p->run.redirects &&
           !(own_host && p->owner.is_named);
}

/* True if the check's output may quote the response from address `a`.
 *
 * Without a restriction, a user could register a check in order to read from any server that this
 * member can reach. Quoting is allowed if the registration of the check came from `a`. It is not
 * enough that the registration names `a` as the address of the instance or node. */
static bool may_show_response(const struct probe *p, const struct catalog_address *a)
{
    struct catalog_address source;
    uint8_t bytes[16];
    if (!auth_enabled(p->node->machine.auth) || same(a, &p->root_choice))
        return true;
    if (catalog_parse_address(p->run.check->source, &source) &&
        (same(a, &source) || (is_loopback(&source) && means_this_host(a))))
        return true;
    networks_address_to_16_bytes(a, bytes);
    return networks_contain(&p->node->state.health->probed, bytes);
}

const char *probe_resolve_target(struct probe *p)
{
    struct catalog_address a;
    char text[CATALOG_ADDRESS_TEXT];
    p->resolving = false;
    const char *why = p->found.look ? find_port_address(&p->owner, &a) : find_check_address(p, &a);
    if (!why && is_member_port(p->node, &a, p->run.target.port))
        why = "this is the port of a member, not of an instance";
    if (why)
        return why;
    if (target_was_chosen_by_root(p))
        p->root_choice = a;
    p->run.options.status_only = !p->found.look && !may_show_response(p, &a);
    size_t len = catalog_format_address(&a, text);
    snprintf(p->address.host, sizeof(p->address.host), "%.*s", (int)len, text);
    snprintf(p->address.port, sizeof(p->address.port), "%u", p->run.target.port);
    return NULL;
}
