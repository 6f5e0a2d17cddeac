/* dns: questions of DNS, answered from the catalog.
 *
 *     [TAG.]NAME.service[.DC].DOMAIN   A, AAAA: addresses; SRV: ports, weights; TXT: data
 *     _NAME._tcp[.service][.DC].DOMAIN the same (RFC 2782); _NAME._TAG likewise
 *     [TAG.]NAME.geo.DOMAIN            as a service, in the best region for the client's address
 *     NODE.node[.DC].DOMAIN            a node's address
 *     0a000005.addr[.DC].DOMAIN        the address that the name is, in hexadecimal
 *     DOMAIN                           SOA, NS
 *     5.0.0.10.in-addr.arpa            PTR: the node there, or the service
 *
 * In domains other than "consul" the label "service" may be left out. An answer has the instances
 * that pass or warn, in random order. A name that exists but has nothing of what is asked gets an
 * empty answer, also one that only has others below it: resolvers ask for those first (RFC 9156).
 *
 * DC may name any region. Without it, a service that has no healthy instance here is answered from
 * the nearest region that has one.
 *
 * Pure. Takes no memory but for TXT, in the arena given. */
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
    ZONE_DOMAIN_BYTES = 121, /* of one on the wire: two labels of 63 bytes fit below it */
    ZONE_GEO_TTL_S = 30,
    ZONE_GEO_SHORT_TTL_S = 5, /* while regions come and go */
    ZONE_SERVERS_MAX = 3,    /* NS records */
    ZONE_TEXTS_MAX = 32,     /* instances whose metadata a TXT answer has */
    ZONE_CNAMES_MAX = 3,     /* followed in one answer */
    ZONE_HOSTS_MAX = 100,    /* targets of SRV that are host names: each is read from its record */
    ZONE_LOOKED_MAX = 10000, /* instances of a service that are looked at for one answer */
};

struct zone;

/* domains: "consul,svc"; datacenter: one label. NULL: *why says what is wrong. */
struct zone *zone_open(struct alloc *alloc, const char *domains, const char *datacenter,
                       uint64_t seed, const char **why);
void zone_close(struct zone *z);

struct zone_view {
    const struct catalog *catalog; /* NULL: there is no state: SERVFAIL */
    const struct catalog_regions *regions; /* NULL: this is no region */
    const struct geo *geo;                 /* NULL: there is no GeoDNS */
    const uint8_t *from;                   /* with it: the sender's address, 16 bytes */
    int64_t revision;              /* the SOA's serial */
    struct arena *arena;           /* scratch: nobody else's, and empty after each answer */
    /* Whether a service may be shown, or the records of hosts if s is NULL. NULL: all may. */
    bool (*may)(void *context, const struct catalog_service *s);
    void *context;
    bool closed; /* nothing may be shown: REFUSED */
};

struct zone_asked { /* for counting */
    enum dns_code code;
    bool cut;
};

/* Writes the answer to a message into room, of at least most bytes; over UDP also no more than the
 * client takes. 0: there is none. */
size_t zone_answer(struct zone *z, const struct zone_view *view, struct span message, bool udp,
                   uint8_t *room, size_t most, struct zone_asked *asked);
