"""The operations and fields to which the rules of omitted_test.py are not applied, and why."""
from generated import coverage
from generated.aimed_verbs import NOT_RUN

named = coverage.named


def of_protocols(*starts: str) -> list[str]:
    return [name for name in coverage.writes() if name.startswith(starts)]


OTHER_PRODUCTS = of_protocols("vault ", "consul ", "eureka ", "gateway ", "grpc /etcd", "grpc /v3")
CONTRACT = "another product's API, whose contract `make conformance` compares with the real server"
LOGINS = named(rest="logIn, logOut, backChannelLogout")
CLUSTER = named(rest="""cancelMemberChange, finalizeUpgrade, uploadSnapshot, createClusterCa,
    rotateClusterCa, finishClusterCaRotation, createJoinToken, revokeJoinToken, joinCluster,
    initSeal, unseal, seal, rotateSeal, migrateSeal, rewrapSeal, exportSeal, importSeal,
    confirmSealCopy, initMesh, admitService, issueCertificate, removeService, revokeCertificate,
    rotateMeshRoot, renewMeshIssuer""")
REGIONS = named(rest="""addRegion, removeRegion, drainRegion, drillRegion, sharePrefix,
    unsharePrefix, moveHome, failOver, recoverRegion, setFailoverMode, markRegion, repairRegion,
    rejoinRegion, withdrawRegionChange, acceptRegionClock, restampRegion, restoreConflict,
    discardConflict""")

# Stale versions and repeated requests. The command line sends these routes' conditions and keys.
UNCONDITIONAL = {
    CONTRACT: [*OTHER_PRODUCTS, "rest importVaultSecrets"],
    "it changes no stored object, or only reports on the caller": LOGINS + named(
        rest="sendHeartbeat, reportServedCertificate, getAcmeBinding, testTarget"),
    "it takes no version and no key, and only passes on to a REST route that is checked": named(
        mcp="propose_change, publish_draft", grpc="/confman.v1.Secrets/Delete"),
    "a step in the life of the cluster, its seal or its mesh, which one server cannot repeat "
    "between other checks": CLUSTER,
    "it needs several regions": REGIONS}

# Omitted fields, for the operations that have optional ones.
NO_UPDATE = {
    CONTRACT: [*OTHER_PRODUCTS, "rest importVaultSecrets",
               *named(cli="put, del, compact, lease keep-alive")],
    "it only creates, and refuses a name that exists or gives a new one": named(
        rest="createDraft, startRollout, addTarget, getCertificate, createJoinToken",
        mcp="propose_change",
        cli="""project create, project key add, project notify add, cluster notify add, pki create,
            certificate issue, rollout start, service-account key add, user add,
            join-token create"""),
    "it states a whole value, which replaces the one before: a process must not get the checks of "
    "its predecessor, nor a CA the key of another": named(
        rest="registerInstance, changeKeys, putDirectory", grpc="/confman.v1.Secrets/Set",
        cli="service register, pki import, passwd, user passwd"),
    "its fields select what it adds, removes or restores, or describe one action": named(
        rest="""changeRole, commentOnDraft, approveDraft, rejectDraft, scheduleDraft, pauseRollout,
            resumeRollout, approveRollout, advanceRollout, abortRollout, sendHeartbeat,
            setMaintenance, reportServedCertificate, getAcmeBinding, logIn""",
        grpc="/confman.v1.Configs/Delete, /confman.v1.Secrets/Delete", mcp="publish_draft",
        cli="""project member add, project member remove, project share, project unshare,
            role grant, role revoke, role grant-permission, role revoke-permission,
            user grant-role, user revoke-role, flag delete, secret delete, secret undelete,
            secret destroy, draft approve, draft cancel, draft comment, draft delete, draft publish,
            draft reject, draft schedule, database lease renew, database lease revoke, lock, elect,
            login"""),
    "it sends its file or its selection to a route that is checked": named(
        cli="""apply, draft edit, import, flag import, flag fix, rollback, flag rollback,
            project rollback, import apollo, import consul, import etcd, import nacos,
            import postgres, import redis, import spring, secret import, mirror, sink run,
            sync consul, sync kubernetes, sync remove, service certificate, service sidecar"""),
    "a step in the life of the cluster, its seal or its mesh, or a local file": named(
        rest="""createClusterCa, rotateClusterCa, joinCluster, initSeal, unseal, migrateSeal,
            initMesh, admitService, issueCertificate, removeService, revokeCertificate,
            rotateMeshRoot, renewMeshIssuer""",
        cli="""init, join, reset-root, cluster up, cluster restart, member add, member update,
            ca rotate, seal init, seal migrate, seal unseal, snapshot restore, mesh init,
            mesh admit, mesh remove, mesh renew, mesh revoke, mesh rotate, context add"""),
    "it needs several regions": named(
        rest="sharePrefix, failOver, recoverRegion, rejoinRegion, repairRegion",
        cli="""region add, region share, region compare, region failover, region recover,
            region rejoin, region repair, region restore""")}

# These say how a write is made, or which object it is about. No object stores them.
OF_THE_REQUEST = set("""environment namespace project name key kind op id path change_log change-log
    version if_version dry-run force confirm now draft rollout wait watch emergency fence add-to
    parts file reason""".split())
# The other optional fields without a sample.
FIELDS = {
    "it is part of a value that the write replaces whole": {
        "rest putFlag": "variants defaultVariant targeting description percentage target_users "
                        "prerequisites schedule",
        "rest applyChanges": "value data field host ns tags metadata zone ttl_s checks client "
                             "instance on",
        "rest putDraft": "value type data field", "rest putCa": "certificate"},
    "it selects what is written": {
        "rest promote": "configs flags segments prune",
        "cli promote": "from to flag segment all prune",
        "rest rollBack": "revision time undo keys prefix everything secrets backup",
        "rest applyDirectory": "objects owns exported"},
    "it is an instruction or a condition of one request": {
        "rest changeSecret": "updated_at_ms", "rest putCa": "replace",
        "rest setPassword": "add_roles remove_roles create old_password",
        "rest createServiceAccountKey": "add_roles remove_roles create grace_s",
        "rest addProjectKey": "grace_s", "rest acquireLock": "ttl_ms wait_ms once_per_ms",
        "cli project key rotate": "grace", "cli service-account key rotate": "grace",
        "cli flag disable": "own", "cli flag enable": "own"},
    "it is given once, and the object then has no update that could leave it out": {
        "rest putDraft": "directory written_by", "rest addProjectKey": "role issuer subject",
        "rest addProjectEnvironment": "personal", "cli environment add": "parent personal",
        "cli project set": "issuer subject"},
    "it has only one value, or none for this kind of object": {
        "rest putProject": "strict", "cli quota set user": "max-keys max-bytes"}}

# The places in which an environment need not exist.
NEW_ENVIRONMENTS = {
    "it creates the environments that it or its files name": {
        ("rest putProject", "environments"), ("cli project create", "--environments"),
        ("cli project set", "--environments"), ("cli import spring", "--environment")},
    "it also finds namespaces, and the history of removed environments": {
        ("rest listTimeline", "?environment"), ("cli timeline", "--environment")},
    "only a key may ask, about its own environment": {
        ("rest getAcmeBinding", "?environment"), ("cli certificate acme", "--environment")}}
NO_TYPO = {
    **NOT_RUN,
    "it runs until it is stopped, on a route that is checked": named(cli="service watch, elect")}
