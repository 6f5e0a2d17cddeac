/* message: the requests and responses of xDS, for the server and for the sidecar's relay. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"

#define XDS_SERVICE "envoy.service.discovery.v3.AggregatedDiscoveryService"
#define XDS_SERVER_LISTENER "grpc/server?xds.resource.listening_address="

enum {
    XDS_NAMES_MAX = 8192, /* resources of one type that a stream subscribes to */
    XDS_NAME_MAX = 512,   /* bytes of each */
    XDS_UPSTREAMS_MAX = 1024,
    XDS_CALLERS_MAX = 64, /* lines of one report */
};

/* The first four are in the order of make before break. XDS_CALLERS is ours: a sidecar's report of
 * who has called, as names of the form "RESULT COUNT CALLER METHOD PATH". */
enum xds_type {
    XDS_CLUSTER,
    XDS_ENDPOINTS,
    XDS_LISTENER,
    XDS_ROUTES,
    XDS_SECRET,
    XDS_CALLERS,
    XDS_TYPES
};
enum { XDS_SERVED = XDS_SECRET };

struct xds_list {
    struct span *items;
    size_t n;
};

void xds_append(struct arena *a, struct xds_list *list, struct span item);

struct xds_request {
    enum xds_type type; /* XDS_TYPES: another one */
    struct span node, nonce;
    struct xds_list names;            /* delta: those to subscribe to */
    struct xds_list dropped, initial; /* delta; initial: entries of name and version */
    bool rejects;
    struct span reason;
};
/* False: malformed, or beyond XDS_NAMES_MAX or XDS_NAME_MAX. Spans point into the message. */
bool xds_request_read(struct span message, bool delta, struct arena *arena,
                      struct xds_request *out);
struct span xds_request_write(const struct xds_request *r, struct arena *a); /* not delta */

struct xds_response {
    enum xds_type type;
    struct span version, nonce;
    struct xds_list resources; /* each a google.protobuf.Any */
};
/* State of the world. */
bool xds_response_read(struct span message, struct arena *arena, struct xds_response *out);
struct span xds_response_write(const struct xds_response *r, struct arena *a);
struct span xds_resource_name(struct span any);
/* Whether a response of this type lists all resources, so that absence deletes. */
bool xds_lists_all(enum xds_type type);

/* The secrets "identity" and "roots", from PEM texts. */
struct span xds_identity_secret(struct span chain, struct span key, struct arena *a);
struct span xds_roots_secret(struct span roots, struct span crl, struct arena *a);
