/* dns: answers DNS queries from the catalog.
 *
 *  [TAG.]NAME.service[.DC].DOMAIN    A, AAAA: addresses; SRV: ports, weights; TXT: metadata
 *  _NAME._tcp[.service][.DC].DOMAIN  the same (RFC 2782); _NAME._TAG selects a tag
 *  [TAG.]NAME.geo.DOMAIN             the same, in the best region for the client's address
 *  NAME.query[.DC].DOMAIN            the same, for a prepared query; also _NAME._tcp.query
 *  NODE.node[.DC].DOMAIN             A, AAAA: a node's addresses; TXT: its metadata
 *  0a000005.addr[.DC].DOMAIN         the address that the label spells in hexadecimal
 *  DOMAIN                            SOA, NS
 *  5.0.0.10.in-addr.arpa             PTR: the node or service at that address
 *
 * NAME and TAG can have dots. In domains other than "consul" the label "service" is optional. A
 * response lists the passing and warning instances in random order. A name that exists but has no
 * record of the requested type gets an empty answer. So does a name that only has other names below
 * it, because resolvers query those first (RFC 9156).
 *
 * DC may name any region. Without DC, a service that has no healthy local instance is answered from
 * the nearest region that has one.
 *
 * This module does no I/O. It allocates only scratch memory in the given arena. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/span.h"
#include "core/catalog/regions.h"
#include "core/geo/geo.h"
#include "wire/dns/dns.h"

enum {
    ZONE_DOMAINS_MAX = 16,
    /* Maximum size of a served domain in wire format. It leaves space for two 63-byte labels below
     * the domain. */
    ZONE_DOMAIN_BYTES = 121,
    ZONE_GEO_TTL_S = 30,
    ZONE_GEO_SHORT_TTL_S = 5,  /* the DNS TTL used while regions are failing or recovering */
    ZONE_SERVERS_MAX = 3,      /* maximum number of NS records in a response */
    ZONE_TEXTS_MAX = 32,       /* instances whose metadata a TXT response includes */
    ZONE_TEXT_PAIRS_MAX = 128, /* distinct metadata pairs in a TXT response */
    ZONE_CNAMES_MAX = 3,       /* CNAMEs followed in one response */
    /* Maximum number of SRV records in one response whose target is a host name. They are costly,
     * because each requires parsing the instance's registration. */
    ZONE_HOSTS_MAX = 100,
    /* Maximum number of registrations that are parsed for one response, to find tagged addresses
     * such as lan_ipv6. */
    ZONE_TAGGED_MAX = 1000,
    /* Once this many instances have been scanned for one response, the addresses of further SRV
     * targets are not looked up. */
    ZONE_SCAN_MAX = 10000,
};

struct dns_zone;

/* Creates the DNS zone. `domains` is a comma-separated list, such as "consul,svc". `datacenter` is
 * one DNS label; if the cluster is a region, that label is an alias for the region's name. On
 * error, returns NULL and sets *why. */
struct dns_zone *dns_zone_open(struct alloc *alloc, const char *domains, const char *datacenter,
                               uint64_t seed, const char **why);
void dns_zone_close(struct dns_zone *z);

struct dns_zone_settings {
    /* The most addresses of a service in one response; 0 for all, or over UDP as many as fit. */
    uint32_t answer_limit;
    uint32_t service_ttl_s, node_ttl_s;
    bool only_passing; /* leave out instances with a warning */
};

struct dns_zone_view {
    struct dns_zone_settings settings;
    /* The local datacenter's label in generated names. If empty, the label given to dns_zone_open
     * is used. */
    struct span datacenter;
    const struct catalog *catalog;         /* NULL if no state is loaded; gives SERVFAIL */
    const struct catalog_regions *regions; /* NULL if regions are not in use */
    /* True while other regions' catalogs are still loading. Until then `regions` is NULL or
     * incomplete. */
    bool regions_loading;
    const struct kv *kv;   /* holds the prepared queries; may be NULL */
    const struct geo *geo; /* NULL if GeoDNS is off */
    const uint8_t *from;   /* the sender's IP address in 16 bytes; needed only for GeoDNS */
    int64_t revision;      /* used as the serial number of the SOA record */
    struct arena *arena;   /* scratch memory that nothing else may use; reset after each response */
    /* Returns true if the client is allowed to see the service s or, if s is NULL, the records of
     * hosts. If the callback is NULL, everything is visible. */
    bool (*may)(void *context, const struct catalog_service *s);
    /* Returns true if `name` is the name of another region. The callback may be NULL. */
    bool (*is_other_region)(void *context, struct span name);
    void *context;
    bool closed;    /* if true, every query is answered with REFUSED */
    bool recursion; /* true if this client's queries may go to a recursor */
};

/* Describes a partial DNS response that must be completed by querying a recursor (an upstream DNS
 * server). Offsets count from the start of the partial response. */
struct dns_zone_forward {
    /* Offset and length of the name to query at the recursor. name_len is 0 if no recursor is
     * needed. */
    size_t name_at, name_len;
    size_t len; /* length of the partial response, up to the end of its records */
    /* Number of CNAME records that lead from the queried name to the name sent to the recursor. */
    uint16_t cnames;
    uint8_t scope;
};

struct dns_zone_outcome { /* the outcome of a query, for metrics */
    enum dns_code code;
    bool cut;
    /* query: a prepared query was executed. failed_over: the answer lists another region's
     * instances. */
    bool query, failed_over;
    struct dns_zone_forward forward;
};

/* Writes the response to a DNS query into out, which holds out_size bytes. Over UDP the size is
 * also limited to what the client accepts. Returns the length, or 0 if no response should be sent.
 * If outcome->forward.name_len is not 0, the response is incomplete: query a recursor, and then
 * call dns_zone_merge_recursor_reply. */
size_t dns_zone_answer_query(struct dns_zone *z, const struct dns_zone_view *view,
                             struct span message, bool udp, uint8_t *out, size_t out_size,
                             struct dns_zone_outcome *outcome);

/* Completes a response with a recursor's reply. `out` must start with the outcome->forward.len
 * bytes that dns_zone_answer_query wrote for the same message. `reply` must have passed
 * dns_classify_reply, or be empty if no recursor answered. Updates *outcome and returns the
 * length. */
size_t dns_zone_merge_recursor_reply(const struct dns_zone_settings *settings, struct span message,
                                     struct span reply, bool udp, uint8_t *out, size_t out_size,
                                     struct dns_zone_outcome *outcome);
