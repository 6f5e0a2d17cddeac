/* xds: Envoy's discovery protocol (ADS, state of the world and delta), for Envoy and gRPC.
 *
 * Listeners, routes, clusters and endpoints are made from the catalog and the configs of core/mesh.
 * A service is read once per change and its endpoints are encoded once for all clients of a zone.
 * A session remembers a hash of each resource that its client has, and has at most one unanswered
 * response of each type: a slow client gets fewer, newer responses and costs no queue.
 *
 * Field numbers are those of Envoy's v3 API. Pure. */
#pragma once
#include "api/xds/message.h"
#include "core/catalog/regions.h"
#include "core/mesh/mesh.h"

enum {
    XDS_SERVICES_MAX = 4096,      /* that one stream uses */
    XDS_RESPONSE_BYTES = 1 << 20, /* of endpoints; beyond it, further services wait for the next */
    XDS_HISTORY_MAX = 16,         /* versions searched for the last valid one of a config */
    XDS_REASON_MAX = 600,         /* bytes kept of a client's reason to reject a response */
};

/* ---- the configs in force ---- */

struct xds_source {
    struct span key; /* of the config; empty: the defaults */
    int64_t version;
    struct span text; /* valid as long as the store's version; empty: none is valid */
};
/* A config that was written past the checks and is invalid counts as its last valid version.
 * Without one, traffic has the defaults and nobody may call. */
void xds_traffic(const struct kv *kv, struct mesh_name of, struct arena *arena,
                 struct mesh_traffic *out, struct xds_source *source);
void xds_callers(const struct kv *kv, struct mesh_name of, struct arena *arena,
                 struct mesh_callers *out, struct xds_source sources[MESH_LISTS]);

/* ---- the server ---- */

struct xds;
struct xds_session;

enum xds_host { XDS_HOST_FOUND, XDS_HOST_PENDING, XDS_HOST_UNKNOWN };

struct xds_world {
    const struct kv *kv;
    const struct catalog *catalog;
    struct span domain; /* of the authority; empty: there is none */
    const struct catalog_regions *regions; /* NULL: there are none */
    /* Optional: the address of a host name. When an answer changes, xds_touch_hosts is due. */
    enum xds_host (*resolve)(void *context, struct span name, struct catalog_address *out);
    void *context;
};

struct xds *xds_open(struct alloc *alloc);
void xds_close(struct xds *x); /* after its sessions */
/* Instances or configs of a service changed. False: no client uses it. */
bool xds_touch(struct xds *x, struct mesh_name name, bool config);
void xds_touch_all(struct xds *x);
void xds_touch_hosts(struct xds *x);  /* services with host names ask for their addresses again */
void xds_touch_rights(struct xds *x); /* sessions ask again what their clients may read */

struct xds_session_ops {
    void (*send)(void *context, struct span message);
    /* Whether the client may read the service's instances, or its rules for callers. */
    bool (*may)(void *context, struct mesh_name name, bool rules);
};

/* seed: makes nonces differ from those of the client's earlier streams. */
struct xds_session *xds_session_open(struct xds *x, bool delta, uint64_t seed,
                                     const struct xds_session_ops *ops, void *context);
void xds_session_close(struct xds_session *s);
/* Takes a request. Returns why the stream must end, or NULL. *rejected: the type of a response
 * that the request rejects, else XDS_TYPES. */
const char *xds_session_take(struct xds_session *s, struct span message, enum xds_type *rejected);
/* Sends what the client lacks and may get now. Cheap when nothing has changed. */
void xds_session_sync(struct xds_session *s, const struct xds_world *world);

/* ---- what is known of a client ---- */

struct xds_upstream {
    struct mesh_name name;
    struct span address; /* where Envoy listens for it: "127.0.0.1:9001" */
};
struct xds_client {
    struct span id, zone, agent;
    struct mesh_name name; /* node.cluster; "default/unnamed" if that is no name */
    bool grpc;             /* gRPC takes a subset of what Envoy takes */
    /* node.metadata.confman: */
    bool identity;                   /* it has a certificate of the mesh */
    struct span app, inbound, proxy; /* addresses */
    struct span access_log, callers_log;
    bool tracing;
    struct xds_upstream *upstreams;
    size_t n_upstreams;
};
const struct xds_client *xds_session_client(const struct xds_session *s);
struct span xds_session_reason(const struct xds_session *s, enum xds_type type);

enum xds_fact_kind { XDS_USES, XDS_DENIED, XDS_CALLED, XDS_REJECTED };
struct xds_fact {
    enum xds_fact_kind kind;
    struct mesh_name service;
    struct xds_source source; /* REJECTED: the config that the resource was made of */
    struct span text;         /* REJECTED: the reason; CALLED: a line of XDS_CALLERS */
};
typedef void xds_visit(void *context, const struct xds_client *client, const struct xds_fact *fact);
void xds_session_facts(const struct xds_session *s, xds_visit *visit, void *context);
uint64_t xds_facts_version(const struct xds *x); /* changes when any session's facts may have */
