/* prepared: Consul's prepared queries, which are named lookups of a service with failover to other
 * regions.
 *
 * A query is stored in one region, under the key "confman/query/NAME/". NAME is escaped like a
 * service name. The value is the JSON of Consul's API, and starts with the field "ID". A stored
 * query is ignored if the name in its JSON does not match its key. The behavior follows Consul's
 * API documentation. This module does no I/O. */
#pragma once
#include "base/map.h"
#include "core/catalog/regions.h"

#define PREPARED_KEYS "confman/query/"
#define PREPARED_VALUE_FRONT "{\"ID\":\""
#define PREPARED_TEMPLATE_TYPE "name_prefix_match"

enum {
    PREPARED_QUERIES_MAX = 4096, /* maximum queries in one region */
    PREPARED_BYTES_MAX = 8192,   /* maximum size of a query's definition */
    PREPARED_NAME_MAX = 253,
    /* Limit on each of a query's lists: tags, datacenters, node metadata and service metadata. */
    PREPARED_ITEMS_MAX = 32,
};

struct prepared_texts {
    const struct span *items;
    size_t n;
};
struct prepared_pairs {
    const struct catalog_pair *items;
    size_t n;
};

struct prepared_query {
    struct span id, name;
    bool is_template; /* the name is a prefix, and the texts below may contain ${name.*} */
    bool removes_empty_tags;
    struct span service;
    bool only_passing;
    struct prepared_texts tags; /* tags that an instance must have; "!TAG" forbids a tag */
    struct prepared_pairs node_meta, service_meta;
    int64_t nearest;
    struct prepared_texts datacenters;
    struct span ttl; /* TTL of DNS records, as a duration; may be empty */
    uint32_t ttl_s;
    int64_t created, modified; /* the query's create and modify revisions */
};

struct span prepared_query_key(struct span name, struct arena *arena);
bool prepared_query_text_is_uuid(struct span text);
/* Lists the records of all queries, in the order of their names. */
void prepared_query_list(const struct kv *kv, struct arena *arena, struct kv_range_result *out);
/* The spans of *out point into the record or the arena. */
bool prepared_query_decode(const struct kv_version *record, struct arena *arena,
                           struct prepared_query *out) MUST_CHECK;
bool prepared_query_find_by_id(const struct kv *kv, struct span id, struct arena *arena,
                               struct prepared_query *out) MUST_CHECK;
/* Finds a query by its ID or name, or else the template with the longest matching prefix, and fills
 * in the template's variables. */
bool prepared_query_resolve(const struct kv *kv, struct span name, struct arena *arena,
                            struct prepared_query *out) MUST_CHECK;
/* True if the only variables in the text are ${name.full}, ${name.prefix} and ${name.suffix}. */
bool prepared_query_has_only_known_variables(struct span text);

/* True if the instance is healthy enough, and has the query's tags and metadata. Resets scratch.
 * `nodes` caches the result for each node, and is valid for one query until the catalog changes. */
bool prepared_query_matches_instance(const struct prepared_query *q,
                                     const struct catalog_instance *i, struct map *nodes,
                                     struct arena *scratch);

struct prepared_result {
    const struct catalog_region *region;   /* the last region tried; NULL for the local region */
    const struct catalog_service *service; /* NULL if the query selects no instance in `region` */
    unsigned failovers;                    /* the number of other regions that were tried */
    uint32_t scanned;                      /* the number of service instances that were examined */
    bool skipped; /* a region was skipped because its catalog is not available here */
};
/* Chooses the region that answers the query. Tries the local region, then the nearest regions, then
 * those that the query names. Regions that do not respond or should receive no traffic are tried
 * last. `regions` may be NULL. */
struct prepared_result prepared_query_choose_region(const struct prepared_query *q,
                                                    const struct catalog *local,
                                                    const struct catalog_regions *regions,
                                                    struct arena *scratch);
