"""What the roles of a project may do, and what each row of lib.routes asks for.

This restates the manual's table of roles, and shares nothing with the server. Every caller belongs
to the project A, whose name is a prefix of B's. Both review prod and leave dev open.
"""
import re
from typing import NamedTuple

from lib import routes
from lib.projects import MEMBERS
from lib.routes import E, Row, Selection, row

A, B = "shop", "shop-eu"
OPEN, REVIEWED = "dev", "prod"
PARENT, UNLISTED = "default", "qa"      # All inherit from PARENT. No project lists UNLISTED.
APPS = {"app-" + environment: environment for environment in (OPEN, REVIEWED)}
PEOPLE = (*MEMBERS, "auditor")
CALLERS = (*PEOPLE, "ci", *APPS, "stranger")     # The stranger has no role.


class Place(NamedTuple):
    project: str
    environment: str

    @property
    def service_namespace(self) -> str:
        return "default" if self.environment == REVIEWED else self.environment


PLACES = [Place(project, environment) for project in (A, B) for environment in (OPEN, REVIEWED)]
CONFIG_KINDS = ("config", "flag", "raw")    # "raw" is a config through etcd's API
CONFIG_PLACES = [*PLACES, Place(A, PARENT), Place(B, PARENT), Place(A, UNLISTED)]

# Who may, in A's open environment and in its reviewed one. Their parent counts as reviewed. "app"
# is an application key that reads the environment. Nobody has a verb that is missing here.
READERS = "viewer auditor developer approver owner"
WRITERS, REVIEWERS = "developer approver owner", "approver owner"
ON_CONFIGS = dict(
    read=(READERS + " ci app",) * 2,
    propose=(WRITERS + " ci",) * 2,
    approve=(WRITERS, REVIEWERS),               # or reject or edit another user's draft
    steer=(WRITERS + " ci", REVIEWERS),         # pause, resume or abort another user's rollout
    publish=(WRITERS + " ci", REVIEWERS + " ci"),
    write=(WRITERS + " ci", ""),                # without an approval
    deploy=(WRITERS, ""),                       # write and register an instance, atomically
    audit=(REVIEWERS + " auditor",) * 2,        # ask who can
    switch_off=(WRITERS + " ci", REVIEWERS))
TABLE = dict(
    config=ON_CONFIGS, flag=ON_CONFIGS, raw=ON_CONFIGS,
    secret=dict(read=(WRITERS + " app", REVIEWERS + " app"), write=(WRITERS, REVIEWERS),
                propose=(WRITERS + " ci",) * 2,
                # The CI key has the secrets of the previews that the writes leave.
                find_mount=(" ".join((WRITERS, "ci", *APPS)),) * 2),
    service=dict(read=(READERS + " app",) * 2, write=(WRITERS + " app", REVIEWERS + " app")),
    lock=dict(read=(READERS + " ci app",) * 2, write=(WRITERS + " ci app", REVIEWERS + " app")),
    review=dict(read=(READERS + " ci",) * 2),   # the project's guard and schemas
    schema=dict(write=("owner",) * 2),
    project=dict(read=(" ".join((READERS, "ci", *APPS)),) * 2, manage=("owner",) * 2,
                 audit=("owner auditor",) * 2,
                 preview=(WRITERS + " ci",) * 2))


def may(caller: str, verb: str, kind: str, place: Place) -> bool:
    if (kind, verb) == ("environment", "read"):
        return caller != "stranger"
    is_its_app = caller in APPS and place.environment in (APPS[caller], PARENT)
    if (kind, verb) == ("service", "read") and (is_its_app or caller in WRITERS.split()):
        return True
    allowed = TABLE.get(kind, {}).get(verb, ("", ""))[place.environment != OPEN].split()
    # A project owns its names in every environment, so it may ask who can use them anywhere.
    is_in_reach = place.project == A and (place.environment != UNLISTED or verb == "audit")
    return is_in_reach and (caller in allowed or is_its_app and "app" in allowed)


# The kind of data that a row is about; the first match counts. Projects own no plain keys, and no
# keys or events of Consul.
KINDS = dict(
    review=Selection(rest="GUARDS SCHEMAS"),
    schema=Selection(rest="SCHEMA"),
    environment=Selection(rest="ENVIRONMENTS ENVIRONMENT:GET", mcp="list_environments"),
    flag=Selection(rest="FLAG.* SEGMENTS? OFREP_.* ROLLOUT.*", flagd=".*", mcp=".*_flags?"),
    config=Selection(
        rest="CONFIG.* SINK_FEED HISTORY DIFF TXN ROLLBACK IMPORT EXPORT DOCUMENT SPRING DRAFTS? "
             "PROMOTE RENAME DIRECTORY APPLY STATE WATCH SUBSCRIBE DELIVERIES", grpc="Configs/.*",
        mcp=".*config.* who_runs .*_drafts? propose_change"),
    raw=Selection(etcd="/kv/(range.*|put|deleterange|txn) /watch /lock/.* /election/.* "
                       ".*/lease/(revoke|keepalive|timetolive)"),
    secret=Selection(rest="SECRETS? ROTATION", grpc="Secrets/.*", mcp="list_secrets",
                     vault="UI_MOUNT DATA METADATA (UN)?DELETE DESTROY SUBKEYS"),
    service=Selection(
        rest="(DE)?REGISTER HEARTBEAT MAINTENANCE SERVICE.* SD_PROMETHEUS CERTIFICATE_SERVED",
        mcp=".*_services?",
        consul="(AGENT_)?(SERVICE|CHECK|HEALTH).* CATALOG_.*", eureka=".*"),
    lock=Selection(rest="LOCK.*"),
    key=Selection(rest="KEYS?"),
    consul=Selection(consul="KV TXN"),
    event=Selection(consul="EVENT_.*"))

# These answer with what the caller may read, so an item is refused if the answer leaves it out.
FILTERED = Selection(
    rest="CONFIG_LIST FLAGS SEGMENTS OFREP_ALL DRAFTS:GET SERVICES", grpc="Configs/List",
    flagd=".*/(ResolveAll|SyncFlags|FetchAllFlags)", mcp="find_.* list_(drafts|services)",
    consul="AGENT_(SERVICES|HEALTH_.*) CATALOG_(SERVICES?|NODE|NODE_SERVICES) HEALTH_SERVICE",
    eureka="APPS ANY_APP")
# The prefixes of lib.routes' users are too narrow for these, but a project's are not.
READS_OF_A_WHOLE = Selection(rest="SPRING OFREP_EVENTS GUARDS", flagd=".*", vault="METADATA:LIST")
# These name an environment and no project.
ENVIRONMENT_WIDE = Selection(rest="OFREP_EVENTS", flagd=".*/(EventStream|GetMetadata)")

# A row's verb follows from the users that lib.routes allows, except for the rows below.
VERB_OF_USERS = {routes.READ: "read", routes.SHOW: "read", routes.WRITE: "write",
                 routes.DRAFT: "propose", routes.REVIEW: "approve"}
VERBS = (
    ("approve", lambda one: one.path.endswith((":approve", ":next"))),
    ("publish", lambda one: one.route == "publish_draft" or
     one.route == "DIRECTORY" and one.method != "POST" or
     one.path.endswith((":publish", ":schedule"))),
    ("steer", lambda one: one.route == "ROLLOUT" and one.method == "POST"),
    ("deploy", lambda one: one.route == "TXN" and "register" in repr(one.body)),
    ("find_mount", lambda one: one.route == "UI_MOUNT"),
    ("write", Selection(rest="SCHEMA:(PUT|DELETE)").__contains__),
    ("read", lambda one: one in FILTERED or one in READS_OF_A_WHOLE))


class Action(NamedTuple):
    """Without a verb, the row gives a project's roles what it gives a user without roles."""
    row: Row
    kind: str
    verb: str


def action_of(one: Row) -> Action:
    kind = next((kind for kind, rows in KINDS.items() if one in rows), "")
    if kind == "config" and "format=flags" in one.path:
        kind = "flag"
    if one.route == "TXN" and "secret" in repr(one.body):
        kind = "secret"
    if one.route == "DRAFT" and not one.first:      # whether a draft exists
        return Action(one, "review", "read")
    if one.path == "/v1/schemas/app.s" or kind == "lock":       # of none of the two projects
        return Action(one, "", "")
    verb = next((verb for verb, matches in VERBS if matches(one)), VERB_OF_USERS.get(one.may, ""))
    assert kind or not verb, "add %s to KINDS in lib/project_model.py" % routes.label(one)
    return Action(one, kind, verb)


def variant(kind: str, verb: str, route: str, method: str, path: str, body: object,
            *first: tuple) -> Action:
    return Action(row("rest", route, method, path, body, (), *first), kind, verb)


def on_the_project(one: Row) -> Action:
    """lib.routes has a third project in its paths. Only root changes or deletes a record."""
    def aimed(path: str) -> str:
        return re.sub(r"^/v1/projects/(?!mall)\w+", "/v1/projects/{t}", path)
    first = tuple((method, aimed(path), body) for method, path, body in one.first
                  if method != "PUT" or "/mall" in path)    # the project that gets a share
    verb = "read" if not routes.writes(one) else "" if one.route == "PROJECT" else "manage"
    return Action(one._replace(path=aimed(one.path), first=first), "project", verb)


def on_a_lock(one: Row) -> Action:
    def aimed(path: str) -> str:
        return path.replace("project=store", "project=team")
    first = tuple((method, aimed(path), body) for method, path, body in one.first
                  if method != "PUT")
    return Action(one._replace(path=aimed(one.path), first=first), "lock",
                  "read" if one.method in ("GET", "HEAD") else "write")


SEGMENT_SET = ("POST", "/v1/txn?" + E,
               dict(changes=[dict(op="update", kind="segment", key="{t}", users=["v{n}"])]))
PUBLIC_KEY = ("POST", "/v1/projects/{t}/keys", dict(role="public", environment=OPEN, name="web{n}"))
OWN = "/v1/projects/{t}/environments"
# A preview of OPEN itself would give the CI key that environment's secrets in the later rows.
BASE = ("POST", OWN, dict(name="base", parent=OPEN))
PREVIEW = ("POST", OWN, dict(name="pr{n}", parent="base", ttl_s=3600))

ACTIONS = [
    *map(action_of, routes.ROWS),
    *(on_the_project(one) for one in routes.REST if one.path.startswith("/v1/projects/")),
    *(on_a_lock(one) for one in routes.REST if one.path.startswith("/v1/locks/")),
    variant("review", "read", "GUARD", "GET", "/v1/guards/project:{project}", None),
    variant("config", "audit", "WHO_CAN", "GET", "/v1/who-can?verb=read&resource={t}&" + E, None),
    variant("project", "audit", "AUDIT", "GET", "/v1/audit?project={t}", None),
    Action(row("rest", "TIMELINE", "GET", "/v1/timeline?project={project}", None, routes.KNOWN),
           "", ""),
    # The table of roles tells these apart from other requests to the same routes.
    variant("flag", "switch_off", "TXN", "POST", "/v1/txn?" + E,
            dict(changes=[dict(op="switch_off", kind="flag", key="{t}")]), routes.FLAG_PUT),
    variant("flag", "write", "TXN", *SEGMENT_SET),
    variant("flag", "propose", "TXN", "POST", "/v1/txn?as=draft&" + E, SEGMENT_SET[2]),
    variant("flag", "read", "SEGMENT", "GET", "/v1/segments/{t}?" + E, None),
    variant("flag", "read", "FLAG_EXPLAIN", "POST", "/v1/flags/{t}:explain?" + E,
            dict(definition=dict(routes.FLAG, targeting={"if": [{"$ref": "{t}"}, "on", None]}))),
    variant("flag", "write", "TXN", "POST", "/v1/txn?" + E,
            dict(changes=[dict(op="update", kind="flag", key="{t}", public=True)]),
            routes.FLAG_PUT),
    variant("project", "preview", "PROJECT_ENVIRONMENTS", *PREVIEW, BASE),
    variant("project", "preview", "PROJECT_ENVIRONMENTS", "DELETE", OWN + "?name=pr{n}", None, BASE,
            PREVIEW),
    variant("project", "preview", "PROJECT_KEYS", "POST", PUBLIC_KEY[1], dict(environment="pr{n}"),
            BASE, PREVIEW),
    variant("project", "manage", "PROJECT_KEYS", *PUBLIC_KEY),
    variant("project", "manage", "PROJECT_KEYS", "POST", PUBLIC_KEY[1] + "?key=web{n}&action=set",
            dict(origins=["https://shop.example"]), PUBLIC_KEY),
    variant("config", "write", "DRAFT", "POST", routes.ONE + ":publish", {}, routes.PROPOSE),
    variant("secret", "propose", "TXN", "POST", "/v1/txn?as=draft",
            [dict(kind="secret", namespace="{project}", path="{t}", data=dict(a="v{n}"))]),
    variant("secret", "read", "CONFIG", "GET", "/v1/config/{project}.link?resolve=true&" + E, None),
    # No role reaches beyond its project through what is shared, a parent or a reference.
    variant("", "", "CONFIG", "PUT", "/v1/config/application/a?" + E, dict(value=1)),
    variant("", "", "TXN", "POST", "/v1/txn?" + E,
            dict(changes=[dict(kind="flagset", value={"$evaluators": {}})])),
    variant("", "", "ENVIRONMENT", "PUT", "/v1/environments/prod", dict(parent=UNLISTED)),
    *(variant("", "", "CONFIG", "PUT", f"/v1/config/{A}/borrowed?{E}", dict(value="${%s}" % target))
      for target in (f"{B}.link", f"secret:{B}/@env/linked#a", f"secret:{B}/{OPEN}/linked#a")),
]


def places_of(action: Action) -> list[Place]:
    one, kind = action.row, action.kind
    if kind in ("", "review") and not re.search(r"{(t|p|project)}|\bteam\b", repr(one[:5])):
        return PLACES[:1]
    # PARENT is the source of the promotion, so it cannot be its target.
    places = CONFIG_PLACES if kind in CONFIG_KINDS and one.route != "PROMOTE" else PLACES
    if one in ENVIRONMENT_WIDE:
        return [place for place in places if place.project == A]
    if kind == "raw" and one.first not in ((), (routes.CONFIG,)):   # A guarded key has no lease.
        return [place for place in places if place.environment in (OPEN, UNLISTED)]
    if kind in ("project", "review"):
        return [place for place in places if place.environment == REVIEWED]
    return places


def callers_of(action: Action, place: Place) -> list[str]:
    """A request of Eureka cannot name a namespace, so a caller reaches only its own."""
    return [caller for caller in CALLERS if action.row.protocol != "eureka" or
            APPS.get(caller, REVIEWED) == place.environment]
