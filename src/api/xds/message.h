/* message: the requests and responses of xDS, for the server and for the sidecar's relay. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"

#define XDS_SERVICE "envoy.service.discovery.v3.AggregatedDiscoveryService"
#define XDS_SERVER_LISTENER "grpc/server?xds.resource.listening_address="

enum {
    XDS_NAMES_MAX = 8192, /* subscribed resources per type and stream */
    XDS_NAME_MAX = 512,   /* bytes in a resource name */
    XDS_UPSTREAMS_MAX = 1024,
    XDS_CALLERS_MAX = 64, /* maximum number of lines in a sidecar's report of its callers */
};

/* The xDS resource types. The first four are in the order in which updates must be sent, so that no
 * traffic is dropped ("make before break"). XDS_CALLERS is a confman extension with which a sidecar
 * reports who calls its service. Each line of that report is sent as a resource name of the form
 * "RESULT COUNT CALLER METHOD PATH". */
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

void xds_list_append(struct arena *a, struct xds_list *list, struct span item);

struct xds_request {
    enum xds_type type; /* the requested resource type; XDS_TYPES if it is unknown */
    struct span node, nonce;
    struct xds_list names; /* in delta mode, the names to subscribe to */
    /* These are used only in delta xDS. `dropped` has the names to unsubscribe from, and `initial`
     * the name and version of each resource that the client already has. */
    struct xds_list dropped, initial;
    bool rejects;
    struct span reason;
};
/* Returns false if the request is malformed or exceeds XDS_NAMES_MAX or XDS_NAME_MAX. The spans
 * point into the message. */
bool xds_decode_request(struct span message, bool delta, struct arena *arena,
                        struct xds_request *out);
/* Encodes a state-of-the-world request. */
struct span xds_encode_request(const struct xds_request *r, struct arena *a);

struct xds_response {
    enum xds_type type;
    struct span version, nonce;
    struct xds_list resources; /* each item is an encoded google.protobuf.Any */
};
/* Decodes a state-of-the-world DiscoveryResponse. Delta responses are not supported. */
bool xds_decode_response(struct span message, struct arena *arena, struct xds_response *out);
struct span xds_encode_response(const struct xds_response *r, struct arena *a);
struct span xds_resource_name(struct span encoded_resource);
/* True if a response of this type lists all resources, so that omitting a resource deletes it. */
bool xds_type_requires_full_state(enum xds_type type);

/* Encodes the SDS secret "identity" from a certificate chain and its private key, both in PEM. */
struct span xds_encode_sds_identity_cert(struct span cert_chain, struct span key, struct arena *a);
/* Encodes the SDS secret "roots" from the trusted roots and revocation lists, both in PEM. */
struct span xds_encode_sds_root_ca(struct span roots, struct span crl, struct arena *a);
