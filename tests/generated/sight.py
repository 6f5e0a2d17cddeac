"""The reads from which root must get another project's marker.

They prove that the requests of interference_test.py find their objects. A new read of confman's
own must show the marker, or be listed here.
"""
from generated.coverage import named

# These have nothing of a project, or nothing with a name or a text: counts, verdicts and signals.
WITHOUT_PROJECTS = {*named(
    rest="""getStatus, getOpenApi, getCluster, getSettings, getSettingsHistory, getFigures,
        getLiveness, getReadiness, getLeadership, getVersion, getClusterTrust, getClusterCa,
        listJoinTokens, getSeal, listSinks, listIssuers, listDatabaseLeases, listKeys, getKey,
        getLoginMethods, startOidcLogin, finishOidcLogin, startOidcLogout, getCaller,
        listEnvironments, getEnvironment, trySchema, reportFlagUsage, checkDirectory, sendToStream,
        renewLock, ofrepWatchFlags""",
    cli="""settings, settings list, settings get, settings history, settings check, status, version,
        completion, validate, whoami, auth status, hash, alarm list, member list, member history,
        join-token list, ca status, ca export, seal status, seal export, snapshot save, sink list,
        issuer list, cluster notify list, environment get, approle list, approle get,
        approle role-id, lease list, lease timetolive, database lease list, database lease get,
        elect, schema check, guard get, role get, secret versions""",
    mcp="list_environments, who_changed"),
    # The sample's files are those of our project, and only a key can ask for an ACME binding.
    *named(cli="plan, certificate acme"),
    # The server of the check has no mesh and is no region.
    *named(rest="""getMesh, explainCall, getMeshTrust, getRegions, getRegionHealth, getRegion,
               explainRegionChoice, getRegionExposure, listConflicts, getConflict""",
           cli="""mesh status, mesh explain, region status, region what-if-lost, region conflicts,
               region explain, value get""")}
# Other products' APIs are mostly about objects that are in no project. These are the exceptions.
OTHERS_WITH_PROJECTS = {*named(
    gateway="/kv/range, /watch, /maintenance/snapshot, /auth/user/list, /auth/role/list",
    grpc="""/etcdserverpb.KV/Range, /etcdserverpb.KV/RangeStream, /etcdserverpb.Watch/Watch,
        /etcdserverpb.Maintenance/Snapshot, /etcdserverpb.Auth/UserList,
        /etcdserverpb.Auth/RoleList, /flagd.evaluation.v1.Service/ResolveBoolean,
        /flagd.evaluation.v2.Service/ResolveBoolean, /flagd.evaluation.v1.Service/ResolveAll,
        /flagd.evaluation.v1.Service/EventStream, /flagd.evaluation.v2.Service/EventStream,
        /flagd.sync.v1.FlagSyncService/FetchAllFlags, /flagd.sync.v1.FlagSyncService/SyncFlags""",
    vault="""MOUNTS:GET, UI_MOUNT:GET, UI_MOUNTS:GET, DATA:GET, SUBKEYS:GET, PKI_ROLE:GET,
        PKI_ROLE:LIST, PKI_CERT:GET, PKI_RAW_CERT:GET, PKI_CA:GET, PKI_ISSUER:GET,
        PKI_ISSUER_CERT:GET, PKI_ISSUER_CRL:GET""",
    consul="""AGENT_SERVICES:GET, AGENT_CHECKS:GET, AGENT_SERVICE:GET, AGENT_HEALTH_ID:GET,
        AGENT_HEALTH_NAME:GET, CATALOG_SERVICES:GET, CATALOG_SERVICE:GET, CATALOG_NODE:GET,
        CATALOG_NODE_SERVICES:GET, HEALTH_SERVICE:GET, HEALTH_NODE:GET, HEALTH_CHECKS:GET,
        HEALTH_STATE:GET""")}
# Root sends no write, but the dry runs of these must show it the marker.
PREVIEWS = {*named(rest="""putConfig, deleteConfig, applyChanges, rollBack, promote, importFile,
    applyDirectory, startRollout, publishDraft, putSchema, putGuard, putProject""")}


def shows_projects(name: str) -> bool:
    if name.startswith(("rest ", "cli ", "mcp ", "eureka ", "grpc /confman.")):
        return name not in WITHOUT_PROJECTS
    return name in OTHERS_WITH_PROJECTS
