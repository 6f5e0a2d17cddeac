/* dns_int: what the files of api/dns share. */
#pragma once
#include "api/dns/dns.h"
#include "base/prng.h"

enum {
    SEEN_SLOTS = 8192,           /* twice the address records that fit into the longest answer */
    SRV_MAX = 1500,              /* SRV records that do */
    TARGET_BYTES = DNS_NAME_MAX, /* of a name that is made here */
};

struct domain {
    uint8_t name[ZONE_DOMAIN_BYTES]; /* on the wire, in lower case, with the root */
    size_t len, labels;
    bool brief;                  /* "service" may be left out */
    uint8_t below[TARGET_BYTES]; /* "dc1.consul" on the wire, with the root */
    size_t below_len;
};

struct zone {
    struct alloc *alloc;
    struct prng prng;
    struct domain domains[ZONE_DOMAINS_MAX];
    size_t n_domains;
    struct span datacenter;
    char datacenter_text[DNS_LABEL_MAX + 1];
    uint16_t seen[SEEN_SLOTS]; /* where the address records of an answer have their data */
    struct {
        const struct catalog_instance *instance;
        size_t target; /* where it stands */
    } srv[SRV_MAX];
};

/* One name that is being looked up; a CNAME leads to another. */
struct lookup {
    struct zone *zone;
    const struct zone_view *view;
    struct dns_answer *answer;
    unsigned type;
    struct dns_ref owner;
    struct dns_name name;
    const struct domain *domain; /* that it is in */
    size_t n;                    /* its labels before that */
    const struct catalog *catalog; /* of the region that it names, else ours */
    bool pinned;                   /* it names one */
    unsigned cnames;             /* that led here */
};

/* zone.c: looks up l->name, and writes what it has. */
enum dns_code zone_look(struct lookup *l);
bool zone_find_domain(struct lookup *l);
bool zone_wants(const struct lookup *l, enum dns_type type); /* it, or ANY */
/* Labels [0, n) with their dots. */
struct span zone_text(const struct lookup *l, size_t n, char out[DNS_NAME_MAX]);

/* service.c: labels [0, n) are "tag.name", or "_name._tag". */
enum dns_code zone_service(struct lookup *l, size_t n);
enum dns_code zone_geo(struct lookup *l, size_t n); /* the same, in the client's region */

/* record.c */
bool zone_put_address(const struct lookup *l, struct dns_ref owner,
                      const struct catalog_address *a);
/* "0a000005.addr.dc1.consul" on the wire. */
struct span zone_target(const struct domain *d, const struct catalog_address *a,
                        uint8_t out[TARGET_BYTES]);
/* "ip-10-0-0-5.node.dc1.consul"; a name that is no label is told by its address. */
struct span zone_node(const struct domain *d, const struct catalog_agent *a,
                      uint8_t out[TARGET_BYTES]);
void zone_put_soa(const struct lookup *l);
void zone_put_servers(const struct lookup *l, enum dns_section section);
enum dns_code zone_reverse(struct lookup *l);
/* A host is shown if it runs a member or a visible service, or if its own record is readable. */
bool zone_shows_host(const struct lookup *l, const struct catalog_agent *a);
