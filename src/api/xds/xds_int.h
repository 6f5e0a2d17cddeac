/* xds_int: services as all sessions share them, sessions, and the makers of resources. */
#pragma once
#include "api/xds/field.h"
#include "api/xds/xds.h"
#include "base/map.h"
#include "base/vec.h"

/* Names of resources that belong to no upstream. Those of upstreams contain a slash. */
#define XDS_INBOUND "in"
#define XDS_APP "app"
#define XDS_PROXY "proxy"
#define XDS_OUTSIDE "outside"
/* A sidecar sets this header when it cannot connect to its program: the caller may safely retry. */
#define XDS_UNREACHED "x-confman-unreached"

enum { XDS_ASSIGNMENTS_MAX = 128 }; /* encodings of one service that are kept for other clients */

/* The first member of what is kept in a tree by name. */
struct xds_named {
    struct tree_node node;
    struct span name;
};
extern const struct tree_type xds_by_name;
void *xds_named_add(struct tree *t, struct span name, size_t size,
                    struct alloc *alloc); /* zeroed */
void xds_named_remove(struct tree *t, struct xds_named *n, size_t size, struct alloc *alloc);

/* ---- service.c ---- */

struct xds_instance {
    struct catalog_address address; /* CATALOG_HOST_NAME: it is being looked up */
    uint16_t port, mesh_port, weight;
    uint16_t subsets; /* a bit for each */
    bool healthy;
    struct span zone;
    uint64_t record; /* a hash: an unchanged record is not parsed again */
    int64_t modified;
};

struct xds_service {
    struct xds_named named;
    struct mesh_name name;
    size_t users;
    bool stale, config_stale;
    uint64_t version; /* counts every change */
    uint64_t shape;   /* counts those that reach beyond endpoints */
    struct arena config_memory, memory;
    struct mesh_traffic traffic;
    struct xds_source source;
    struct xds_instance *instances; /* by zone and weight */
    size_t n;
    uint16_t live; /* the subsets that have a healthy instance */
    bool meshed;   /* at least half of the instances speak mutual TLS */
    bool has_hosts, resolving; /* an instance has a host name; whose address is pending */
    struct xds_assignment *assignments;
};

struct xds {
    struct alloc *alloc;
    struct tree services;
    struct arena scratch;
    uint64_t touches, epoch, facts; /* epoch: counts xds_touch_rights */
};

struct xds_service *xds_service_hold(struct xds *x, struct span name);
void xds_service_drop(struct xds *x, struct xds_service *v);
void xds_service_refresh(struct xds *x, struct xds_service *v, const struct xds_world *world);

/* ---- session.c, sync.c ---- */

struct xds_use {
    struct xds_service *service;
    uint64_t version, shape; /* as last seen */
    bool permitted, permitted_rules;
    uint8_t types; /* a bit for each type of resource that was made of it */
    bool calls;    /* it is an upstream, not only the client's own service */
};

struct xds_entry {
    struct xds_named named;
    struct xds_use *use; /* what it was made of; NULL: no service */
    uint64_t version;    /* of that service, then */
    uint64_t hash;       /* of what the client has; 0: nothing */
    int64_t config_version;
    bool subscribed, implied; /* by name; by the wildcard */
    bool owed;                /* is sent even if unchanged */
    bool in_flight, rejected;
    bool listed; /* scratch of one request */
};

struct xds_watch {
    struct tree entries;
    size_t n;
    bool asked, answered, wildcard, named, dirty, in_flight;
    char nonce[24];
    struct buf reason; /* of the last rejection */
};

struct xds_session {
    struct xds *xds;
    const struct xds_session_ops *ops;
    void *context;
    bool delta, known, lingering; /* lingering: it has clusters that routes may still lead to */
    uint64_t nonce, touches, epoch;
    struct arena memory;
    struct xds_client client;
    struct xds_watch watches[XDS_SERVED];
    struct map use_of; /* by the address of the service */
    VEC(struct xds_use *) uses;
    struct buf callers; /* the last report, as sized texts */
};

struct xds_entry *xds_entry_of(struct xds_session *s, enum xds_type type, struct span name);
void xds_entries_prune(struct xds_session *s, enum xds_type type);
void xds_use_free(struct xds_session *s, struct xds_use *u);
#define XDS_EACH(e, path, watch)                                                                   \
    for (tree_path_open(&(watch)->entries, &(path));                                               \
         ((e) = (void *)tree_path_next(&(path))) != NULL;)

const char *xds_client_read(struct span node, struct arena *arena, struct xds_client *out);
/* "IP:PORT" as an Address; empty: it is none. */
struct span xds_address(struct arena *a, struct span text);

/* ---- making resources; each function returns an empty span for a name that is not served ---- */

struct xds_maker {
    struct xds_session *session;
    const struct xds_client *client;
    const struct xds_world *world;
    struct arena *arena;
    enum xds_type type;
    struct xds_use *use;    /* the first one that was looked up */
    int64_t config_version; /* of what the resource is made of */
    uint64_t hash;          /* of the resource, if its maker knows it already */
};

/* A service that the client may not read appears to have no instances and no config. */
struct xds_service *xds_lookup(struct xds_maker *m, struct mesh_name name, bool calls);

/* "NS/SERVICE", "#SUBSET" if there is one, and for gRPC "@tls" if it is to speak mutual TLS. */
struct xds_target {
    struct mesh_name name;
    struct span subset;
    bool tls;
};
bool xds_target_read(struct span text, struct xds_target *out);
struct span xds_cluster_name(struct xds_maker *m, const struct xds_service *v,
                             const struct mesh_share *share);

void xds_cluster_names(struct xds_maker *m, struct xds_list *out); /* for the wildcard */
void xds_listener_names(struct xds_maker *m, struct xds_list *out);
struct span xds_cluster(struct xds_maker *m, struct span name);
struct span xds_endpoints(struct xds_maker *m, struct span name);
struct span xds_listener(struct xds_maker *m, struct span name);
struct span xds_routes(struct xds_maker *m, struct span name);

/* The shares of a route that get traffic now, as the fields of a WeightedCluster. */
struct span xds_weighted(struct xds_maker *m, const struct xds_service *v,
                         const struct mesh_route *route, bool tcp);
struct span xds_matcher(struct arena *a, struct span pattern); /* a StringMatcher */
struct span xds_dns_cache(struct arena *a);
struct span xds_plain_mark(struct arena *a); /* metadata of an endpoint outside the mesh */

/* security.c: the fields of a TransportSocket, and of an RBAC filter. */
struct span xds_client_tls(struct xds_maker *m, struct mesh_name server,
                           enum mesh_protocol protocol);
struct span xds_server_tls(struct xds_maker *m, bool tcp);
struct span xds_rbac(struct xds_maker *m, bool tcp);
