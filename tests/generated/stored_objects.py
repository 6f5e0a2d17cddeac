"""Samples for the fields of each stored object, by REST, gRPC and the command line.

In the templates, {x} is a new name for each object, and the other words are those of a project.
"""
import shlex
from typing import Any, Callable, Mapping, NamedTuple

from cryptography import x509

from generated.company import change, flag
from generated.templates import Request
from lib.databases import ADMIN, ADMIN_PASSWORD

Fields = dict[str, Any]
Write = Callable[[Fields], Request]


class Stored(NamedTuple):
    """`samples` has two values for each field, or one if the other is to create the object without
    the field. Two equal values mean that the field cannot change, or that no read shows it."""
    operation: str
    title: str
    who: str
    update: Write
    read: str
    samples: Mapping[str, Any]
    pick: Callable[[Any], Any] = lambda found: found
    first: tuple[Request, ...] = ()     # Root sends them before each object is created.
    create: Write | None = None         # by default, the update
    carries: bool = True                # whether the update can name the fields
    before: tuple[Request, ...] = ()    # Root sends them before each update.


def body(method: str, path: str, **fixed: Any) -> Write:
    return lambda fields: Request(method, path, {**fixed, **fields})


def only(*parts: Any) -> Write:
    return lambda fields: Request(*parts)


def in_txn(**fixed: Any) -> Write:
    return lambda fields: Request("POST", "txn", dict(changes=[
        dict(fixed, environment="prod", **fields)]))


def command(line: str) -> Write:
    """The samples of a command are its words."""
    return lambda fields: Request("", "", shlex.split(" ".join([line, *fields.values()])),
                                  listener="cli")


def options(*pairs: str) -> dict[str, tuple[Any, ...]]:
    """Each has one or two samples, separated by " | ", and is named after its first word."""
    return {pair.split()[0].split("=")[0].lstrip("-"): tuple(pair.split(" | ")) for pair in pairs}


def named(array: str, field: str = "name") -> Callable[[Any], Any]:
    """Picks the object from a list."""
    return lambda found: [one for one in found[array] if "{x}" in str(one.get(field))]


def lifetime(key: dict[str, Any]) -> int | None:
    return key.get("expires_at_ms") and round((key["expires_at_ms"] - key["created_at_ms"]) / 6e5)


def project_key(found: Any) -> Any:
    return [dict(key, lifetime=lifetime(key)) for key in named("keys")(found)]


def newest_key(found: Any) -> Any:
    return [lifetime(key) for key in sorted(found["keys"], key=lambda k: k["created_at_ms"])[-1:]]


def ca(found: Any) -> Any:
    certificate = x509.load_pem_x509_certificate(found["certificate"].encode())
    key = certificate.public_key()
    return (found["subject"], type(key).__name__, getattr(key, "key_size", 0),
            (certificate.not_valid_after - certificate.not_valid_before).days)


def members(found: Any) -> Any:
    return dict(found, keys=[(key["name"], key.get("subject")) for key in found["keys"]])


def preview(found: Any) -> Any:
    """The day of its end would change at midnight."""
    return [dict(one, expires="expires" in one) for one in named("environments")(found)]


def issuer(found: Any) -> Any:
    return [one for one in found["items"] if one["name"] == "i"]


def definition(found: Any) -> Any:
    return found["definition"]


PROD = "?environment=prod"
CONFIG, FLAG, SEGMENT = ("config/{project}/{x}" + PROD, "flags/{project}.{x}" + PROD,
                         "segments/{project}.{x}" + PROD)
SECRET = "secrets/prod/{x}?namespace={project}"
NEW_SECRET = (Request("PUT", SECRET, dict(data=dict(a="1"))),)
NEW_CA = (Request("PUT", "pki/{x}", {}),)
NEW_ACCOUNT = (Request("PUT", "service-accounts/{x}", dict(roles=[])),)
# No two issuers can have the same URL, so each takes the place of the one before.
NO_ISSUER = (Request("PUT", "issuers/i", dict(url="{issuer}")), Request("DELETE", "issuers/i"))
ISSUERS = "issuers?page_size=99"
PROJECT, KEYS = "projects/{project}", "projects/{project}/keys"
NUMBERS, YES = (7, 9), (True, False)
ROLES = (["viewer@{project}"], ["auditor@{project}"])
SECRET_SETTINGS = dict(max_versions=(17, 19), delete_after_s=(700000, 900000), check_required=YES)
QUOTA = dict(max_keys=NUMBERS, max_bytes=NUMBERS, rate=(700, 900), burst=(1700, 1900))
PUBLIC_KEY = dict(name="{x}", role="public", environment="prod")
ORIGINS = (["https://a.test"], ["https://b.test"])
VARIANTS = (dict(a=1, b=2, c=3), dict(a=4, b=5, c=6))

REST = [
    Stored("rest putEnvironment", "", "root", body("PUT", "environments/{x}"), "environments/{x}",
           dict(parent=("default", "dev"), spring_reads_default=YES, spring_old_precedence=YES)),
    Stored("rest putGuard", "", "root", body("PUT", "guards/{x}"), "guards/{x}",
           dict(approvals=(1, 2), author_may_approve=YES, max_value_bytes=NUMBERS, rollout=YES,
                max_deleted_percent=NUMBERS, environments=(["dev"], ["prod"]), flags=YES,
                refuse_raw=YES)),
    *(Stored("rest putFlag", "", "developer", body("PUT", FLAG, **flag()), FLAG, {name: samples},
             definition)
      for name, samples in dict(kill=(True,), enabled=(False,), state=("DISABLED",),
                                bucketing=("flagd1", "flagd2"),
                                metadata=(dict(offVariant="on"), dict(offVariant="off"))).items()),
    Stored("rest applyChanges", "flag", "developer",
           in_txn(op="update", kind="flag", key="{project}.{x}"), FLAG,
           dict(percentage=NUMBERS, public=YES, users=(["a"], ["b"]), description=("a", "b"),
                rules=(["plan = a"], ["plan = b"])), definition),
    Stored("rest applyChanges", "variants", "developer",
           in_txn(op="update", kind="flag", key="{project}.{x}"), FLAG,
           dict(variants=VARIANTS, default_variant=("a", "b"), off_variant=("b", "c"),
                gets=("c", "b"), users=(["a"], ["b"]), weights=(dict(a=1, b=3), dict(a=3, b=1))),
           definition),
    *(Stored("rest applyChanges", title, "developer",
             in_txn(op="update", kind="segment", key="{project}.{x}"), SEGMENT,
             dict(samples, description=("a", "b")), definition)
      for title, samples in {
          "segment": dict(users=(["a"], ["b"]), rules=(["plan = a"], ["plan = b"])),
          "segment by ID": dict(rules=(["targetingKey = b"], ["targetingKey in a,b"]))}.items()),
    Stored("rest putDraft", "", "developer",
           body("PUT", "drafts/{id}", changes=[change("config", "{project}/{x}", 1)]),
           "drafts/{id}", dict(title=("a", "b"), change_log=("a", "b")),
           lambda found: (found["title"], found["change_log"]),
           create=body("POST", "drafts", changes=[change("config", "{project}/{x}", 1)])),
    Stored("rest changeNamespace", "", "root",
           body("POST", "secrets?action=configure&namespace={x}"),
           "secrets?metadata=true&namespace={x}", dict(SECRET_SETTINGS, reason_required=YES),
           first=(Request("PUT", "secrets/a?namespace={x}", dict(data=dict(a="1"))),)),
    Stored("rest changeSecret", "", "developer", body("POST", SECRET + "&action=configure"),
           SECRET + "&metadata=true", dict(SECRET_SETTINGS, custom=(dict(a="1"), dict(a="2"))),
           first=NEW_SECRET),
    Stored("rest changeSecret", "patch", "developer",
           lambda fields: Request("POST", SECRET + "&action=patch", dict(data=fields)), SECRET,
           dict(a=("1", "2"), b=("1", "2")), lambda found: found["data"], NEW_SECRET),
    Stored("rest putCa", "", "root", body("PUT", "pki/{x}?force=true", replace=True), "pki/{x}",
           dict(common_name=("a", "b"), key_bits=(384, 521), ttl_s=(70000000, 90000000)), ca,
           create=body("PUT", "pki/{x}")),
    Stored("rest putCa", "", "root", body("PUT", "pki/{x}?force=true", replace=True), "pki/{x}",
           dict(key_type=("ed25519", "ec")), lambda found: ca(found)[1],
           create=body("PUT", "pki/{x}")),
    Stored("rest putCa", "", "root", body("PUT", "pki/{x}?force=true", replace=True), "pki/{x}",
           dict(kind=("intermediate", "root")), lambda found: found["kind"],
           create=body("PUT", "pki/{x}"), carries=False),
    Stored("rest grantNames", "", "root",
           body("POST", "pki/{x}/grants", project="{project}", environment="prod"), "pki/{x}",
           dict(names=(["*.a.test"], ["*.b.test"]), ips=(["10.0.0.0/8"], ["10.0.0.0/9"]),
                wildcards=YES, ttl_s=(7000, 9000), max_ttl_s=(700000, 900000)),
           lambda found: found["grants"], NEW_CA),
    Stored("rest putUser", "", "root", body("PUT", "users/{x}"), "users/{x}",
           dict(roles=ROLES, disabled=YES)),
    Stored("rest setPassword", "", "root", body("POST", "users/{x}?action=update", create=True),
           "users/{x}", dict(roles=ROLES, disabled=YES)),
    Stored("rest putRole", "", "root", body("PUT", "roles/{x}"), "roles/{x}", dict(
        grants=tuple([dict(environment="prod", prefix=one, verbs=["read"])] for one in "ab"),
        permissions=tuple([dict(right="read", key=one)] for one in "ab"))),
    Stored("rest putServiceAccount", "", "root", body("PUT", "service-accounts/{x}"),
           "service-accounts/{x}", dict(roles=ROLES, disabled=YES)),
    Stored("rest createServiceAccountKey", "", "root",
           body("POST", "service-accounts/{x}?action=update", create=True), "service-accounts/{x}",
           dict(roles=ROLES, disabled=YES)),
    Stored("rest createServiceAccountKey", "rotate", "root",
           body("POST", "service-accounts/{x}?action=rotate", grace_s=0), "service-accounts/{x}",
           dict(ttl_s=(7200, 9000)), newest_key, NEW_ACCOUNT),
    Stored("rest putProject", "", "root", body("PUT", "projects/{x}?force=true"), "projects/{x}",
           dict(environments=(["dev", "prod"], ["dev", "prod", "audited"]), approvals=(2, 3),
                review=(["prod"], ["dev", "prod"]), services=(["{x}-a"], ["{x}-b"]),
                service_environment=("dev", "prod"), emergencies=("any", "rollback"),
                git_review=(["prod"], []), owner=("{guest}",)), members),
    Stored("rest putProject", "", "root", body("PUT", "projects/{x}", git_review=["prod"]),
           "projects/{x}", dict(git_key=("a", "b")), members),
    Stored("rest addProjectKey", "rotate", "owner", body("POST", KEYS + "?action=rotate&key={x}"),
           PROJECT, dict(ttl_s=(7200, 9000)), project_key,
           create=body("POST", KEYS, name="{x}", environment="prod")),
    Stored("rest addProjectKey", "rotate", "owner",
           only("POST", KEYS + "?action=rotate&key={x}", {}),
           PROJECT, dict(origins=ORIGINS, environment=("dev", "prod")), project_key,
           create=body("POST", KEYS, **PUBLIC_KEY), carries=False),
    Stored("rest addProjectKey", "set", "owner", body("POST", KEYS + "?action=set&key={x}"),
           PROJECT, dict(origins=ORIGINS), project_key, create=body("POST", KEYS, **PUBLIC_KEY)),
    Stored("rest addProjectEnvironment", "", "owner",
           body("POST", PROJECT + "/environments", name="{x}", parent="dev"),
           PROJECT + "/environments", dict(ttl_s=(86400,)), preview),
    Stored("rest setProjectMetric", "", "owner", body("POST", PROJECT + "/metrics", name="m"),
           PROJECT + "/metrics", dict(kind=("share", "share"), limit=NUMBERS, margin=(0.1, 0.2),
                                      better=("higher", "lower"), always=(["dev"], ["audited"]))),
    Stored("rest putIssuer", "", "root", body("PUT", "issuers/i", url="{issuer}"), ISSUERS,
           dict(audience=("a", "b"), keys_url=("{keys_url}",), token=("a",), ca=("{ca_pem}",)),
           issuer, NO_ISSUER),
    Stored("rest putIssuer", "", "root", body("PUT", "issuers/i", url="{issuer}"), ISSUERS,
           dict(keys=("{jwks}",)), issuer, NO_ISSUER),
    Stored("rest putPrefixQuota", "", "root", body("PUT", "quotas/prefix/{x}"),
           "quotas?page_size=1000", QUOTA, named("items", "prefix")),
    Stored("rest putUserQuota", "", "root", body("PUT", "quotas/user/{x}"), "quotas?page_size=1000",
           dict(rate=QUOTA["rate"], burst=QUOTA["burst"]), named("items", "user"),
           (Request("PUT", "users/{x}", dict(roles=[])),)),
    Stored("rest changeSettings", "", "root",
           lambda fields: Request("POST", "settings", dict(settings=fields)), "settings",
           {"drafts-keep": (700, 900), "deliveries-keep-ms": (700000, 900000)},
           lambda found: [(one["name"], one["values"]) for one in found["settings"]]),
    Stored("rest acquireLock", "", "prod",
           body("POST", "locks/{x}:acquire", id="0" * 16, ttl_ms=86400000),
           "locks/{x}?project={project}&environment=prod", dict(value=("a", "b")),
           lambda found: found["holder"]["value"], carries=False)]

COMMANDS = [
    Stored("cli project set", "", "root", command("project set {x} --force"), "projects/{x}",
           options("--environments dev,prod | --environments dev,prod,audited",
                   "--review prod | --review dev,prod", "--approvals 2 | --approvals 3",
                   "--services {x}-a | --services {x}-b", "--git-review prod | --git-review ''",
                   "--service-environment dev | --service-environment prod",
                   "--emergencies any | --emergencies rollback"), members,
           (Request("PUT", "projects/{x}", dict(environments=["dev", "prod"])),)),
    Stored("cli project set", "", "root", command("project set {x} --git-review prod"),
           "projects/{x}", options("--git-key a | --git-key b"), lambda found: found["git_key"],
           (Request("PUT", "projects/{x}", {}),)),
    Stored("cli project key set", "", "owner", command("project key set {x}"), PROJECT,
           options("--origin https://a.test | --no-origins"), project_key,
           (Request("POST", KEYS, PUBLIC_KEY),)),
    Stored("cli project key rotate", "", "owner", command("project key rotate {x} --yes"), PROJECT,
           options("--ttl 2h | --ttl 3h"), project_key,
           (Request("POST", KEYS, dict(name="{x}", environment="prod")),)),
    Stored("cli project metric set", "", "owner", command("project metric set m"),
           PROJECT + "/metrics",
           options("--above 7 | --above 9", "--margin 1% | --margin 2%", "--always | --no-always",
                   "--higher-is-better | --lower-is-better")),
    Stored("cli project metric set", "kind", "owner", command("project metric set n --margin 1%"),
           PROJECT + "/metrics", options("--rate | --above 7", "--always-in dev | --no-always")),
    Stored("cli project metric set", "mean", "owner", command("project metric set {x} --margin 1"),
           PROJECT + "/metrics", options("--mean | --mean"), named("metrics")),
    Stored("cli environment add", "", "owner", command("environment add {x} --parent dev"),
           PROJECT + "/environments", options("--ttl 1d"), preview),
    Stored("cli environment set", "", "root", command("environment set {x}"), "environments/{x}",
           options("--parent default | --parent dev")),
    Stored("cli flag set", "", "developer", command("flag set {x}"), FLAG,
           options("--percentage 7 | --percentage 9", "--users a | --no-users",
                   "--rule plan=a | --no-rules", "--description a | --description b",
                   "--public | --no-public"), definition),
    Stored("cli flag set", "variants", "developer", command("flag set {x} --users a"), FLAG,
           options("--variant a=1 --variant b=2 --variant c=3 | --variant a=4 --variant b=5 "
                   "--variant c=6", "--default-variant a | --default-variant b",
                   "--off-variant b | --off-variant c", "--gets c | --gets b",
                   "--weights a=1,b=3 | --weights a=3,b=1"), definition),
    Stored("cli segment set", "", "developer", command("segment set {x}"), SEGMENT,
           options("--users a | --no-users", "--rule plan=a | --no-rules",
                   "--description a | --description b"), definition),
    Stored("cli secret configure", "", "developer", command("secret configure {x} --yes"),
           SECRET + "&metadata=true", options("max_versions=17 | max_versions=19",
                                              "check_required=true | check_required=false"),
           first=NEW_SECRET),
    Stored("cli secret patch", "", "developer", command("secret patch {x}"), SECRET,
           options("a=1 | a=2", "b=1 | b=2"), lambda found: found["data"], NEW_SECRET),
    Stored("cli pki replace", "", "root", command("pki replace {x} --force"), "pki/{x}",
           options("--common-name a | --common-name b", "--key-bits 384 | --key-bits 521",
                   "--ttl 700d | --ttl 900d"), ca, create=command("pki create {x}")),
    Stored("cli pki replace", "", "root", command("pki replace {x} --force"), "pki/{x}",
           options("--key-type ed25519 | --key-type ec"), lambda found: ca(found)[1],
           create=command("pki create {x}")),
    Stored("cli pki replace", "", "root", command("pki replace {x} --force"), "pki/{x}",
           options("--kind intermediate | --kind root"), lambda found: found["kind"],
           create=command("pki create {x}"), carries=False),
    Stored("cli pki allow", "", "root", command("pki allow {x} -e prod"), "pki/{x}",
           options("--names *.a.test | --names *.b.test", "--ips 10.0.0.0/8 | --ips 10.0.0.0/9",
                   "--wildcards", "--ttl 1h | --ttl 2h", "--max-ttl 17d | --max-ttl 19d"),
           lambda found: found["grants"], NEW_CA),
    Stored("cli service-account set", "", "root", command("service-account set {x}"),
           "service-accounts/{x}",
           options("--roles viewer@{project} | --roles auditor@{project}", "--disabled")),
    Stored("cli service-account key rotate", "", "root",
           command("service-account key rotate {x} --yes --grace 0"), "service-accounts/{x}",
           options("--key-ttl 2h | --key-ttl 3h"), newest_key, NEW_ACCOUNT),
    Stored("cli approle put", "", "root", command("approle put {x}"), "auth/approle/role/{x}",
           options("--ttl 700 | --ttl 900"), lambda found: found["data"],
           (Request("PUT", "users/{x}", dict(roles=[])),)),
    Stored("cli issuer add", "", "root", command("issuer add i {issuer}"), ISSUERS,
           options("--audience a | --audience b", "--keys-url {keys_url}", "--ca-file {ca_file}",
                   "--keys-token-file password"), issuer, NO_ISSUER),
    Stored("cli issuer add", "", "root", command("issuer add i {issuer}"), ISSUERS,
           options("--keys-file jwks.json"), issuer, NO_ISSUER),
    Stored("cli quota set prefix", "", "root", command("quota set prefix {x}"),
           "quotas?page_size=1000", options(*(f"--{one} 700 | --{one} 900" for one in (
               "max-keys", "max-bytes", "rate", "burst"))), named("items", "prefix")),
    Stored("cli quota set user", "", "root", command("quota set user {x}"), "quotas?page_size=1000",
           options("--rate 700 | --rate 900", "--burst 1700 | --burst 1900"),
           named("items", "user"), (Request("PUT", "users/{x}", dict(roles=[])),))]


def rotation(found: Any) -> Any:
    return [found[name] for name in ("database", "accounts", "every_seconds", "grace_seconds")]


# The database "main" and the rotation exist already. A write of a database logs in to it, and so
# shows that the password has stayed.
ROTATION = "rotations/prod/{rotated}?namespace={project}"
WITH_A_DATABASE = [
    Stored("rest putDatabase", "", "root", body("PUT", "databases/{x}"), "databases/{x}", dict(
        url=("{database}", "{database}&connect_timeout=59"), user=(ADMIN, ADMIN + "2"),
        password=(ADMIN_PASSWORD,) * 2,
        allow=({"{project}/dev": ["a"]}, {"{project}/dev": ["b"]}))),
    Stored("rest putRotation", "", "developer", body("PUT", ROTATION), ROTATION,
           dict(database=("main",) * 2, accounts=(["{account}"],) * 2, every=("7d", "9d"),
                grace=("7h", "9h")), rotation),
    Stored("cli database set", "", "root", command("database set {x}"), "databases/{x}", {
        **options("--url {database} | --url {database}&connect_timeout=59",
                  "--allow {project}/dev=a | --allow {project}/dev=b"),
        "admin": tuple(f"--admin {user} --admin-password-file {{password_file}}"
                       for user in (ADMIN, ADMIN + "2"))}),
    Stored("cli rotation set", "", "developer", command("rotation set {rotated}"), ROTATION,
           options("--database main | --database main", "--every 7d | --every 9d",
                   "--accounts {account} | --accounts {account}", "--grace 7h | --grace 9h"),
           rotation)]

# A config's type, a flag's switch and public mark, and a secret's settings outlast each write that
# brings a new value and does not name them. The new value waits in dev, or is an old version.
TEXT, RULES = "/v8=", flag(description="new")
IMPORT, PROMOTION = "import?environment=prod&format=", {"from": "dev", "to": "prod"}


def bringers(kind: str, key: str, value: Any, path: str) -> dict[str, Request]:
    """The writes that give a config or a flag a new value."""
    changes = [change(kind, key, value)]
    return {
        "rest applyChanges": Request("POST", "txn", dict(changes=changes)),
        "rest promote": Request("POST", "promote", {**PROMOTION, kind + "s": [key]}),
        "rest applyDirectory": Request("POST", "apply", dict(
            name="{x}", project="{project}", objects={kind + "s": {"prod/" + key: value}})),
        "rest importFile": Request("POST", IMPORT + "json&prefix={project}/", {"{x}": value})
        if kind == "config" else Request("POST", IMPORT + "flags",
                                         dict(flags={key: dict(value, state="ENABLED")})),
        "rest put" + kind.title(): Request("PUT", path, dict(value=value) if kind == "config"
                                           else value)}


def waiting(kind: str, key: str, value: Any) -> tuple[Request, ...]:
    return (Request("POST", "txn", dict(changes=[change(kind, key, value, "dev")])),)


def typed(fields: Fields) -> Request:
    values = dict(string="old", bytes="//4=", number=1)
    return Request("PUT", CONFIG, dict(fields, value=values[fields["type"]]))


def marked(fields: Fields) -> Request:
    return Request("PUT", FLAG, flag(kill=fields.get("switch") == "off",
                                     metadata=dict(public=fields.get("public", False))))


def marks(found: Any) -> Any:
    stored = found["definition"]
    return (bool(stored.get("kill")) or stored.get("enabled") is False,
            stored.get("metadata", {}).get("public", False))


def value_keepers() -> list[Stored]:
    config, name = "{project}/{x}", "{project}.{x}"
    of_configs = {
        **bringers("config", config, TEXT, CONFIG),
        "grpc /confman.v1.Configs/Set": Request("POST", "/confman.v1.Configs/Set", dict(
            key=config, environment="prod", value=TEXT), listener="grpc"),
        "cli config set": command("config set {x} " + TEXT)({}),
        "cli promote": command("promote {x} --from dev --to prod --yes")({})}
    of_flags = {
        **bringers("flag", name, RULES, FLAG),
        "rest publishDraft": Request("POST", "drafts/{id}:publish"),
        "rest rollBack": Request("POST", "rollback", dict(
            kind="flag", key=name, environment="prod", version=1)),
        "cli promote": command("promote --flag {x} --from dev --to prod --yes")({})}
    proposal = (Request("POST", "drafts", dict(changes=[change("flag", name, RULES)])),)
    was_on = (Request("PUT", FLAG, flag(description="old")),)
    promoted: list[tuple[str, Fields, Fields]] = [
        ("flag that is off in dev", dict(switch=("on", "off")), dict(kill=True)),
        ("flag", dict(public=YES), {})]
    return [
        *(Stored(operation, "config", "owner", only(*request), CONFIG, dict(type=("string", other)),
                 lambda found: found["type"], waiting("config", config, TEXT), typed, False)
          for operation, request in of_configs.items() for other in ("bytes", "number")),
        *(Stored(operation, "flag", "owner", only(*request), FLAG, dict(switch=("on", "off")),
                 lambda found: marks(found)[0], (*was_on, *waiting("flag", name, RULES)), marked,
                 False, proposal if operation == "rest publishDraft" else ())
          for operation, request in of_flags.items()),
        *(Stored(operation, title, "owner", only(*of_flags[operation]), FLAG, samples,
                 marks, waiting("flag", name, dict(RULES, **more)), marked, False)
          for operation in ("rest promote", "cli promote") for title, samples, more in promoted),
        Stored("rest putSecret", "", "developer", only("PUT", SECRET, dict(data=dict(a="2"))),
               SECRET + "&metadata=true", dict(max_versions=(17, 19)),
               lambda found: found["max_versions"], NEW_SECRET,
               create=body("POST", SECRET + "&action=configure"), carries=False)]


def switch(direction: str) -> Request:
    return Request("POST", "txn", dict(changes=[dict(
        op="switch_" + direction, kind="flag", key="{project}.{x}", environment=PREVIEW)]))


def placed(fields: Fields) -> Request:
    """The preview inherits from dev."""
    environment = "dev" if fields.get("inheritance") else PREVIEW
    return Request("PUT", "flags/{project}.{x}?environment=" + environment,
                   dict(percentage=fields.get("rules", 7)))


# Switching a flag off and on again leaves it as it was.
PREVIEW = "{project}.{preview}"
IN_PREVIEW = "flags/{project}.{x}?environment=" + PREVIEW
SWITCHES = [
    *(Stored(operation, "switch", "developer", update, IN_PREVIEW, {field: samples},
             lambda found: (found["audience"], found.get("from")), (), placed, False,
             (switch("off"),))
      for field, samples in dict(rules=NUMBERS, inheritance=YES).items()
      for operation, update in {
          "rest applyChanges": only(*switch("on")),
          "cli flag enable": only(*command("flag enable {x} -e {preview}")({}))}.items()),
    Stored("cli flag disable", "", "developer", command("flag disable {x}"), FLAG,
           options("--off-variant b | --off-variant c"), definition,
           (Request("PUT", FLAG, dict(variants=VARIANTS[0], defaultVariant="a")),))]
VALUES = value_keepers() + SWITCHES
