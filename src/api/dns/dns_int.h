/* dns_int: internal declarations shared by the files of api/dns. */
#pragma once
#include "api/dns/dns.h"
#include "base/prng.h"

enum {
    /* Slots in the hash set that detects duplicate addresses. It is twice the number of addresses
     * that fit into the largest response. */
    SEEN_SLOTS = 8192,
    SRV_MAX = 1500,              /* SRV records that fit into the largest response */
    TARGET_BYTES = DNS_NAME_MAX, /* buffer size for a generated DNS name */
};

struct domain {
    uint8_t name[ZONE_DOMAIN_BYTES]; /* wire format, lower case, including the root label */
    size_t len, labels;
    bool brief; /* true if names in this domain may omit the label "service" */
};

struct dns_zone {
    struct alloc *alloc;
    struct prng prng;
    struct domain domains[ZONE_DOMAINS_MAX];
    size_t n_domains;
    struct span datacenter;
    char datacenter_text[DNS_LABEL_MAX + 1];
    uint16_t seen[SEEN_SLOTS]; /* hash set: offsets of the addresses already in the response */
    struct {
        const struct catalog_address *address;
        size_t target; /* offset of the target name in the response */
    } srv[SRV_MAX];
    /* The state of the current response. */
    uint32_t scanned, parsed; /* counted against ZONE_SCAN_MAX and ZONE_TAGGED_MAX */
    struct dns_zone_forward forward;
    bool udp, query, failed_over;
};

/* The lookup of one name. Following a CNAME starts another lookup. */
struct dns_lookup {
    struct dns_zone *zone;
    const struct dns_zone_view *view;
    struct dns_response *answer;
    unsigned type;
    struct dns_ref owner;
    struct dns_name name;
    const struct domain *domain;   /* the domain that contains the name */
    size_t n;                      /* number of labels before the domain */
    const struct catalog *catalog; /* the named region's catalog, or the local catalog */
    struct span ns;                /* the namespace in which services are looked up */
    bool pinned;     /* true if the queried name includes a region, which rules out failover */
    unsigned cnames; /* CNAMEs followed so far */
};

/* Looks up l->name and writes its records into the response. */
enum dns_code dns_zone_lookup(struct dns_lookup *l);
bool dns_zone_find_domain_of_query_name(struct dns_lookup *l);
/* True if the query asks for this type or for ANY. */
bool dns_zone_query_wants_type(const struct dns_lookup *l, enum dns_type type);
/* Joins the first `n_labels` labels of the queried name with dots. */
struct span dns_zone_join_labels(const struct dns_lookup *l, size_t n_labels,
                                 char out[DNS_NAME_MAX]);

/* Looks up a service. The first `n_labels` labels of the queried name are "tag.name" or
 * "_name._tag". */
enum dns_code dns_zone_lookup_service(struct dns_lookup *l, size_t n_labels);
/* Looks up a service in the region that is best for the client's address (GeoDNS). */
enum dns_code dns_zone_lookup_service_with_geodns(struct dns_lookup *l, size_t n_labels);

/* Executes the prepared query that the first n labels name. */
enum dns_code dns_zone_lookup_prepared_query(struct dns_lookup *l, size_t n_labels);

/* record.c */
bool dns_zone_put_address_record(const struct dns_lookup *l, struct dns_ref owner,
                                 const struct catalog_address *a);
/* For a dual-stack instance, finds its IPv6 address if `primary` is IPv4, and vice versa. The
 * address comes from the tagged address lan_ipv6 or lan_ipv4. Returns false if there is none, if
 * the query does not ask for that record type, or if `i` is NULL. */
bool dns_zone_find_other_family(const struct dns_lookup *l, const struct catalog_instance *i,
                                const struct catalog_address *primary, struct catalog_address *out);
bool dns_zone_ip_addresses_equal(const struct catalog_address *a, const struct catalog_address *b);
/* Returns the instance's registered host name in DNS wire format, or an empty span if the name is
 * invalid. */
struct span dns_zone_encode_instance_host_name(const struct dns_lookup *l,
                                               const struct catalog_instance *i,
                                               uint8_t out[DNS_NAME_MAX]);
/* Writes a CNAME to the host name of i, and the records of that name. */
void dns_zone_put_cname(struct dns_lookup *l, const struct catalog_instance *i);
void dns_zone_put_node_records(struct dns_lookup *l, const struct catalog_agent *a);
/* Builds "0a000005.addr.dc1.consul" in wire format. */
struct span dns_zone_build_host_name_for_ip(const struct dns_lookup *l,
                                            const struct catalog_address *a,
                                            uint8_t out[TARGET_BYTES]);
void dns_zone_put_soa(const struct dns_lookup *l);
void dns_zone_put_ns_records(const struct dns_lookup *l, enum dns_section section);
enum dns_code dns_zone_lookup_reverse(struct dns_lookup *l);
/* True if the client may read the host's node record. That requires permission on node records, or
 * on a service that runs on the host. */
bool dns_zone_client_may_read_node_record(const struct dns_lookup *l,
                                          const struct catalog_agent *a);
/* True if the client may see the host's address: either it may read the host's node record, or the
 * host runs a cluster member. */
bool dns_zone_client_may_see_host_address(const struct dns_lookup *l,
                                          const struct catalog_agent *a);
