/* xds_int: the shared service cache, session state, and the resource builders. */
#pragma once
#include "api/xds/field.h"
#include "api/xds/xds.h"
#include "base/map.h"
#include "base/vec.h"

/* Fixed names of the xDS resources that are not tied to an upstream service. They cannot collide
 * with upstream resource names, which contain a slash. */
#define XDS_INBOUND "in"
#define XDS_APP "app"
#define XDS_PROXY "proxy"
#define XDS_OUTSIDE "outside"
/* A sidecar sets this header when it cannot connect to its application, so the caller can safely
 * retry. */
#define XDS_UNREACHED "x-confman-unreached"

enum { XDS_ASSIGNMENTS_MAX = 128 }; /* cached endpoint encodings per service */

/* The first field of any struct that is stored in a tree by name. */
struct xds_tree_node {
    struct tree_node node;
    struct span name;
};
extern const struct tree_type xds_by_name;
/* Allocates a zeroed struct of the given size and inserts it under name. */
void *xds_tree_insert_new_node(struct tree *t, struct span name, size_t size, struct alloc *alloc);
void xds_tree_remove_and_free(struct tree *t, struct xds_tree_node *n, size_t size,
                              struct alloc *alloc);

/* ---- service.c ---- */

struct xds_instance {
    /* Has the kind CATALOG_HOST_NAME while the instance's host name is being resolved. */
    struct catalog_address address;
    uint16_t port, mesh_port, weight;
    uint16_t subsets; /* bitmap of the traffic subsets that the instance belongs to */
    bool healthy;
    struct span zone;
    uint64_t record; /* hash of the registration, to skip parsing it again if it is unchanged */
    int64_t modified;
};

struct xds_service {
    struct xds_tree_node named;
    struct mesh_name name;
    size_t users;
    bool stale, config_stale;
    uint64_t version; /* incremented on every change */
    /* Counts the service's changes that may affect xDS clusters, listeners or routes. Changes that
     * affect only endpoints are not counted. */
    uint64_t shape;
    struct arena config_memory, memory;
    struct mesh_traffic traffic;
    struct xds_source source;
    struct xds_instance *instances; /* sorted by zone and weight */
    size_t n;
    uint16_t live; /* bitmap of the subsets that have a healthy instance */
    bool meshed;   /* at least half of the instances use mutual TLS */
    /* `has_hosts` is true if some instance has a host name instead of an IP address. `resolving` is
     * true while such a name is being resolved. */
    bool has_hosts, resolving;
    struct xds_assignment *assignments;
};

struct xds {
    struct alloc *alloc;
    struct tree services;
    struct arena scratch;
    /* Change counters:
     * - `touches` rises when a service, a resolved host name or a permission changes.
     * - `epoch` rises only when a permission changes.
     * - `facts` rises when a client's status, such as its NACKs or callers, may have changed. */
    uint64_t touches, epoch, facts;
};

struct xds_service *xds_acquire_cached_service(struct xds *x, struct span name);
void xds_release_cached_service(struct xds *x, struct xds_service *service);
void xds_reload_service_if_stale(struct xds *x, struct xds_service *service,
                                 const struct xds_view *view);

/* ---- session.c, sync.c ---- */

struct xds_service_reference {
    struct xds_service *service;
    uint64_t version, shape; /* the service's change counters as last seen by this session */
    bool permitted, permitted_rules;
    uint8_t types; /* one bit per resource type that was built from the service */
    /* True if the client calls this service; false if the client only provides the service. */
    bool calls;
};

struct xds_session_resource {
    struct xds_tree_node named;
    struct xds_service_reference *use; /* the service that the resource was built from, or NULL */
    uint64_t version;                  /* the service's version when the resource was built */
    uint64_t hash;                     /* hash of the client's copy; 0 if it has none */
    int64_t config_version;
    /* `subscribed` is true if the client has requested the resource by name, and `implied` if a
     * wildcard subscription covers it. */
    bool subscribed, implied;
    bool owed; /* true if the resource must be sent even if it is unchanged */
    bool in_flight, rejected;
    /* A temporary mark, used while subscriptions are updated: true if the new list of names
     * includes this resource. */
    bool listed;
};

struct xds_watch {
    struct tree entries;
    size_t n;
    bool requested, answered, wildcard, named, dirty, in_flight;
    char nonce[24];
    struct buf reason; /* message of the last NACK */
};

struct xds_session {
    struct xds *xds;
    const struct xds_session_ops *ops;
    void *context;
    /* `lingering` is true while obsolete clusters are kept for the client, because its routes may
     * still use them. */
    bool delta, known, lingering;
    bool over_limit; /* The client needs more than the limits allow, and gets nothing more. */
    uint64_t nonce, touches, epoch;
    struct arena memory;
    struct xds_client client;
    struct xds_watch watches[XDS_SERVED];
    struct map use_of; /* maps a struct xds_service pointer to its entry in `uses` */
    VEC(struct xds_service_reference *) uses;
    /* The sidecar's last report of who calls its service, as length-prefixed lines. */
    struct buf callers;
};

struct xds_session_resource *xds_find_or_add_resource(struct xds_session *s, enum xds_type type,
                                                      struct span name);
void xds_prune_unused_resources(struct xds_session *s, enum xds_type type);
void xds_free_service_reference(struct xds_session *s, struct xds_service_reference *reference);
#define XDS_EACH(e, path, watch)                                                                   \
    for (tree_path_open(&(watch)->entries, &(path));                                               \
         ((e) = (void *)tree_path_next(&(path))) != NULL;)

const char *xds_parse_client_node(struct span node, struct arena *arena, struct xds_client *out);
/* Encodes "IP:PORT" as an Address message. Returns an empty span if the text is invalid. */
struct span xds_encode_address(struct arena *a, struct span text);

/* ---- building resources; each builder returns an empty span for a name that is not served ---- */

struct xds_builder {
    struct xds_session *session;
    const struct xds_client *client;
    const struct xds_view *view;
    struct arena *arena;
    enum xds_type type;
    /* The first service that was looked up while building the current resource. */
    struct xds_service_reference *use;
    int64_t config_version; /* version of the mesh config from which the resource is built */
    uint64_t hash;          /* the resource's hash, if its builder already knows it */
    size_t targets;         /* route targets that were examined for the current response */
};

/* Adds the targets of the service's routes to m->targets. Returns false if the session is over a
 * limit. */
bool xds_charge_route_targets(struct xds_builder *m, const struct xds_service *service);

/* Looks up a service and records that the session uses it. A service that the client is not allowed
 * to read appears to have no instances and no config. */
struct xds_service *xds_lookup_service_and_track_dependency(struct xds_builder *m,
                                                            struct mesh_name name,
                                                            bool is_upstream);

/* A parsed cluster name: "NS/SERVICE", then an optional "#SUBSET", then "@tls" if a gRPC client
 * must use mutual TLS. */
struct xds_target {
    struct mesh_name name;
    struct span subset;
    bool tls;
};
bool xds_parse_cluster_name(struct span text, struct xds_target *out);
struct span xds_format_cluster_name(struct xds_builder *m, const struct xds_service *service,
                                    const struct mesh_weighted_target *target);

/* Lists the names of the clusters that a wildcard subscription covers. Stops and sets the session's
 * over_limit if there are more than XDS_NAMES_MAX. */
void xds_list_cluster_names(struct xds_builder *m, struct xds_list *out);
void xds_list_listener_names(struct xds_builder *m, struct xds_list *out);
struct span xds_build_cluster(struct xds_builder *m, struct span name);
struct span xds_build_endpoints(struct xds_builder *m, struct span name);
struct span xds_build_listener(struct xds_builder *m, struct span name);
struct span xds_build_routes(struct xds_builder *m, struct span name);

/* Encodes the fields of a WeightedCluster message, with one entry for each destination of the route
 * that currently gets traffic. */
struct span xds_encode_weighted_clusters(struct xds_builder *m, const struct xds_service *service,
                                         const struct mesh_route *route, bool tcp);
struct span xds_encode_string_matcher(struct arena *a, struct span pattern);
struct span xds_encode_dns_cache_config(struct arena *a);
/* Encodes the metadata that marks an endpoint without mutual TLS. */
struct span xds_encode_non_mtls_endpoint_metadata(struct arena *a);

/* Encodes the fields of the TransportSocket with which a client connects to `server` by mutual
 * TLS. */
struct span xds_encode_upstream_mtls_settings(struct xds_builder *m, struct mesh_name server,
                                              enum mesh_protocol protocol);
struct span xds_encode_server_tls(struct xds_builder *m, bool tcp);
struct span xds_encode_rbac(struct xds_builder *m, bool tcp);
/* True if any enforced authorization rule for calls to the xDS client's own service matches on HTTP
 * paths. */
bool xds_rbac_has_http_path_rules(struct xds_builder *m);
