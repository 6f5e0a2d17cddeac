"""The writes that subjects.txt does not have, and why. Both checks run on a single server."""
from generated.coverage import named

EXCUSES = {
    "It needs a second region.": named(
        rest="""acceptRegionClock, addRegion, discardConflict, drainRegion, drillRegion, failOver,
             importSeal, markRegion, moveHome, recoverRegion, rejoinRegion, removeRegion,
             repairRegion, restampRegion, restoreConflict, setFailoverMode, sharePrefix,
             unsharePrefix, withdrawRegionChange""",
        cli="""region accept-clock, region add, region compare, region discard, region discard-all,
            region drain, region drill, region failover, region failover-mode, region home,
            region mark, region recover, region rejoin, region remove, region repair,
            region restamp, region restore, region restore-all, region share, region unshare,
            region withdraw, seal import, value add, value decrease, value give, value increase,
            value reclaim, value remove, value write"""),
    "It needs further members, or members with certificates of the cluster's CA.": named(
        rest="cancelMemberChange, finishClusterCaRotation, joinCluster",
        gateway="""/cluster/member/add, /cluster/member/promote, /cluster/member/remove,
                /cluster/member/update, /maintenance/transfer-leadership""",
        grpc="""/etcdserverpb.Cluster/MemberAdd, /etcdserverpb.Cluster/MemberPromote,
             /etcdserverpb.Cluster/MemberRemove, /etcdserverpb.Cluster/MemberUpdate,
             /etcdserverpb.Maintenance/MoveLeader""",
        cli="""ca finish, cluster restart, member add, member cancel, member lead, member promote,
            member remove, member update"""),
    "It needs a database server.": named(
        rest="actOnDatabase, actOnRotation, deleteDatabase, putDatabase, putRotation, stopRotation",
        vault="""DB_CONFIG:DELETE, DB_CONFIG:POST, DB_RESET:POST, DB_ROLE:DELETE, DB_ROLE:POST,
              DB_ROTATE_ROLE:POST, DB_ROTATE_ROOT:POST, DB_STATIC_ROLE:DELETE, DB_STATIC_ROLE:POST,
              LEASE_PREFIX:POST, LEASE_RENEW:POST, LEASE_REVOKE:POST, OLD_PREFIX:POST,
              OLD_RENEW:POST, OLD_REVOKE:POST""",
        cli="""database delete, database lease renew, database lease revoke, database resume,
            database rotate, database set, rotation confirm, rotation run, rotation set,
            rotation stop"""),
    "It needs another product: an identity provider, a bucket, a transit seal, or a source or "
    "target of data.": named(
        rest="backChannelLogout, rewrapSeal, uploadSnapshot",
        vault="JWT_LOGIN:POST, KUBERNETES_LOGIN:POST, OIDC_CALLBACK:GET, OIDC_URL:POST",
        cli="""import apollo, import consul, import etcd, import nacos, import postgres,
            import redis, mirror, seal rewrap, secret import, service certificate, service sidecar,
            sink run, snapshot upload, sync consul, sync kubernetes, sync remove"""),
    "It works on the files and processes of the machine on which it runs.": named(
        cli="""cluster up, context add, context delete, context set, context unset, context use,
            init, join, member confirm-move, reset-root, snapshot restore"""),
    "It runs until it is stopped.": named(cli="elect"),
    "The server always refuses it, as not supported.": named(
        vault="AUDIT:DELETE, AUDIT:POST, REKEY:DELETE, REKEY:POST"),
    "It needs a server that has no seal yet.": named(vault="INIT:POST"),
    "Only the command `seal confirm-copy`, which is covered, computes its argument.": named(
        rest="confirmSealCopy"),
}
