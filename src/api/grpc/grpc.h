/* grpc: the methods of all doors over gRPC, in one table made from the services in proto/: for
 * finding a call's method, for counters, and for reflection.
 *
 * What a method's messages mean is its door's business, streams and flow are the node's. */
#pragma once
#include <stdbool.h>
#include "base/span.h"

enum grpc_door { GRPC_ETCD, GRPC_CONFMAN, GRPC_FLAGD, GRPC_XDS };

enum grpc_kind {
    GRPC_UNARY,        /* one message in, one out */
    GRPC_WATCH,        /* Watch.Watch: watch requests in, watch responses out */
    GRPC_KEEP_ALIVE,   /* Lease.LeaseKeepAlive: one answer a message */
    GRPC_RANGE_STREAM, /* KV.RangeStream: one request, then the range in pieces */
    GRPC_OBSERVE,      /* Election.Observe: one request, then each leader and its values */
    GRPC_HEALTH_WATCH, /* grpc.health.v1.Health/Watch: the status now and at each change */
    GRPC_SNAPSHOT,     /* Maintenance.Snapshot: one message in, a file in parts out */
    GRPC_REFLECTION,   /* grpc.reflection: what there is; one answer a message */
    GRPC_OWN_UNARY,    /* of api/own: one message in, one out */
    GRPC_OWN_WATCH,    /* of api/own: one request, then what changes */
    GRPC_DISCOVERY,    /* of api/xds: subscriptions in, resources out */
    GRPC_FLAGD_UNARY,  /* of api/flagd: one message in, one out */
    GRPC_FLAGD_STREAM, /* of api/flagd: one request, then what changes */
};

struct grpc_method {
    const char *path;    /* "/etcdserverpb.KV/Range" */
    const char *service; /* "etcdserverpb.KV", for metrics */
    const char *name;    /* "Range" */
    enum grpc_door door;
    enum grpc_kind kind;
    int number; /* dense, from 0 to grpc_method_count() - 1: for tables of counters */
};

static inline bool grpc_method_unary(const struct grpc_method *m)
{
    return m->kind == GRPC_UNARY || m->kind == GRPC_OWN_UNARY || m->kind == GRPC_FLAGD_UNARY;
}

/* NULL: no door has such a method. */
const struct grpc_method *grpc_method_find(struct span path);
const struct grpc_method *grpc_method_at(int number);
int grpc_method_count(void);
