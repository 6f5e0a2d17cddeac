"""A request for each REST operation that changes an object, and the means to give it an effect.

In the templates, {x} is a new name for each use, {n} a new number for each reset, and {id} comes
from the last response to `first` that has one. The other words are those of a project.
"""
from typing import Any, Callable, NamedTuple

from generated.company import TURN, change, flag
from generated.templates import Request
from lib import routes
from lib.databases import ADMIN, ADMIN_PASSWORD
from lib.http_client import b64


class Write(NamedTuple):
    """Root sends `first` once. `reset` writes the object, after which the request changes it again.
    The effect shows in the store, unless the server changes the same keys by itself. Then it shows
    in what a function picks from the response to a GET."""
    who: str
    request: Request
    reset: tuple[Request, ...] = ()
    first: tuple[Request, ...] = ()
    shown: tuple[str, Callable[[Any], Any]] | None = None
    is_ready: Callable[[Any], bool] = lambda found: True    # by that response, after `first`
    moot: str = ""      # a condition that is about a field which this request does not have


def put(path: str, body: Any) -> Request:
    return Request("PUT", path, body)


def post(path: str, body: Any = None) -> Request:
    return Request("POST", path, body)


def delete(path: str) -> Request:
    return Request("DELETE", path)


def stored(name: str, who: str, path: str, old: Any, new: Any, *first: Request) -> dict[str, Write]:
    """`name` has the two operations, which write and remove the object."""
    writes, removes = name.split()
    return {writes: Write(who, put(path, new), (put(path, old),), first),
            removes: Write(who, delete(path), (put(path, old),), first)}


def listed(name: str, who: str, path: str, body: Any, query: str,
           *first: Request) -> dict[str, Write]:
    """`name` has the two operations, which add the object to a list and remove it."""
    adds, removes = name.split()
    removal = delete(path.split("?")[0] + query)
    return {adds: Write(who, post(path, body), (removal,), first),
            removes: Write(who, removal, (removal, post(path, body)), first)}


def rates(found: Any) -> Any:
    return [one.get("rate") for one in found["items"]]


def commands(found: Any) -> Any:
    return [entry for entry in found["log"] if entry.get("by")]


def ids(found: Any) -> Any:
    return [one["id"] for one in found["items"]]


PROD, PROJECT = "?environment=prod", "projects/{project}"
KEY, CONFIG = "{project}/{x}", "config/{project}/{x}?environment=prod"
OLD_VALUE = put(CONFIG, dict(value="{n}"))
CHANGES = dict(changes=[change("config", KEY, 0)])
SECRET = "secrets/prod/{x}?namespace={project}"
OLD_SECRET = put(SECRET, dict(data=dict(a="v{n}")))
USER, ACCOUNT, CA = put("users/{x}", dict(roles=[])), "service-accounts/{x}", put("pki/{x}", {})
OLD_ROLE, ROLE = dict(roles=["auditor@{project}"]), dict(roles=["viewer@{project}"])
GRANT = dict(environment="prod", prefix="{x}", verbs=["read"])
DRAFT, PROPOSE = "drafts/{id}", post("drafts", CHANGES)
EDIT = put(DRAFT, dict(CHANGES, title="t{n}"))
SCHEDULE = post(DRAFT + ":schedule", dict(at="2099-01-01T00:00:00Z"))
FLAG = "flags/{project}.{x}" + PROD
FLAG_CHANGES = dict(changes=[change("flag", "{project}.{x}", dict(flag(), defaultVariant="on"))])
PLAN = dict(waves=[dict(percent=one) for one in (10, 20, 30, 100)], bake_s=86400, beside=True)
ROLL = post("rollouts", {**FLAG_CHANGES, **PLAN})
GATED = post("rollouts", dict(ROLL.body, gates=[dict(person=2)]))
PAUSE, RESUME = post("rollouts/{id}:pause", {}), post("rollouts/{id}:resume", {})
OLD_FLAG = put(FLAG, flag(description="v{n}"))
REGISTER = post("register", dict(service="{service}", id="{x}", port=80, ttl_s=86400))
INSTANCE = dict(instance_id="default/{service}/127.0.0.1/{x}")
LOCK = "locks/{x}%s?project={project}&environment=prod"
ACQUIRE = post(LOCK % ":acquire", dict(id=TURN, ttl_ms=86400000, wait_ms=0))
RELEASE = post(LOCK % ":release", dict(id=TURN))
CERTIFICATE = post("certificates?project={project}&environment=prod", dict(csr="{csr}", ca="{ca}"))

WRITES = {
    **stored("putConfig deleteConfig", "developer", CONFIG, dict(value="{n}"), dict(value=0)),
    **stored("putFlag deleteFlag", "developer", FLAG, OLD_FLAG.body, flag()),
    **stored("putSecret deleteSecret", "developer", SECRET, OLD_SECRET.body, dict(data=dict(a=""))),
    **stored("putSchema deleteSchema", "root", "schemas/" + KEY, dict(minimum="{n}"), {}),
    **stored("putGuard deleteGuard", "root", "guards/" + KEY, dict(max_value_bytes="{n}"),
             dict(max_value_bytes=1)),
    **stored("putEnvironment deleteEnvironment", "root", "environments/{x}", dict(parent="dev"),
             dict(parent="default"), put("environments/{x}", {})),
    **stored("putKey deleteKey", "root", "keys/{x}", "v{n}", "new"),
    **stored("putUser deleteUser", "root", "users/{x}", OLD_ROLE, ROLE),
    **stored("putRole deleteRole", "root", "roles/{x}", dict(grants=[dict(GRANT, prefix="old")]),
             dict(grants=[GRANT])),
    **stored("putServiceAccount deleteServiceAccount", "root", ACCOUNT, OLD_ROLE, ROLE),
    **stored("putProject deleteProject", "root", "projects/{x}", dict(services=["{x}-{n}"]),
             dict(services=["{x}"])),
    **stored("putIssuer removeIssuer", "root", "issuers/{x}",
             dict(routes.ISSUER[2], url="{x}", audience="a{n}"), dict(routes.ISSUER[2], url="{x}",
                                                                      audience="b")),
    **{name: one._replace(shown=("quotas?page_size=1000", rates)) for name, one in {
        **stored("putPrefixQuota deletePrefixQuota", "root", "quotas/prefix/{x}", dict(rate="{n}"),
                 dict(rate=1)),
        **stored("putUserQuota deleteUserQuota", "root", "quotas/user/{x}", dict(rate="{n}"),
                 dict(rate=1), USER)}.items()},
    **listed("setProjectMember removeProjectMember", "owner", PROJECT + "/members",
             dict(user="{x}", role="viewer"), "?user={x}", USER),
    **listed("addProjectKey removeProjectKey", "owner", PROJECT + "/keys",
             dict(name="{x}", environment="prod"), "?key={x}"),
    **listed("addProjectShare removeProjectShare", "owner", PROJECT + "/shares",
             {"kind": "config", "name": KEY, "with": "{x}"},
             "?kind=config&name={project}/{x}&with={x}", OLD_VALUE,
             put("projects/{x}", dict(environments=["prod"]))),
    **listed("setProjectMetric removeProjectMetric", "owner", PROJECT + "/metrics",
             dict(name="{x}", kind="rate", margin=0.1), "?metric={x}"),
    **listed("addProjectEnvironment removeProjectEnvironment", "developer",
             PROJECT + "/environments", dict(name="{x}", parent="dev", ttl_s=86400), "?name={x}"),
    **listed("addTarget removeTarget", "owner", "notifications?project={project}",
             dict(name="{x}", url="{receiver}/{x}"), "/{x}?project={project}"),
    **listed("grantNames withdrawNames", "root", "pki/{x}/grants",
             dict(project="{project}", environment="prod", names=["{x}.test"]),
             "?project={project}&environment=prod", CA),
    "putCa": Write("root", CA, (delete("pki/{x}"),)),
    "removeCa": Write("root", delete("pki/{x}"), (delete("pki/{x}"), CA)),
    "getCertificate": Write("prod", CERTIFICATE),
    "revokeIssuedCertificate": Write("prod", post("certificates/{id}/revoke"), (), (CERTIFICATE,)),
    "changeKeys": Write("root", post("keys", dict(changes=[
        dict(key_base64=b64("changed"), value_base64="", if_version=0)])),
        (delete("keys/changed"),)),
    "applyChanges": Write("developer", post("txn", CHANGES), (OLD_VALUE,)),
    "rollBack": Write("developer", post("rollback", dict(key=KEY, environment="prod", version=1)),
                      (OLD_VALUE,), (put(CONFIG, dict(value=0)),)),
    "promote": Write("developer", post("promote", {"from": "dev", "to": "prod", "configs": [KEY]}),
                     (OLD_VALUE,), (put("config/%s?environment=dev" % KEY, dict(value=0)),)),
    "renameConfig": Write("root", post("rename", {"from": KEY, "to": KEY + "-new"}),
                          (delete("config/%s-new%s" % (KEY, PROD)), OLD_VALUE)),
    "importFile": Write("developer", post("import?format=json&prefix={project}/&environment=prod",
                                          {"{x}": 0}), (OLD_VALUE,)),
    "applyDirectory": Write("ci", post("apply?force=true", dict(
        name="{x}", project="{project}", objects=dict(configs={"prod/" + KEY: 0}))), (OLD_VALUE,)),
    "putDirectory": Write("ci", put("directories/{x}", dict(objects=["config/prod/" + KEY])),
                          (put("directories/{x}", dict(objects=[])),)),
    "createDraft": Write("developer", PROPOSE),
    **{name: Write("approver", request, reset, (PROPOSE,)) for name, request, reset in (
        ("putDraft", put(DRAFT, CHANGES), (EDIT,)), ("deleteDraft", delete(DRAFT), (EDIT,)),
        ("scheduleDraft", SCHEDULE, (EDIT,)),
        ("cancelDraft", post(DRAFT + ":cancel", {}), (EDIT, SCHEDULE)),
        ("commentOnDraft", post(DRAFT + ":comment", dict(text="t")), (EDIT,)),
        *((verb + "Draft", post(f"{DRAFT}:{verb}", {}), (EDIT,))
          for verb in ("approve", "reject", "publish")))},
    "startRollout": Write("developer", ROLL, (OLD_FLAG,), (), ("rollouts?page_size=1", ids),
                          moot="draft_edit"),
    "startRollout of a draft": Write(
        "approver", post("rollouts", dict(PLAN, draft="{id}")), (put(DRAFT, FLAG_CHANGES),),
        (OLD_FLAG, post("drafts", FLAG_CHANGES)), ("rollouts?page_size=1", ids),
        moot="changes.if_version"),
    **{name + "Rollout": Write(
        "approver", post("rollouts/{id}:" + verb, {}), reset,
        (OLD_FLAG, GATED if verb == "approve" else ROLL),
        ("rollouts/{id}", commands), lambda found: found["state"] != "waiting")
       for name, verb, reset in (("pause", "pause", (RESUME,)), ("resume", "resume", (PAUSE,)),
                                 ("advance", "next", ()), ("abort", "abort", ()),
                                 ("approve", "approve", ()))},
    "changeNamespace": Write(
        "root", post("secrets?action=configure&namespace={x}", dict(max_versions=1)),
        (post("secrets?action=configure&namespace={x}",
              dict(max_versions=2, delete_after_s="{n}")),),
        (put("secrets/a?namespace={x}", dict(data=dict(a="1"))),)),
    "changeSecret": Write("developer", post(SECRET + "&action=patch", dict(data=dict(a=""))),
                          (OLD_SECRET,)),
    "setPassword": Write("root", post("users/{x}?action=update", ROLE), (USER,)),
    "changeRole": Write("root", post("roles/{x}?action=grant", GRANT),
                        (put("roles/{x}", dict(grants=[])),)),
    "createServiceAccountKey": Write("root", post(ACCOUNT + "?action=key", {}), (),
                                     (put(ACCOUNT, OLD_ROLE),)),
    "changeSettings": Write("root", post("settings", dict(settings={"drafts-keep": 999})),
                            (post("settings", dict(settings={"drafts-keep": "{n}"})),)),
    "deleteSink": Write("root", delete("sinks/old"),
                        (post("/v3/kv/put", dict(key=b64("confman/sink/old/status"))),)),
    "registerInstance": Write("prod", REGISTER, (post("deregister", INSTANCE),)),
    "deregisterInstance": Write("prod", post("deregister", INSTANCE), (REGISTER,)),
    "setMaintenance": Write("prod", put("maintenance", dict(INSTANCE, on=True)),
                            (put("maintenance", dict(INSTANCE, on=False)),), (REGISTER,)),
    "acquireLock": Write("prod", ACQUIRE, (delete(LOCK % ""),)),
    "releaseLock": Write("root", RELEASE, (ACQUIRE,)),
    "forceLock": Write("developer", delete(LOCK % ""), (ACQUIRE,))}

# The databases "main" and "own" and the rotation exist already.
ROTATION = "rotations/prod/{rotated}?namespace={project}"
DATABASE = dict(url="{database}", user=ADMIN, password=ADMIN_PASSWORD)
START = put(ROTATION, dict(database="main", accounts=["{account}"], every="{n}d"))
WITH_A_DATABASE = {
    **{name: one._replace(shown=("databases/{x}", dict)) for name, one in stored(
        "putDatabase deleteDatabase", "root", "databases/{x}",
        dict(DATABASE, allow={"{project}/dev": ["a{n}"]}), dict(DATABASE, allow={})).items()},
    "actOnDatabase": Write("root", post("databases/own?action=rotate"),
                           shown=("databases/own", lambda found: found["version"])),
    "putRotation": Write("developer", put(ROTATION, dict(every="1d")), (START,),
                         shown=(ROTATION, lambda found: found["every_seconds"])),
    "actOnRotation": Write("developer", post(ROTATION + "&action=rotate"), (), (),
                           (ROTATION, lambda found: found["rotations"]),
                           lambda found: found["state"] == "idle"),
    "stopRotation": Write("developer", delete(ROTATION + "&force=true"), (START,),
                          shown=(ROTATION, lambda found: found["database"]))}
