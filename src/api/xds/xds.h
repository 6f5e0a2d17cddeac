/* xds: Envoy's discovery protocol (ADS, state of the world and delta), for Envoy and gRPC.
 *
 * Listeners, routes, clusters and endpoints are built from the catalog and the configs of
 * core/mesh. A service is read once per change, and its endpoints are encoded once for all clients
 * in a zone. A session remembers a hash of each resource that its client has, and has at most one
 * unacknowledged response per type. A slow client therefore gets fewer, newer responses and needs
 * no queue.
 *
 * Field numbers are those of Envoy's v3 API. This module does no I/O.
 *
 * Streams for a single type, xDS over REST and load reporting are not supported. */
#pragma once
#include "api/xds/message.h"
#include "core/catalog/regions.h"
#include "core/mesh/mesh.h"

enum {
    XDS_SERVICES_MAX = XDS_NAMES_MAX, /* services per stream, over all resource types */
    /* Once an endpoints response reaches this size, the remaining services go into the next
     * response. */
    XDS_RESPONSE_BYTES = 1 << 20,
    /* How many past versions of an invalid config are searched for a valid version. */
    XDS_HISTORY_MAX = 16,
    XDS_REASON_MAX = 600, /* bytes kept of a client's NACK message */
};

/* ---- effective configs ---- */

struct xds_source {
    struct span key; /* the config's key; empty if the defaults apply */
    int64_t version;
    /* The config's value, pointing into the store; empty if no version is valid. */
    struct span text;
};
/* Loads the service's effective traffic config. The stored config can be invalid if it was written
 * without validation. Its last valid version is then used, or the defaults if there is none. */
void xds_load_traffic_config(const struct kv *kv, struct mesh_name service, struct arena *arena,
                             struct mesh_traffic *out, struct xds_source *source);
/* Loads the service's effective caller rules. If the stored config is invalid, its last valid
 * version is used; without one, all callers are denied. So they are if no config has an `allow`
 * list for the service, and `denies_unlisted` is set. */
void xds_load_authorization_rules(const struct kv *kv, struct mesh_name service,
                                  bool denies_unlisted, struct arena *arena,
                                  struct mesh_caller_rules *out,
                                  struct xds_source sources[MESH_LISTS]);

/* ---- the server ---- */

struct xds;
struct xds_session;

enum xds_host { XDS_HOST_FOUND, XDS_HOST_PENDING, XDS_HOST_UNKNOWN };

struct xds_view {
    const struct kv *kv;
    const struct catalog *catalog;
    struct span domain;   /* the CA's trust domain; empty if there is no CA */
    bool denies_unlisted; /* a service without an `allow` list denies all callers */
    const struct catalog_regions *regions; /* NULL if regions are not in use */
    /* Optional; resolves a host name. Call xds_invalidate_resolved_host_names when a result
     * changes. */
    enum xds_host (*resolve)(void *context, struct span name, struct catalog_address *out);
    void *context;
};

struct xds *xds_open(struct alloc *alloc);
void xds_close(struct xds *x); /* close all sessions first */
/* Marks a service's instances as changed, and also its mesh configs if `config_changed` is set.
 * Returns false if no client uses the service. */
bool xds_mark_service_changed(struct xds *x, struct mesh_name name, bool config_changed);
void xds_invalidate_services_and_permissions(struct xds *x);
void xds_invalidate_resolved_host_names(struct xds *x);
/* Makes all sessions re-evaluate their clients' permissions. */
void xds_make_sessions_recheck_permissions(struct xds *x);

struct xds_session_ops {
    void (*send)(void *context, struct span message);
    /* True if the client is allowed to read the service's instances or, if rules is set, the rules
     * on who may call the service. */
    bool (*may)(void *context, struct mesh_name name, bool rules);
};

/* Opens the session for one xDS stream. `seed` makes its response nonces differ from those of the
 * client's earlier streams. */
struct xds_session *xds_session_open(struct xds *x, bool delta, uint64_t seed,
                                     const struct xds_session_ops *ops, void *context);
void xds_session_close(struct xds_session *s);
/* Handles a request. Returns the reason why the stream must be closed, or NULL. Sets *rejected to
 * the type that the request NACKs, or to XDS_TYPES. */
const char *xds_session_on_request(struct xds_session *s, struct span message,
                                   enum xds_type *rejected);
/* Sends the updates that the client lacks and can receive now. Cheap when nothing has changed.
 * Returns false if the stream needs too many services or clusters, and must be closed. */
bool xds_session_send_updates(struct xds_session *s, const struct xds_view *view);

/* ---- information about a client ---- */

struct xds_upstream {
    struct mesh_name name;
    struct span address; /* Envoy's listen address for this upstream, such as "127.0.0.1:9001" */
};
struct xds_client {
    struct span id, zone, agent;
    /* The client's own service, from node.cluster; "default/unnamed" if that is not a valid
     * name. */
    struct mesh_name name;
    bool grpc; /* true if the client is gRPC, which supports only a subset of Envoy's features */
    /* The remaining fields come from node.metadata.confman in the client's first request. */
    bool identity; /* the client has a mesh certificate */
    /* The "IP:PORT" addresses of the application, the inbound listener and the HTTP proxy
     * listener. */
    struct span app, inbound, proxy;
    struct span access_log, callers_log;
    bool tracing;
    struct xds_upstream *upstreams;
    size_t n_upstreams;
};
const struct xds_client *xds_session_client(const struct xds_session *s);
struct span xds_session_nack_reason(const struct xds_session *s, enum xds_type type);

enum xds_fact_kind { XDS_USES, XDS_DENIED, XDS_CALLED, XDS_REJECTED };
struct xds_fact {
    enum xds_fact_kind kind;
    struct mesh_name service;
    /* For XDS_REJECTED: the config that the rejected resource was built from. */
    struct xds_source source;
    /* For XDS_REJECTED: the client's error message. For XDS_CALLED: one line of the sidecar's
     * report of who calls its service. */
    struct span text;
};
typedef void xds_visit(void *context, const struct xds_client *client, const struct xds_fact *fact);
/* Visits the services that the session uses, and the updates that it has rejected. */
void xds_session_visit_usage(const struct xds_session *s, xds_visit *visit, void *context);
/* Returns a counter that changes whenever any session's reported status (the services that it uses,
 * its callers, its rejected configs) may have changed. */
uint64_t xds_get_client_status_change_counter(const struct xds *x);
