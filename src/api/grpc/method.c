/* The table of gRPC methods. etcd's methods are unary unless they are listed in `streams`. */
#include "api/grpc/grpc.h"

static struct grpc_method table[] = {
#define PB_METHOD(path, service, name, request, response, ins, outs)                               \
    { path, service, name, GRPC_ETCD, GRPC_UNARY, 0 },
#include "wire/protobuf/etcd_methods.def"
#undef PB_METHOD
#define PB_METHOD(path, service, name, request, response, ins, outs)                               \
    { path, service, name, GRPC_CONFMAN, outs ? GRPC_OWN_WATCH : GRPC_OWN_UNARY, 0 },
#include "wire/protobuf/confman_methods.def"
#undef PB_METHOD
#define ADS "envoy.service.discovery.v3.AggregatedDiscoveryService"
#define ADS_METHOD(name)                                                                           \
    {                                                                                              \
        "/" ADS "/" name, ADS, name, GRPC_XDS, GRPC_DISCOVERY, 0                                   \
    }
    ADS_METHOD("StreamAggregatedResources"),
    ADS_METHOD("DeltaAggregatedResources"),
#define PB_METHOD(path, service, name, request, response, ins, outs)                               \
    { path, service, name, GRPC_FLAGD, outs ? GRPC_FLAGD_STREAM : GRPC_FLAGD_UNARY, 0 },
#include "wire/protobuf/flagd_methods.def"
#undef PB_METHOD
};
enum { COUNT = sizeof(table) / sizeof(table[0]) };
static struct span paths[COUNT];

static const struct {
    const char *path;
    enum grpc_kind kind;
} streams[] = {
    { "/etcdserverpb.KV/RangeStream", GRPC_RANGE_STREAM },
    { "/etcdserverpb.Watch/Watch", GRPC_WATCH },
    { "/etcdserverpb.Lease/LeaseKeepAlive", GRPC_KEEP_ALIVE },
    { "/etcdserverpb.Maintenance/Snapshot", GRPC_SNAPSHOT },
    { "/v3electionpb.Election/Observe", GRPC_OBSERVE },
    { "/grpc.health.v1.Health/Watch", GRPC_HEALTH_WATCH },
    { "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", GRPC_REFLECTION },
    { "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", GRPC_REFLECTION },
};

/* Runs once before main. The table is read-only afterwards. */
__attribute__((constructor)) static void init_table(void)
{
    for (int i = 0; i < COUNT; i++) {
        table[i].number = i;
        paths[i] = span_text(table[i].path);
        for (size_t k = 0; k < sizeof(streams) / sizeof(streams[0]); k++)
            if (strcmp(table[i].path, streams[k].path) == 0)
                table[i].kind = streams[k].kind;
    }
}

/* Stubs that are generated from proto/confman.proto leave the version out of the package. */
static bool is_unversioned(struct span path, struct span method)
{
    const struct span plain = SPAN("/confman."), versioned = SPAN("/confman.v1.");
    return span_starts(path, plain) && span_starts(method, versioned) &&
           span_equal(span_from(path, plain.len), span_from(method, versioned.len));
}

const struct grpc_method *grpc_method_find(struct span path)
{
    for (int i = 0; i < COUNT; i++)
        if (span_equal(path, paths[i]))
            return &table[i];
    for (int i = 0; i < COUNT; i++)
        if (is_unversioned(path, paths[i]))
            return &table[i];
    return NULL;
}

const struct grpc_method *grpc_method_by_index(int number)
{
    return &table[number];
}

int grpc_method_count(void)
{
    return COUNT;
}
