/* grpc: one table of the methods of all gRPC APIs, generated from the services in proto/. It is
 * used for method lookup, metrics and reflection.
 *
 * Each API module interprets its own messages. The node handles streams and flow control. */
#pragma once
#include <stdbool.h>
#include "base/span.h"

enum grpc_api { GRPC_ETCD, GRPC_CONFMAN, GRPC_FLAGD, GRPC_XDS };

enum grpc_kind {
    GRPC_UNARY,        /* one request, one response */
    GRPC_WATCH,        /* Watch.Watch: streams of requests and of responses */
    GRPC_KEEP_ALIVE,   /* Lease.LeaseKeepAlive: one response per request */
    GRPC_RANGE_STREAM, /* KV.RangeStream: one request, then the range in chunks */
    GRPC_OBSERVE,      /* Election.Observe: one request, then each leader and its values */
    GRPC_HEALTH_WATCH, /* grpc.health.v1.Health/Watch: the status, then its changes */
    GRPC_SNAPSHOT,     /* Maintenance.Snapshot: one request, then a file in chunks */
    GRPC_REFLECTION,   /* grpc.reflection: one response per request */
    GRPC_OWN_UNARY,    /* api/confman: one request, one response */
    GRPC_OWN_WATCH,    /* api/confman: one request, then a stream of changes */
    GRPC_DISCOVERY,    /* api/xds: the client streams subscriptions and receives resources */
    GRPC_FLAGD_UNARY,  /* api/flagd: one request, one response */
    GRPC_FLAGD_STREAM, /* api/flagd: one request, then a stream of changes */
};

struct grpc_method {
    const char *path;    /* such as "/etcdserverpb.KV/Range" */
    const char *service; /* such as "etcdserverpb.KV"; used in metrics */
    const char *name;    /* such as "Range" */
    enum grpc_api api;
    enum grpc_kind kind;
    int number; /* index from 0 to grpc_method_count() - 1, for arrays of counters */
};

static inline bool grpc_method_is_unary(const struct grpc_method *m)
{
    return m->kind == GRPC_UNARY || m->kind == GRPC_OWN_UNARY || m->kind == GRPC_FLAGD_UNARY;
}

/* Returns NULL if no API has this method. */
const struct grpc_method *grpc_method_find(struct span path);
const struct grpc_method *grpc_method_by_index(int number);
int grpc_method_count(void);
