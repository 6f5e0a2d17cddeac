/* Writes address, CNAME, node, SOA, NS and PTR records, and builds the names that they point to. */
#include "api/dns/dns_int.h"
#include "base/format.h"
#include "base/text.h"
#include "wire/http/http.h"

enum { REFRESH_S = 3600, RETRY_S = 600, EXPIRE_S = 86400 };

bool dns_zone_put_address_record(const struct dns_lookup *l, struct dns_ref owner,
                                 const struct catalog_address *a)
{
    if (a->host == CATALOG_IPV4 && dns_zone_query_wants_type(l, DNS_A))
        return dns_put_record(l->answer, owner, DNS_A, span_of(a->bytes, 4)) != 0;
    if (a->host == CATALOG_IPV6 && dns_zone_query_wants_type(l, DNS_AAAA))
        return dns_put_record(l->answer, owner, DNS_AAAA, span_of(a->bytes, 16)) != 0;
    return false;
}

bool dns_zone_ip_addresses_equal(const struct catalog_address *a, const struct catalog_address *b)
{
    return a->host == b->host && a->host != CATALOG_HOST_NAME &&
           memcmp(a->bytes, b->bytes, a->host == CATALOG_IPV4 ? 4 : 16) == 0;
}

bool dns_zone_find_other_family(const struct dns_lookup *l, const struct catalog_instance *i,
                                const struct catalog_address *primary, struct catalog_address *out)
{
    bool six = primary->host == CATALOG_IPV4, found = false;
    struct span name = six ? SPAN("lan_ipv6") : SPAN("lan_ipv4");
    struct catalog_record r;
    if (!i || !i->record || !dns_zone_query_wants_type(l, six ? DNS_AAAA : DNS_A))
        return false;
    /* We need the instance's address of the other IP family, which is stored as a tagged address
     * named "lan_ipv4" or "lan_ipv6". Skip parsing the record if its raw text lacks that name. This
     * is the common case: most clients ask for both IPv4 and IPv6, but few instances register
     * both. */
    struct span value = kv_value(i->record);
    if (l->zone->parsed == ZONE_TAGGED_MAX || !memmem(value.data, value.len, name.data, name.len))
        return false;
    l->zone->parsed++;
    catalog_read_instance_record(i, l->view->arena, &r);
    for (size_t k = 0; k < r.n_tagged && !found; k++)
        found = span_equal(r.tagged[k].name, name) &&
                catalog_parse_address(r.tagged[k].address, out) && out->host != primary->host;
    arena_reset(l->view->arena);
    return found;
}

struct span dns_zone_encode_instance_host_name(const struct dns_lookup *l,
                                               const struct catalog_instance *i,
                                               uint8_t out[DNS_NAME_MAX])
{
    struct catalog_record r;
    size_t len = 0;
    catalog_read_instance_record(i, l->view->arena, &r);
    if (r.address.len && r.address.data[r.address.len - 1] == '.')
        r.address.len--;
    bool good = r.address.len && dns_append_labels(r.address, out, DNS_NAME_MAX - 1, &len);
    arena_reset(l->view->arena);
    if (!good)
        return SPAN_NONE;
    out[len] = 0;
    return span_of(out, len + 1);
}

/* Writes a CNAME record for an instance whose address is a host name. The records of that host name
 * are added too, because stub resolvers do not follow CNAMEs. They come from the catalog if the
 * name is in a served domain, and otherwise from a recursor. */
void dns_zone_put_cname(struct dns_lookup *l, const struct catalog_instance *i)
{
    uint8_t bytes[DNS_NAME_MAX];
    if (l->answer->section != DNS_ANSWERS)
        return;
    struct span name = dns_zone_encode_instance_host_name(l, i, bytes);
    size_t place = name.len ? dns_put_record(l->answer, l->owner, DNS_CNAME, name) : 0;
    if (!place || l->type == DNS_CNAME || ++l->cnames > ZONE_CNAMES_MAX)
        return;
    struct dns_lookup further = *l;
    dns_split_name(name, &further.name);
    further.owner = dns_ref_to_name(place, name);
    if (!dns_zone_find_domain_of_query_name(&further)) {
        if (l->type == DNS_A || l->type == DNS_AAAA)
            l->zone->forward = (struct dns_zone_forward){ .name_at = place, .name_len = name.len };
    } else if (further.n) {
        /* Add the records of the CNAME's target. Ignore the result, because the response succeeds
         * even if that target does not exist. */
        (void)dns_zone_lookup(&further);
    }
}

/* Writes metadata as Consul does: "name=value" with backquotes doubled (RFC 1464), or the value
 * alone if the name starts with "rfc1035-". */
static void put_node_metadata(const struct dns_lookup *l, const struct catalog_agent *a)
{
    struct arena *arena = l->view->arena;
    struct catalog_record r;
    if (!dns_zone_client_may_read_node_record(l, a))
        return;
    catalog_read_agent_record(a, arena, &r);
    for (size_t k = 0; k < r.n_meta; k++) {
        struct span text = r.meta[k].value;
        if (!span_starts(r.meta[k].name, SPAN("rfc1035-"))) {
            uint8_t *quoted = ARENA_ARRAY(arena, uint8_t, 2 * text.len + 1);
            size_t len = 0;
            for (size_t i = 0; i < text.len; i++) {
                if (text.data[i] == '`')
                    quoted[len++] = '`';
                quoted[len++] = text.data[i];
            }
            text = ARENA_JOIN(arena, r.meta[k].name, SPAN("="), span_of(quoted, len));
        }
        dns_put_txt_record(l->answer, l->owner, text);
    }
    arena_reset(arena);
}

void dns_zone_put_node_records(struct dns_lookup *l, const struct catalog_agent *a)
{
    struct catalog_address tagged;
    l->answer->ttl_s = l->view->settings.node_ttl_s;
    if (l->type == DNS_TXT) {
        put_node_metadata(l, a);
    } else if (a->address.host != CATALOG_HOST_NAME) {
        dns_zone_put_address_record(l, l->owner, &a->address);
        if (dns_zone_find_other_family(l, a->itself, &a->address, &tagged))
            dns_zone_put_address_record(l, l->owner, &tagged);
        if (l->type == DNS_ANY && l->answer->section == DNS_ANSWERS)
            put_node_metadata(l, a);
    } else if (a->itself && (dns_zone_query_wants_type(l, DNS_A) || l->type == DNS_AAAA ||
                             l->type == DNS_CNAME)) {
        dns_zone_put_cname(l, a->itself);
    }
    l->answer->ttl_s = 0;
}

/* Completes a DNS name in wire format whose first `len` bytes are in `out`. Appends the label
 * `kind` (such as "node"), the local datacenter and the query's domain. For a PTR query, which is
 * outside the served domains, it appends the first served domain. Returns an empty span if the name
 * is too long. */
static struct span finish_name(const struct dns_lookup *l, const char *kind,
                               uint8_t out[TARGET_BYTES], size_t len)
{
    const struct domain *d = l->domain ? l->domain : &l->zone->domains[0];
    struct span dc = l->view->datacenter.len ? l->view->datacenter : l->zone->datacenter;
    size_t more = strlen(kind);
    if (len + more + 1 + dc.len + d->len > TARGET_BYTES)
        return SPAN_NONE;
    memcpy(out + len, kind, more);
    len += more;
    out[len++] = (uint8_t)dc.len;
    for (size_t i = 0; i < dc.len; i++)
        out[len++] = http_lower(dc.data[i]);
    memcpy(out + len, d->name, d->len);
    return span_of(out, len + d->len);
}

struct span dns_zone_build_host_name_for_ip(const struct dns_lookup *l,
                                            const struct catalog_address *a,
                                            uint8_t out[TARGET_BYTES])
{
    size_t bytes = a->host == CATALOG_IPV4 ? 4 : 16, len = 1 + 2 * bytes;
    out[0] = (uint8_t)(2 * bytes);
    hex_encode(span_of(a->bytes, bytes), out + 1);
    return finish_name(l, "\4addr", out, len);
}

/* Builds a name such as "web.service.dc1.consul". kind is the label after the name, in wire
 * format. */
static struct span build_name(const struct dns_lookup *l, struct span name, const char *kind,
                              const struct catalog_address *a, uint8_t out[TARGET_BYTES])
{
    size_t len = 0;
    struct span whole = dns_append_labels(name, out, TARGET_BYTES, &len)
                            ? finish_name(l, kind, out, len)
                            : SPAN_NONE;
    return whole.len ? whole : dns_zone_build_host_name_for_ip(l, a, out);
}

/* Builds "ip-10-0-0-5.node.dc1.consul". Falls back to the form "0a000005.addr.dc1.consul" if the
 * node's name is not a valid DNS name. */
static struct span build_node_name(const struct dns_lookup *l, const struct catalog_agent *a,
                                   uint8_t out[TARGET_BYTES])
{
    char text[CATALOG_NODE_NAME];
    return build_name(l, catalog_node_name(a, text), "\4node", &a->address, out);
}

/* Builds a name such as "web.service.dc1.consul" from `key`, the service's escaped name.
 *
 * Falls back to the form "0a000005.addr.dc1.consul" if `key` has a dot or a percent escape, because
 * such a name would not resolve. A lookup reads "a.b" as tag "a" of service "b", and does not
 * decode escapes. */
static struct span build_service_name(const struct dns_lookup *l, struct span key,
                                      const struct catalog_address *a, uint8_t out[TARGET_BYTES])
{
    if (memchr(key.data, '.', key.len) || memchr(key.data, '%', key.len))
        return dns_zone_build_host_name_for_ip(l, a, out);
    return build_name(l, key, "\7service", a, out);
}

/* Returns a compression pointer to the domain within the question. */
static struct dns_ref domain_of(const struct dns_lookup *l)
{
    return (struct dns_ref){ SPAN_NONE, (size_t)DNS_QUESTION_AT + l->name.at[l->n] };
}

static struct dns_ref uncompressed_name(struct span name)
{
    return (struct dns_ref){ span_of(name.data, name.len - 1), 0 };
}

/* Writes the domain's SOA record, with a negative caching TTL of 0. It goes into the answer section
 * if the query asks for it. Otherwise it goes into the authority section, where a response without
 * answers must have it (RFC 2308 2.1). */
void dns_zone_put_soa(const struct dns_lookup *l)
{
    struct dns_ref owner = domain_of(l);
    uint8_t labels[] = "\2ns"
                       "\12hostmaster";
    struct dns_soa soa = { .server = { span_of(labels, 3), owner.rest },
                           .person = { span_of(labels + 3, 11), owner.rest },
                           .serial = (uint32_t)l->view->revision,
                           .refresh_s = REFRESH_S,
                           .retry_s = RETRY_S,
                           .expire_s = EXPIRE_S };
    if (l->n || (l->type != DNS_SOA && l->type != DNS_ANY))
        dns_begin_section(l->answer, DNS_AUTHORITIES);
    dns_put_soa(l->answer, owner, &soa);
}

/* The records name the members by their cluster addresses. Their TTL is 0, so resolvers keep using
 * the parent zone's records. */
void dns_zone_put_ns_records(const struct dns_lookup *l, enum dns_section section)
{
    const struct catalog_service *s =
        catalog_find_service(l->view->catalog, SPAN(CATALOG_NS), SPAN(CATALOG_MEMBERS));
    uint8_t bytes[ZONE_SERVERS_MAX][TARGET_BYTES];
    struct span names[ZONE_SERVERS_MAX];
    size_t places[ZONE_SERVERS_MAX] = { 0 };
    uint32_t n = s ? s->instances.n : 0;
    n = n < ZONE_SERVERS_MAX ? n : ZONE_SERVERS_MAX;
    if (!n)
        return;
    dns_begin_section(l->answer, section);
    for (uint32_t i = 0; i < n; i++) {
        const struct catalog_agent *a = s->instances.items[i]->agent;
        char text[CATALOG_NODE_NAME];
        struct span name = catalog_node_name(a, text);
        /* If the node's name has a dot, as in "a.b", name the node by its address instead, as in
         * "0a000005.addr.dc1.consul". Some resolvers could not look up "a.b.node.dc1.consul": with
         * QNAME minimization they first query "b.node.dc1.consul", and give up at its NXDOMAIN. */
        names[i] = memchr(name.data, '.', name.len)
                       ? dns_zone_build_host_name_for_ip(l, &a->address, bytes[i])
                       : build_node_name(l, a, bytes[i]);
        places[i] = dns_put_ns_cname_or_ptr_record(l->answer, domain_of(l), DNS_NS,
                                                   uncompressed_name(names[i]));
    }
    dns_begin_section(l->answer, DNS_ADDITIONALS);
    for (uint32_t i = 0; i < n; i++) {
        const struct catalog_address *a = &s->instances.items[i]->agent->address;
        if (places[i])
            dns_put_record(l->answer, dns_ref_to_name(places[i], names[i]),
                           a->host == CATALOG_IPV4 ? DNS_A : DNS_AAAA,
                           span_of(a->bytes, a->host == CATALOG_IPV4 ? 4 : 16));
    }
}

/* ---- PTR ---- */

static bool read_byte(struct span label, uint8_t *out)
{
    unsigned v = 0;
    for (size_t i = 0; i < label.len; i++)
        v = label.data[i] >= '0' && label.data[i] <= '9' ? v * 10 + label.data[i] - '0' : 256;
    *out = (uint8_t)v;
    return label.len > 0 && label.len <= 3 && v < 256;
}

/* Parses "5.0.0.10.in-addr.arpa", or 32 hex digits before "ip6.arpa" (RFC 1035 3.5, RFC 3596
 * 2.5). */
static bool read_reverse(const struct dns_name *name, struct catalog_address *out)
{
    *out = (struct catalog_address){ .host = CATALOG_IPV4 };
    if (name->n < 3 || !span_is(dns_name_label_at(name, name->n - 1), "arpa"))
        return false;
    struct span kind = dns_name_label_at(name, name->n - 2);
    bool good = true;
    if (name->n == 6 && span_is(kind, "in-addr")) {
        for (size_t i = 0; good && i < 4; i++)
            good = read_byte(dns_name_label_at(name, i), &out->bytes[3 - i]);
        return good;
    }
    out->host = CATALOG_IPV6;
    for (size_t i = 0; good && i < 32 && name->n == 34; i++) {
        struct span label = dns_name_label_at(name, i);
        int digit = hex_digit_value(label.data[0]);
        good = label.len == 1 && digit >= 0;
        if (good)
            out->bytes[15 - i / 2] |= (uint8_t)(digit << (i % 2 * 4));
    }
    return good && name->n == 34 && span_is(kind, "ip6");
}

/* Answers a PTR query. An address that is not in the catalog gets REFUSED, because this server is
 * not authoritative for it. */
enum dns_code dns_zone_lookup_reverse(struct dns_lookup *l)
{
    char text[CATALOG_ADDRESS_TEXT];
    uint8_t bytes[TARGET_BYTES];
    struct catalog_address a;
    if (!dns_zone_query_wants_type(l, DNS_PTR) || !read_reverse(&l->name, &a))
        return DNS_REFUSED;
    const struct catalog_agent *agent = catalog_find_agent(
        l->view->catalog, SPAN(CATALOG_NS), span_of(text, catalog_format_address(&a, text)));
    const struct catalog_instance *i =
        agent ? NULL : catalog_find_instance_by_address(l->view->catalog, SPAN(CATALOG_NS), &a);
    if (i && (!i->service || dns_zone_ip_addresses_equal(&i->agent->address, &a)))
        agent = i->agent;
    if (agent && !dns_zone_client_may_see_host_address(l, agent))
        return DNS_REFUSED;
    if (!agent && (!i || (l->view->may && !l->view->may(l->view->context, i->service))))
        return DNS_REFUSED;
    struct span name = agent ? build_node_name(l, agent, bytes)
                             : build_service_name(l, i->service->key, &a, bytes);
    dns_put_ns_cname_or_ptr_record(l->answer, l->owner, DNS_PTR, uncompressed_name(name));
    return DNS_OK;
}
