/* What the methods of etcd ask for; api/grpc has the table of them. */
#include "api/etcd/etcd_int.h"
#include "base/check.h"

struct built {
    const char *path;
    enum request_type type;
};

/* Every method of etcd has a line. */
static const struct built built[] = {
    { "/etcdserverpb.KV/Range", REQUEST_RANGE },
    { "/etcdserverpb.KV/RangeStream", REQUEST_RANGE },
    { "/etcdserverpb.KV/Put", REQUEST_PUT },
    { "/etcdserverpb.KV/DeleteRange", REQUEST_DELETE },
    { "/etcdserverpb.KV/Txn", REQUEST_TXN },
    { "/etcdserverpb.KV/Compact", REQUEST_COMPACT },
    { "/etcdserverpb.Watch/Watch", REQUEST_WATCH_ADD },
    { "/etcdserverpb.Lease/LeaseGrant", REQUEST_LEASE_GRANT },
    { "/etcdserverpb.Lease/LeaseRevoke", REQUEST_LEASE_REVOKE },
    { "/etcdserverpb.Lease/LeaseKeepAlive", REQUEST_LEASE_RENEW },
    { "/etcdserverpb.Lease/LeaseTimeToLive", REQUEST_LEASE_LOOK },
    { "/etcdserverpb.Lease/LeaseLeases", REQUEST_LEASE_LIST },
    { "/etcdserverpb.Cluster/MemberList", REQUEST_MEMBERS },
    { "/etcdserverpb.Cluster/MemberAdd", REQUEST_MEMBER_ADD },
    { "/etcdserverpb.Cluster/MemberRemove", REQUEST_MEMBER_REMOVE },
    { "/etcdserverpb.Cluster/MemberUpdate", REQUEST_MEMBER_UPDATE },
    { "/etcdserverpb.Cluster/MemberPromote", REQUEST_MEMBER_PROMOTE },
    { "/etcdserverpb.Maintenance/MoveLeader", REQUEST_MOVE_LEADER },
    { "/etcdserverpb.Maintenance/Status", REQUEST_STATUS },
    { "/etcdserverpb.Maintenance/HashKV", REQUEST_HASH },
    { "/etcdserverpb.Auth/AuthEnable", REQUEST_AUTH_ENABLE },
    { "/etcdserverpb.Auth/AuthDisable", REQUEST_AUTH_DISABLE },
    { "/etcdserverpb.Auth/AuthStatus", REQUEST_AUTH_STATUS },
    { "/etcdserverpb.Auth/Authenticate", REQUEST_AUTHENTICATE },
    { "/etcdserverpb.Auth/UserAdd", REQUEST_USER_ADD },
    { "/etcdserverpb.Auth/UserGet", REQUEST_USER_GET },
    { "/etcdserverpb.Auth/UserList", REQUEST_USER_LIST },
    { "/etcdserverpb.Auth/UserDelete", REQUEST_USER_DELETE },
    { "/etcdserverpb.Auth/UserChangePassword", REQUEST_USER_PASSWORD },
    { "/etcdserverpb.Auth/UserGrantRole", REQUEST_USER_GRANT },
    { "/etcdserverpb.Auth/UserRevokeRole", REQUEST_USER_REVOKE },
    { "/etcdserverpb.Auth/RoleAdd", REQUEST_ROLE_ADD },
    { "/etcdserverpb.Auth/RoleGet", REQUEST_ROLE_GET },
    { "/etcdserverpb.Auth/RoleList", REQUEST_ROLE_LIST },
    { "/etcdserverpb.Auth/RoleDelete", REQUEST_ROLE_DELETE },
    { "/etcdserverpb.Auth/RoleGrantPermission", REQUEST_ROLE_GRANT },
    { "/etcdserverpb.Auth/RoleRevokePermission", REQUEST_ROLE_REVOKE },
    { "/etcdserverpb.Maintenance/Snapshot", REQUEST_SNAPSHOT },
    { "/etcdserverpb.Maintenance/Hash", REQUEST_HASH_ALL },
    { "/etcdserverpb.Maintenance/Alarm", REQUEST_ALARM },
    { "/etcdserverpb.Maintenance/Defragment", REQUEST_DEFRAGMENT },
    { "/etcdserverpb.Maintenance/Downgrade", REQUEST_DOWNGRADE },
    { "/v3lockpb.Lock/Lock", REQUEST_LOCK },
    { "/v3lockpb.Lock/Unlock", REQUEST_UNLOCK },
    { "/v3electionpb.Election/Campaign", REQUEST_CAMPAIGN },
    { "/v3electionpb.Election/Proclaim", REQUEST_PROCLAIM },
    { "/v3electionpb.Election/Leader", REQUEST_LEADER },
    { "/v3electionpb.Election/Observe", REQUEST_OBSERVE },
    { "/v3electionpb.Election/Resign", REQUEST_RESIGN },
    { "/grpc.health.v1.Health/Check", REQUEST_HEALTH },
    { "/grpc.health.v1.Health/Watch", REQUEST_HEALTH },
    { "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", REQUEST_NONE },
    { "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", REQUEST_NONE },
};

enum { METHODS_MAX = 128 };
static enum request_type types[METHODS_MAX]; /* by their number */

/* Filled in once, before main: afterwards it is only read. */
__attribute__((constructor)) static void fill(void)
{
    CHECK(grpc_method_count() <= METHODS_MAX);
    for (int i = 0; i < grpc_method_count(); i++)
        for (size_t k = 0; k < sizeof(built) / sizeof(built[0]); k++)
            if (strcmp(grpc_method_by_index(i)->path, built[k].path) == 0)
                types[i] = built[k].type;
}

enum request_type etcd_type(const struct grpc_method *m)
{
    return types[m->number];
}

bool etcd_method_always_writes(const struct grpc_method *m)
{
    enum request_type type = etcd_type(m);
    if (type == REQUEST_NONE || type == REQUEST_AUTHENTICATE || type == REQUEST_ALARM)
        return false;
    return (type >= REQUEST_LOCK && type <= REQUEST_RESIGN) ||
           (type >= REQUEST_MEMBER_ADD && type <= REQUEST_MOVE_LEADER) ||
           request_writes(&(struct request){ .type = type });
}

int etcd_status(enum err e, const char **text)
{
    *text = err_text(e);
    return err_grpc(e);
}
