"""A request for every route and method of every protocol, and what the server owes each.

A row is a request that root is allowed to make, and `may` lists who else is. By default a row is
a write unless its method is GET, HEAD or LIST, counts against rate limits, needs a member that has
caught up, and fails without a quorum. The selections at the end of this file list the exceptions.
"""
import collections
import json
import os
import re

from lib.http_client import b64
from lib.node import ROOT

# Each of these users has one verb on configs and one on secrets, below the prefix "app.".
VERBS = {"read": ("read", "reveal"), "propose": ("propose", None), "approve": ("approve", None),
         "write": ("write", "write")}
READ, WRITE, SHOW = tuple(VERBS), ("write",), ("read", "write")
DRAFT, REVIEW = ("propose", "approve", "write"), ("approve", "write")
KNOWN = ("none", *VERBS)    # "none" has no role
ANY, ROOT_ONLY = ("nobody", *KNOWN), ()     # "nobody" sends no credential
FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")
E = "environment=prod"

# `protocol` is the name in the audit log. `first` holds the (method, path, body) of the requests
# by which root prepares for the row.
Row = collections.namedtuple("Row", "protocol route method path body may first")


def row(protocol, route, method, path, body, may, *first):
    return Row(protocol, route, method, path, body, may, first)


def table(path, pattern):
    """The matches of a pattern in a source file."""
    with open(os.path.join(ROOT, path), encoding="utf-8") as f:
        found = re.findall(pattern, f.read(), re.M)
    assert found, path
    return found


# Placeholders in paths and bodies: {t} is the name of the resource, {p} its prefix, {k} its key in
# base64, {lock} a lock below the prefix, {n} a new number and {r} the revision before `first`.
# {plain} is a new plain key below the prefix, in base64.
# {id}, {lease}, {held}, {leader} and {token} come from the answers to `first`.

CONFIG = ("PUT", "/v1/config/{t}?" + E, dict(value="v{n}"))
PLAIN = ("PUT", "/v1/keys/{t}", "v{n}")
FLAG_PUT = ("PUT", "/v1/flags/{t}?" + E, FLAG)
SECRET = ("PUT", "/v1/secrets/{t}?namespace=team", dict(data=dict(a="v{n}")))
ROTATION = "/v1/rotations/{t}?namespace=team"
CHANGE = dict(key="{t}", environment="prod", value="w{n}")
PROPOSE = ("POST", "/v1/drafts", dict(changes=[CHANGE]))
# Only one draft can be scheduled for a key.
PROPOSE_NEW = ("POST", "/v1/drafts", dict(changes=[dict(CHANGE, key="{t}-{n}")]))
RECORD = ("PUT", "/v1/directories/of-{t}", dict(objects=["config/prod/{t}"]))
ONE = "/v1/drafts/{id}"
ROLL = ("POST", "/v1/rollouts?" + E, dict(changes=[
    dict(kind="flag", key="{t}", value=dict(FLAG, defaultVariant="off"))]))
# After the abort, the leader writes no more.
ROLLED: tuple = (FLAG_PUT, ROLL, ("POST", "/v1/rollouts/{id}:abort", {}))
REGISTER = ("POST", "/v1/register", dict(service="{t}", port=80, id="i-{t}", ttl_s=86400))
JOINT = dict(service="{t}", port=80, id="of-{t}", ttl_s=86400)
PROJECT = ("PUT", "/v1/projects/store", dict(environments=["prod"]))
MEMBER = ("POST", PROJECT[1] + "/members", dict(user="some", role="viewer"))
KEYS = PROJECT[1] + "/keys"
SHARE = ("POST", PROJECT[1] + "/shares", {"kind": "secret", "name": "linked", "with": "mall{n}"})
METRIC = ("POST", PROJECT[1] + "/metrics", {"name": "failed", "kind": "rate", "margin": 0.01})
SHAREABLE = (PROJECT, ("PUT", "/v1/projects/mall{n}", dict(PROJECT[2], review=["prod"])),
             ("PUT", "/v1/secrets/prod/linked?namespace=store", dict(data=dict(a="v{n}"))))
OWN = PROJECT[1] + "/environments"
ISSUER = ("PUT", "/v1/issuers/k8s", dict(url="k8s", keys=json.dumps(dict(keys=[dict(
    kty="OKP", crv="Ed25519", x="11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo")]))))
LOCK, TURN = "/v1/locks/l{n}%s?project=store&" + E, dict(id="0123456789abcdef")
ACQUIRE = ("POST", LOCK % ":acquire", dict(TURN, ttl_ms=86400000, value="v{n}"))
CA = ("PUT", "/v1/pki/ca{n}", dict[str, str]())
GRANT = ("POST", CA[1] + "/grants", dict(project="store", environment="prod", names=["*.shop.svc"]))
CSR = json.loads(table("src/api/rest/spec/pki.api", r'{"csr": (".*")}')[0])
CERTIFICATE = ("POST", "/v1/certificates?project=store&" + E, dict(csr=CSR, ca="ca{n}"))
ADMIT = ("POST", "/v1/mesh/admit", dict(service="a"))
INSTANCE = dict(instance_id="default/{t}/127.0.0.1/i-{t}")


def of_rest(route, methods, path, body, may, *first):
    return [row("rest", route, m, path, body, may, *first) for m in methods.split()]


REST = [
    *of_rest("CONFIG_LIST", "GET HEAD", "/v1/config?prefix={p}&" + E, None, READ),
    *of_rest("CONFIG", "GET HEAD", "/v1/config/{t}?" + E, None, READ),
    *of_rest("CONFIG", "GET", "/v1/config/{t}?consistency=linearizable&" + E, None, READ),
    *of_rest("CONFIG", "PUT", CONFIG[1], CONFIG[2], WRITE),
    *of_rest("CONFIG", "DELETE", "/v1/config/{t}?" + E, None, WRITE, CONFIG),
    *of_rest("KEYS", "GET HEAD", "/v1/keys?prefix={p}", None, SHOW),
    *of_rest("KEYS", "POST", "/v1/keys",
             dict(changes=[dict(key_base64="{plain}", value_base64="", if_version=0)]), WRITE),
    *of_rest("KEY", "GET HEAD", "/v1/keys/{t}", None, SHOW, PLAIN),
    *of_rest("KEY", "PUT", *PLAIN[1:], WRITE),
    *of_rest("KEY", "DELETE", "/v1/keys/{t}", None, WRITE, PLAIN),
    *of_rest("SINKS", "GET HEAD", "/v1/sinks", None, ROOT_ONLY),
    *of_rest("SINK", "DELETE", "/v1/sinks/old", None, ROOT_ONLY,
             ("POST", "/v3/kv/put", dict(key=b64("confman/sink/old/status")))),
    *of_rest("SINK_FEED", "GET", "/v1/changes?flags=false&prefix={p}&" + E, None, READ),
    *of_rest("ENVIRONMENTS", "GET HEAD", "/v1/environments", None, READ),
    *of_rest("ENVIRONMENT", "GET HEAD", "/v1/environments/prod", None, READ),
    *of_rest("ENVIRONMENT", "PUT", "/v1/environments/new{n}", {}, ROOT_ONLY),
    *of_rest("ENVIRONMENT", "DELETE", "/v1/environments/old", None, ROOT_ONLY,
             ("PUT", "/v1/environments/old", {})),
    *of_rest("HISTORY", "GET HEAD", "/v1/history/{t}?" + E, None, READ),
    *of_rest("SCHEMAS", "GET HEAD", "/v1/schemas", None, READ),
    *of_rest("SCHEMA", "GET HEAD", "/v1/schemas/app.s", None, READ),
    *of_rest("SCHEMA", "PUT", "/v1/schemas/{t}", {}, ROOT_ONLY),
    *of_rest("SCHEMA", "POST", "/v1/schemas/app.s", dict(schema={}, value=1), READ),
    *of_rest("SCHEMA", "DELETE", "/v1/schemas/{t}", None, ROOT_ONLY,
             ("PUT", "/v1/schemas/{t}", {})),
    *of_rest("DIFF", "GET HEAD", "/v1/diff?key={t}&from=2&" + E, None, READ),
    *of_rest("TXN", "POST", "/v1/txn", dict(changes=[CHANGE]), WRITE),
    *of_rest("TXN", "POST", "/v1/txn",
             dict(changes=[CHANGE, dict(JOINT, kind="register")]), WRITE,
             ("POST", "/v1/register", JOINT)),
    *of_rest("TXN", "POST", "/v1/txn", dict(changes=[
        dict(kind="secret", namespace="team", path="{t}", data=dict(a="w{n}"))]), WRITE, SECRET),
    *of_rest("ROLLBACK", "POST", "/v1/rollback",
             dict(revision="{r}", key="{t}", environment="prod"), WRITE, CONFIG),
    *of_rest("PROMOTE", "POST", "/v1/promote",
             {"from": "default", "to": "prod", "configs": ["{t}"], "prune": True}, WRITE, CONFIG),
    *of_rest("RENAME", "POST", "/v1/rename", {"from": "{p}old{n}", "to": "{p}new{n}"}, WRITE,
             ("PUT", "/v1/config/{p}old{n}?" + E, dict(value=1))),
    *of_rest("GUARDS", "GET HEAD", "/v1/guards", None, ROOT_ONLY),
    *of_rest("GUARD", "GET HEAD", "/v1/guards/g", None, ROOT_ONLY),
    *of_rest("GUARD", "PUT", "/v1/guards/new{n}", {}, ROOT_ONLY),
    *of_rest("GUARD", "DELETE", "/v1/guards/old", None, ROOT_ONLY, ("PUT", "/v1/guards/old", {})),
    *of_rest("IMPORT", "POST", "/v1/import?format=json&prefix={p}&" + E, {"i{n}": 1}, WRITE),
    *of_rest("IMPORT", "POST", "/v1/import?format=flags&" + E,
             dict(flags={"{t}": dict(FLAG, variants=dict(on="v{n}", off=""))}), WRITE),
    *of_rest("IMPORT", "POST", "/v1/import?format=flags&replace=true&" + E,
             dict(flags={"{t}": FLAG}), ROOT_ONLY),
    *of_rest("EXPORT", "GET HEAD", "/v1/export?format=json&prefix={p}&" + E, None, READ),
    *of_rest("DOCUMENT", "GET HEAD", "/v1/document?prefix={p}&" + E, None, READ),
    # What all applications share has to be readable, too.
    *of_rest("SPRING", "GET HEAD", "/spring/{p}/prod", None, ROOT_ONLY),
    *of_rest("DRAFTS", "GET HEAD", "/v1/drafts", None, KNOWN),
    *of_rest("DRAFTS", "POST", *PROPOSE[1:], DRAFT),
    *of_rest("DRAFT", "GET HEAD", ONE, None, READ, PROPOSE),
    *of_rest("DRAFT", "GET", "/v1/drafts/99999999", None, DRAFT),
    *of_rest("DRAFT", "PUT", ONE, PROPOSE[2], REVIEW, PROPOSE),
    *of_rest("DRAFT", "POST", ONE + ":comment", dict(text="x"), DRAFT, PROPOSE),
    *of_rest("DRAFT", "POST", ONE + ":approve", {}, REVIEW, PROPOSE),
    *of_rest("DRAFT", "POST", ONE + ":reject", {}, REVIEW, PROPOSE),
    *of_rest("DRAFT", "POST", ONE + ":publish", {}, WRITE, PROPOSE),
    *of_rest("DRAFT", "POST", ONE + ":schedule", dict(at="2099-01-01T00:00:00Z"), WRITE,
             PROPOSE_NEW),
    *of_rest("DRAFT", "POST", ONE + ":cancel", {}, REVIEW, PROPOSE_NEW,
             ("POST", ONE + ":schedule", dict(at="2099-01-01T00:00:00Z"))),
    *of_rest("DRAFT", "DELETE", ONE, None, REVIEW, PROPOSE),
    *of_rest("ROLLOUTS", "GET HEAD", "/v1/rollouts", None, KNOWN),
    *of_rest("ROLLOUTS", "POST", ROLL[1] + "&dry_run=true", ROLL[2], WRITE, FLAG_PUT),
    *of_rest("ROLLOUT", "GET HEAD", "/v1/rollouts/{id}", None, READ, *ROLLED),
    *of_rest("ROLLOUT_CLIENTS", "GET HEAD", "/v1/rollouts/{id}/clients", None, READ, *ROLLED),
    *(row("rest", "ROLLOUT", "POST", "/v1/rollouts/{id}:" + verb, {}, may, *ROLLED)
      for verb, may in dict(pause=REVIEW, abort=REVIEW, approve=REVIEW, resume=WRITE,
                            next=WRITE).items()),
    *of_rest("AUDIT", "GET HEAD", "/v1/audit?local=true", None, ROOT_ONLY),
    *of_rest("REGIONS", "GET HEAD", "/v1/regions", None, KNOWN),
    *of_rest("REGIONS_ACTION", "GET HEAD", "/v1/regions:explain?address=10.0.0.1", None, KNOWN),
    *of_rest("REGIONS_ACTION", "POST", "/v1/regions:withdraw", None, ROOT_ONLY),
    *of_rest("REGION", "GET HEAD", "/v1/regions/eu:what-if-lost", None, ROOT_ONLY),
    *of_rest("REGION", "PUT", "/v1/regions/eu", dict(peers=["no-port"]), ROOT_ONLY),
    *of_rest("REGION", "POST", "/v1/regions/eu:drain", None, ROOT_ONLY),
    *of_rest("REGION", "POST", "/v1/regions/eu:drill", None, ROOT_ONLY),
    *of_rest("REGION", "DELETE", "/v1/regions/eu", None, ROOT_ONLY),
    *of_rest("CONFLICTS", "GET HEAD", "/v1/conflicts", None, KNOWN),
    *of_rest("CONFLICT", "GET HEAD DELETE", "/v1/conflicts/none", None, KNOWN),
    *of_rest("CONFLICT", "POST", "/v1/conflicts/none:restore", None, KNOWN),
    *of_rest("APPLY", "POST", "/v1/apply?force=true",
             dict(name="of-{t}", objects=dict(configs={"prod/{t}": "a{n}"})), WRITE),
    *of_rest("STATE", "GET", "/v1/state?prefix={p}&" + E, None, READ),
    *of_rest("DIRECTORY", "PUT", RECORD[1] + "{n}?force=true", RECORD[2], WRITE),
    *of_rest("DIRECTORY", "POST", RECORD[1], dict(changes=[CHANGE]), READ),
    *of_rest("FIGURES", "GET HEAD", "/v1/figures", None, KNOWN),
    *of_rest("MESH", "GET HEAD", "/v1/mesh", None, KNOWN),
    *of_rest("MESH_EXPLAIN", "GET HEAD", "/v1/mesh/explain?from=a&service=b", None, ROOT_ONLY),
    *of_rest("MESH_TRUST", "GET HEAD", "/v1/mesh/trust", None, ANY),
    *of_rest("MESH_INIT", "POST", "/v1/mesh/init", {}, ROOT_ONLY),
    *of_rest("MESH_ADMIT", *ADMIT, ROOT_ONLY),
    *of_rest("MESH_CERTIFICATE", "POST", "/v1/mesh/certificate", dict(service="a", csr="x"),
             ROOT_ONLY, ADMIT),
    *of_rest("MESH_REMOVE", "POST", "/v1/mesh/remove", dict(service="a"), ROOT_ONLY, ADMIT),
    *of_rest("MESH_REVOKE", "POST", "/v1/mesh/revoke", dict(serial="4" * 32), ROOT_ONLY),
    *of_rest("MESH_ROTATE", "POST", "/v1/mesh/rotate", {}, ROOT_ONLY),
    *of_rest("MESH_RENEW", "POST", "/v1/mesh/renew", {}, ROOT_ONLY),
    *of_rest("TIMELINE", "GET HEAD", "/v1/timeline", None, KNOWN),
    *of_rest("SEARCH", "GET HEAD", "/v1/search", None, KNOWN),
    *of_rest("WATCH", "GET", "/v1/watch?key={t}&" + E, None, READ),
    *of_rest("SUBSCRIBE", "GET", "/v1/subscribe?key={t}&" + E, None, READ),
    *of_rest("SAY", "POST", "/v1/subscribe/none", dict(type="ping"), KNOWN),
    *of_rest("DELIVERIES", "GET HEAD", "/v1/deliveries?key={t}&" + E, None, READ),
    *of_rest("CLUSTER", "GET HEAD", "/v1/cluster", None, KNOWN),
    *of_rest("DOCTOR", "GET HEAD", "/v1/doctor", None, KNOWN),
    *of_rest("SETTINGS", "GET HEAD", "/v1/settings", None, ROOT_ONLY),
    *of_rest("SETTINGS", "POST", "/v1/settings", dict(settings={"drafts-keep": 999}), ROOT_ONLY),
    *of_rest("SETTINGS_HISTORY", "GET HEAD", "/v1/settings/history", None, ROOT_ONLY),
    *of_rest("CLUSTER_CHANGE", "DELETE", "/v1/cluster/change", None, ROOT_ONLY),
    *of_rest("CLUSTER_FINALIZE", "POST", "/v1/cluster/finalize", None, ROOT_ONLY),
    *of_rest("CLUSTER_TRUST", "GET HEAD", "/v1/cluster/trust", None, ANY),
    *of_rest("CLUSTER_CA", "GET HEAD", "/v1/cluster/ca", None, KNOWN),
    *of_rest("CLUSTER_CA", "POST", "/v1/cluster/ca", {}, ROOT_ONLY),
    *of_rest("CLUSTER_CA_ROTATE", "POST", "/v1/cluster/ca/rotate", {}, ROOT_ONLY),
    *of_rest("CLUSTER_CA_FINISH", "POST", "/v1/cluster/ca/finish", {}, ROOT_ONLY),
    *of_rest("JOIN_TOKENS", "GET HEAD", "/v1/cluster/tokens", None, ROOT_ONLY),
    *of_rest("JOIN_TOKENS", "POST", "/v1/cluster/tokens", {}, ROOT_ONLY),
    *of_rest("JOIN_TOKEN", "DELETE", "/v1/cluster/tokens/000000000000", None, ROOT_ONLY),
    *of_rest("CLUSTER_JOIN", "POST", "/v1/cluster/join",
             dict(token="t", csr="c", name="n", host="localhost", peer_port=1), ANY),
    *of_rest("SNAPSHOT", "GET", "/v1/snapshot", None, ROOT_ONLY),
    *of_rest("SNAPSHOT_UPLOAD", "POST", "/v1/snapshot:upload", None, ROOT_ONLY),
    *of_rest("QUOTAS", "GET HEAD", "/v1/quotas", None, ROOT_ONLY),
    *of_rest("QUOTA_PREFIX", "PUT", "/v1/quotas/prefix/{t}", dict(max_keys=9), ROOT_ONLY),
    *of_rest("QUOTA_PREFIX", "DELETE", "/v1/quotas/prefix/{t}", None, ROOT_ONLY,
             ("PUT", "/v1/quotas/prefix/{t}", dict(max_keys=9))),
    *of_rest("QUOTA_USER", "PUT", "/v1/quotas/user/some", dict(rate=9999), ROOT_ONLY),
    *of_rest("QUOTA_USER", "DELETE", "/v1/quotas/user/some", None, ROOT_ONLY,
             ("PUT", "/v1/quotas/user/some", dict(rate=9999))),
    *of_rest("FLAGS", "GET HEAD", "/v1/flags?" + E, None, READ),
    *of_rest("FLAG", "GET HEAD", "/v1/flags/{t}?" + E, None, READ),
    *of_rest("FLAG", "PUT", *FLAG_PUT[1:], WRITE),
    *of_rest("FLAG", "DELETE", "/v1/flags/{t}?" + E, None, WRITE, FLAG_PUT),
    *of_rest("FLAG_EVALUATE", "POST", "/v1/flags/{t}:evaluate?" + E, {}, READ, FLAG_PUT),
    *of_rest("FLAG_EXPLAIN", "POST", "/v1/flags/{t}:explain?" + E, {}, READ, FLAG_PUT),
    *of_rest("SEGMENTS", "GET HEAD", "/v1/segments?" + E, None, READ),
    *of_rest("SEGMENT", "GET HEAD", "/v1/segments/{t}?history=true&" + E, None, READ),
    *of_rest("FLAG_USAGE", "POST", "/v1/flag-usage?" + E, dict(counts=dict(none=1)), KNOWN),
    *of_rest("OUTCOMES", "POST", "/v1/outcomes?" + E, {}, KNOWN),
    *of_rest("OFREP_ONE", "POST", "/ofrep/v1/evaluate/flags/{t}?" + E, {}, READ, FLAG_PUT),
    *of_rest("OFREP_ALL", "POST", "/ofrep/v1/evaluate/flags?" + E, {}, READ),
    *of_rest("OFREP_EVENTS", "GET", "/ofrep/v1/events?" + E, None, ROOT_ONLY),
    *of_rest("SECRETS", "GET HEAD", "/v1/secrets?namespace=team&prefix={p}", None, SHOW),
    *of_rest("SECRETS", "POST", "/v1/secrets?namespace=team&action=configure", dict(max_versions=9),
             ROOT_ONLY),
    *of_rest("SECRET", "GET HEAD", "/v1/secrets/{t}?namespace=team", None, SHOW),
    *of_rest("SECRET", "PUT", *SECRET[1:], WRITE),
    *of_rest("SECRET", "POST", "/v1/secrets/{t}?namespace=team&action=patch",
             dict(data=dict(b="{n}")), WRITE, SECRET),
    *of_rest("SECRET", "POST", "/v1/secrets/{t}?namespace=team&action=rollback", None, WRITE,
             SECRET, SECRET),
    *of_rest("SECRET", "DELETE", "/v1/secrets/{t}?namespace=team", None, WRITE, SECRET),
    *of_rest("DATABASES", "GET HEAD", "/v1/databases", None, ROOT_ONLY),
    *of_rest("DATABASE", "GET HEAD DELETE", "/v1/databases/main", None, ROOT_ONLY),
    *of_rest("DATABASE", "PUT", "/v1/databases/main", dict(allow={}), ROOT_ONLY),
    *of_rest("DATABASE", "POST", "/v1/databases/main?action=rotate", None, ROOT_ONLY),
    *of_rest("DATABASE", "POST", "/v1/databases/main?action=resume", None, ROOT_ONLY),
    *of_rest("ROTATIONS", "GET HEAD", "/v1/rotations", None, KNOWN),
    *of_rest("ROTATION", "GET HEAD", ROTATION, None, SHOW),
    *of_rest("ROTATION", "PUT", ROTATION, dict(database="main", accounts=["a", "b"]), WRITE),
    *of_rest("ROTATION", "POST", ROTATION + "&action=rotate", None, WRITE),
    *of_rest("ROTATION", "POST", ROTATION + "&action=confirm", None, WRITE),
    *of_rest("ROTATION", "DELETE", ROTATION, None, WRITE),
    *of_rest("CAN_I", "GET HEAD", "/v1/can-i?verb=read&resource=a", None, KNOWN),
    *of_rest("CAN_I", "GET", "/v1/can-i?user=root&verb=read&resource=a", None, ROOT_ONLY),
    *of_rest("WHO_CAN", "GET HEAD", "/v1/who-can?verb=read&resource=a", None, ROOT_ONLY),
    *of_rest("ME", "GET HEAD", "/v1/me", None, KNOWN),
    *of_rest("LOGIN", "GET HEAD", "/v1/login", None, ANY),
    *of_rest("LOGIN", "POST", "/v1/login", dict(user="person", password="pw"), ANY),
    *of_rest("LOGIN_OIDC", "GET", "/v1/login/oidc", None, ANY),
    *of_rest("LOGIN_BACK", "GET", "/v1/login/callback", None, ANY),
    *of_rest("LOGOUT", "POST", "/v1/logout", None, ANY),
    *of_rest("LOGOUT_OIDC", "GET", "/v1/logout/oidc", None, ANY),
    *of_rest("LOGOUT_OIDC", "POST", "/v1/logout/oidc", {}, ANY),
    *of_rest("ACCOUNTS", "GET HEAD", "/v1/service-accounts", None, ROOT_ONLY),
    *of_rest("ACCOUNT", "GET HEAD", "/v1/service-accounts/ci", None, ROOT_ONLY),
    *of_rest("ACCOUNT", "PUT", "/v1/service-accounts/new{n}", dict(roles=["read"]), ROOT_ONLY),
    *of_rest("ACCOUNT", "POST", "/v1/service-accounts/ci?action=key", {}, ROOT_ONLY),
    *of_rest("ACCOUNT", "DELETE", "/v1/service-accounts/old", None, ROOT_ONLY,
             ("PUT", "/v1/service-accounts/old", dict(roles=[]))),
    *of_rest("ISSUERS", "GET HEAD", "/v1/issuers", None, KNOWN),
    *of_rest("ISSUER", "PUT", *ISSUER[1:], ROOT_ONLY),
    *of_rest("ISSUER", "DELETE", ISSUER[1], None, ROOT_ONLY, ISSUER),
    *of_rest("CAS", "GET HEAD", "/v1/pki", None, KNOWN),
    *of_rest("CA", *CA, ROOT_ONLY),
    *of_rest("CA", "GET HEAD", CA[1], None, KNOWN, CA),     # The others are told of no such CA.
    *of_rest("CA", "DELETE", CA[1], None, ROOT_ONLY, CA),
    *of_rest("CA_GRANTS", *GRANT, ROOT_ONLY, PROJECT, CA),
    *of_rest("CA_GRANTS", "DELETE", GRANT[1] + "?project=store&" + E, None, ROOT_ONLY, PROJECT, CA,
             GRANT),
    *of_rest("CA_TRUST", "GET HEAD", CA[1] + "/trust", None, ANY, CA),
    *of_rest("CA_CRL", "GET HEAD", CA[1] + "/crl", None, ANY, CA),
    *of_rest("CERTIFICATES", "GET HEAD", "/v1/certificates", None, KNOWN),
    *of_rest("CERTIFICATES", *CERTIFICATE, ROOT_ONLY, PROJECT, CA, GRANT),
    *of_rest("CERTIFICATE_ACME", "POST", "/v1/certificates/acme", {}, KNOWN),   # only for keys
    *of_rest("CERTIFICATE_SERVED", "PUT", "/v1/certificates/served",
             dict(INSTANCE, certificate=""), WRITE, REGISTER),
    *of_rest("CERTIFICATE_REVOKE", "POST", "/v1/certificates/{id}/revoke", None, ROOT_ONLY, PROJECT,
             CA, GRANT, CERTIFICATE),
    *of_rest("NOTIFICATIONS", "GET HEAD", "/v1/notifications?project=store", None, ROOT_ONLY,
             PROJECT),
    # No target comes into being, so that nothing is sent anywhere.
    *of_rest("NOTIFICATIONS", "POST", "/v1/notifications", dict(url="none"), ROOT_ONLY),
    *of_rest("NOTIFICATION_TEST", "POST", "/v1/notifications/none:test", None, ROOT_ONLY),
    *of_rest("NOTIFICATION", "DELETE", "/v1/notifications/none", None, ROOT_ONLY),
    *of_rest("PROJECTS", "GET HEAD", "/v1/projects", None, KNOWN),
    *of_rest("PROJECT", "GET HEAD", PROJECT[1], None, ROOT_ONLY, PROJECT),
    *of_rest("PROJECT", "PUT", *PROJECT[1:], ROOT_ONLY),
    *of_rest("PROJECT", "DELETE", "/v1/projects/old", None, ROOT_ONLY,
             ("PUT", "/v1/projects/old", PROJECT[2])),
    *of_rest("PROJECT_METRICS", "GET HEAD", METRIC[1], None, ROOT_ONLY, PROJECT),
    *of_rest("PROJECT_METRICS", *METRIC, ROOT_ONLY, PROJECT),
    *of_rest("PROJECT_METRICS", "DELETE", METRIC[1] + "?metric=failed", None, ROOT_ONLY, PROJECT,
             METRIC),
    *of_rest("PROJECT_SHARES", "GET HEAD", SHARE[1], None, ROOT_ONLY, PROJECT),
    *of_rest("PROJECT_SHARES", *SHARE, ROOT_ONLY, *SHAREABLE),
    *of_rest("PROJECT_SHARES", "DELETE", SHARE[1] + "?kind=secret&name=linked&with=mall{n}", None,
             ROOT_ONLY, *SHAREABLE, SHARE),
    *of_rest("PROJECT_MEMBERS", "POST", *MEMBER[1:], ROOT_ONLY, PROJECT),
    *of_rest("PROJECT_MEMBERS", "DELETE", MEMBER[1] + "?user=some", None, ROOT_ONLY, PROJECT,
             MEMBER),
    *of_rest("PROJECT_KEYS", "POST", KEYS, dict(role="ci", name="k{n}"), ROOT_ONLY, PROJECT),
    *of_rest("PROJECT_KEYS", "DELETE", KEYS + "?key=old{n}", None, ROOT_ONLY, PROJECT,
             ("POST", KEYS, dict(role="ci", name="old{n}"))),
    *of_rest("PROJECT_ENVIRONMENTS", "GET HEAD", OWN, None, ROOT_ONLY, PROJECT),
    *of_rest("PROJECT_ENVIRONMENTS", "POST", OWN, dict(name="qa{n}", parent="prod"), ROOT_ONLY,
             PROJECT),
    *of_rest("PROJECT_ENVIRONMENTS", "DELETE", OWN + "?name=old{n}", None, ROOT_ONLY, PROJECT,
             ("POST", OWN, dict(name="old{n}", parent="prod"))),
    *of_rest("LOCKS", "GET HEAD", "/v1/locks", None, KNOWN),
    *of_rest("LOCK", "GET HEAD", LOCK % "", None, ROOT_ONLY, PROJECT),
    *of_rest("LOCK", "DELETE", LOCK % "", None, ROOT_ONLY, PROJECT, ACQUIRE),
    *of_rest("LOCK_ACQUIRE", *ACQUIRE, ROOT_ONLY, PROJECT),
    *of_rest("LOCK_RENEW", "POST", LOCK % ":renew", TURN, ROOT_ONLY, PROJECT, ACQUIRE),
    *of_rest("LOCK_RELEASE", "POST", LOCK % ":release", TURN, ROOT_ONLY, PROJECT, ACQUIRE),
    *of_rest("USERS", "GET HEAD", "/v1/users", None, ROOT_ONLY),
    *of_rest("USER", "GET HEAD", "/v1/users/some", None, ROOT_ONLY),
    *of_rest("USER", "PUT", "/v1/users/new{n}", dict(roles=["read"]), ROOT_ONLY),
    *of_rest("USER", "POST", "/v1/users/some?action=password", dict(password="x"), ROOT_ONLY),
    *of_rest("USER", "DELETE", "/v1/users/old", None, ROOT_ONLY,
             ("PUT", "/v1/users/old", dict(roles=[]))),
    *of_rest("ROLES", "GET HEAD", "/v1/roles", None, ROOT_ONLY),
    *of_rest("ROLE", "GET HEAD", "/v1/roles/some", None, ROOT_ONLY),
    *of_rest("ROLE", "PUT", "/v1/roles/new{n}", {}, ROOT_ONLY),
    *of_rest("ROLE", "POST", "/v1/roles/some?action=grant",
             dict(environment="e{n}", prefix="", verbs=["read"]), ROOT_ONLY),
    *of_rest("ROLE", "DELETE", "/v1/roles/old", None, ROOT_ONLY, ("PUT", "/v1/roles/old", {})),
    *of_rest("SEAL", "GET HEAD", "/v1/seal", None, KNOWN),
    *of_rest("SEAL_ACTION", "POST", "/v1/seal/rewrap", None, ROOT_ONLY),
    *of_rest("REGISTER", *REGISTER, WRITE),
    *of_rest("HEARTBEAT", "POST", "/v1/heartbeat", INSTANCE, WRITE, REGISTER),
    *of_rest("DEREGISTER", "POST", "/v1/deregister", INSTANCE, WRITE, REGISTER),
    *of_rest("MAINTENANCE", "PUT", "/v1/maintenance", INSTANCE, WRITE, REGISTER),
    *of_rest("SERVICES", "GET HEAD", "/v1/services", None, KNOWN),
    *of_rest("SERVICE", "GET HEAD", "/v1/services/{t}", None, SHOW),
    *of_rest("SERVICE", "GET", "/v1/services/{t}?consistency=linearizable", None, SHOW),
    *of_rest("SERVICE_EXPLAIN", "GET HEAD", "/v1/services/{t}:explain", None, SHOW),
    *of_rest("SD_PROMETHEUS", "GET HEAD", "/sd/prometheus?service={t}", None, SHOW),
    *of_rest("OPENAPI", "GET HEAD", "/v1/openapi.json", None, ANY),
    *of_rest("STATUS", "GET HEAD", "/v1/status", None, KNOWN),
]


def of_gateway(path, body, may, *first):
    return row("gateway", path, "POST", "/v3" + path, body, may, *first)


KEY, USER = "{k}", dict(name="some")
HANG = ("POST", "/v3/kv/put", dict(key=KEY, value="dg==", lease="{lease}"))
GRANTED = ("POST", "/v3/lease/grant", dict(TTL="86400"))
NAME = dict(name="{lock}")
GATEWAY = [
    of_gateway("/kv/range", dict(key=KEY), READ),
    of_gateway("/kv/put", dict(key=KEY, value="dg=="), WRITE),
    of_gateway("/kv/deleterange", dict(key=KEY), WRITE, CONFIG),
    of_gateway("/kv/txn", dict(compare=[dict(key=KEY, target="VERSION", version="0",
                                             result="GREATER")],
                               success=[dict(request_range=dict(key=KEY))]), READ),
    of_gateway("/kv/compaction", dict(revision="2"), ROOT_ONLY),
    of_gateway("/watch", dict(create_request=dict(key=KEY)), READ),
    of_gateway("/lease/grant", dict(TTL="86400"), KNOWN),
    of_gateway("/lease/revoke", dict(ID="{lease}"), WRITE, GRANTED, HANG),
    of_gateway("/kv/lease/revoke", dict(ID="{lease}"), WRITE, GRANTED, HANG),
    of_gateway("/lease/keepalive", dict(ID="{lease}"), WRITE, GRANTED, HANG),
    of_gateway("/lease/timetolive", dict(ID="{lease}", keys=True), READ, GRANTED, HANG),
    of_gateway("/kv/lease/timetolive", dict(ID="{lease}", keys=True), READ, GRANTED, HANG),
    of_gateway("/lease/leases", {}, ROOT_ONLY, GRANTED, HANG),
    of_gateway("/kv/lease/leases", {}, ROOT_ONLY, GRANTED, HANG),
    of_gateway("/cluster/member/add", dict(peerURLs=["nonsense"]), ROOT_ONLY),
    of_gateway("/cluster/member/remove", dict(ID="1"), ROOT_ONLY),
    of_gateway("/cluster/member/update", dict(ID="1", peerURLs=["http://127.0.0.1:1"]), ROOT_ONLY),
    of_gateway("/cluster/member/list", {}, KNOWN),
    of_gateway("/cluster/member/promote", dict(ID="1"), ROOT_ONLY),
    of_gateway("/maintenance/alarm", {}, KNOWN),
    of_gateway("/maintenance/alarm", dict(action="DEACTIVATE", alarm="NOSPACE"), ROOT_ONLY),
    of_gateway("/maintenance/status", {}, KNOWN),
    of_gateway("/maintenance/defragment", {}, ROOT_ONLY),
    of_gateway("/maintenance/hash", {}, ROOT_ONLY),
    of_gateway("/maintenance/hashkv", {}, ROOT_ONLY),
    of_gateway("/maintenance/snapshot", {}, ROOT_ONLY),
    of_gateway("/maintenance/transfer-leadership", dict(targetID="1"), ROOT_ONLY),
    of_gateway("/maintenance/downgrade", dict(action="VALIDATE", version="3.5.0"), ROOT_ONLY),
    of_gateway("/auth/enable", {}, ROOT_ONLY),
    of_gateway("/auth/status", {}, ANY),
    of_gateway("/auth/authenticate", dict(name="person", password="pw"), ANY),
    of_gateway("/auth/user/add", dict(name="new{n}", password="x"), ROOT_ONLY),
    of_gateway("/auth/user/get", USER, ROOT_ONLY),
    of_gateway("/auth/user/list", {}, ROOT_ONLY),
    of_gateway("/auth/user/delete", dict(name="old"), ROOT_ONLY,
               ("PUT", "/v1/users/old", dict(roles=[]))),
    of_gateway("/auth/user/changepw", dict(USER, password="x"), ROOT_ONLY),
    of_gateway("/auth/user/grant", dict(user="some", role="read"), ROOT_ONLY),
    of_gateway("/auth/user/revoke", dict(USER, role="read"), ROOT_ONLY,
               ("PUT", "/v1/users/some", dict(roles=["read"]))),
    of_gateway("/auth/role/add", dict(name="new{n}"), ROOT_ONLY),
    of_gateway("/auth/role/get", dict(role="some"), ROOT_ONLY),
    of_gateway("/auth/role/list", {}, ROOT_ONLY),
    of_gateway("/auth/role/delete", dict(role="old"), ROOT_ONLY, ("PUT", "/v1/roles/old", {})),
    of_gateway("/auth/role/grant", dict(name="some", perm=dict(key=KEY)), ROOT_ONLY),
    of_gateway("/auth/role/revoke", dict(role="some", key=KEY), ROOT_ONLY,
               ("POST", "/v3/auth/role/grant", dict(name="some", perm=dict(key=KEY)))),
    of_gateway("/lock/lock", NAME, WRITE),
    of_gateway("/lock/unlock", dict(key="{held}"), WRITE, ("POST", "/v3/lock/lock", NAME)),
    of_gateway("/election/campaign", dict(NAME, value="dg=="), WRITE),
    of_gateway("/election/proclaim", dict(leader="{leader}", value="dg=="), WRITE,
               ("POST", "/v3/election/campaign", dict(NAME, value="dg=="))),
    of_gateway("/election/leader", NAME, READ,
               ("POST", "/v3/election/campaign", dict(NAME, value="dg=="))),
    of_gateway("/election/observe", NAME, READ,
               ("POST", "/v3/election/campaign", dict(NAME, value="dg=="))),
    of_gateway("/election/resign", dict(leader="{leader}"), WRITE,
               ("POST", "/v3/election/campaign", dict(NAME, value="dg=="))),
    of_gateway("/auth/disable", {}, ROOT_ONLY),
]
GRPC_OF_PATH = dict(table("src/api/gateway/path.def", r'^PATH\("([^"]*)", "([^"]*)"\)'))
ETCD = [*(one._replace(protocol="etcd", path=GRPC_OF_PATH[one.route]) for one in GATEWAY
          if not one.route.startswith("/kv/lease/")),
        row("etcd", "/kv/rangestream", "POST", "/etcdserverpb.KV/RangeStream", dict(key=KEY), READ)]


def of_vault(op, method, path, body, may, *first):
    return row("vault", op, method, "/v1/" + path, body, may, *first)


DATA = dict(data=dict(a="v{n}"))
KV = ("POST", "/v1/team/data/{t}", DATA)
TRANSIT: tuple = ("POST", "/v1/transit/keys/app", {})
ROLE = ("POST", "/v1/auth/approle/role/r", dict(token_ttl=86400))
TOKEN: tuple = ("POST", "/v1/auth/token/create", {})
ACCESSOR = dict(secret_id_accessor="none")
# Route, methods, path, and who may besides root. The body is empty: the verdict comes before it.
MORE_OF_VAULT = """
UI_MOUNTS GET sys/internal/ui/mounts any
REPLICATION GET sys/replication/status any
HA_STATUS GET sys/ha-status known
KEY_STATUS GET sys/key-status
AUDIT GET,POST,DELETE sys/audit/file
AUDIT_HASH POST sys/audit-hash/file
REKEY GET,POST,DELETE sys/rekey/init
LEASES LIST sys/leases/lookup
LEASE_ACCOUNTS GET sys/leases/accounts known
LEASE_LOOKUP POST sys/leases/lookup known
LEASE_RENEW POST sys/leases/renew known
LEASE_REVOKE POST sys/leases/revoke known
LEASE_PREFIX POST sys/leases/revoke-prefix/database
OLD_RENEW POST sys/renew known
OLD_REVOKE POST sys/revoke known
OLD_PREFIX POST sys/revoke-prefix/database
PLUGINS GET sys/plugins/catalog
RANDOM POST sys/tools/random known
HASH POST sys/tools/hash known
MOUNT_TUNE GET,POST sys/mounts/team/tune
AUTHS GET sys/auth
AUTH GET,POST,DELETE sys/auth/other
AUTH_TUNE GET,POST sys/auth/jwt/tune
REMOUNT POST sys/remount
REMOUNT_STATUS GET sys/remount/status/1
POLICIES LIST sys/policies/acl
POLICY GET,POST,DELETE sys/policies/acl/p
OLD_POLICIES GET,LIST sys/policy
OLD_POLICY GET,POST,DELETE sys/policy/p
PASSWORD_POLICIES LIST sys/policies/password
PASSWORD_POLICY GET,POST,DELETE sys/policies/password/p
PASSWORD GET sys/policies/password/p/generate
CAPABILITIES_SELF POST sys/capabilities-self known
CAPABILITIES POST sys/capabilities
WRAP POST sys/wrapping/wrap known
UNWRAP POST sys/wrapping/unwrap any
WRAP_LOOKUP GET,POST sys/wrapping/lookup any
REWRAP POST sys/wrapping/rewrap known
IMPORT POST sys/import/team
IMPORT_RECORDS GET,POST sys/import-records
CUBBYHOLE GET,POST,DELETE,LIST cubbyhole/a known
KV1 GET,POST,DELETE,LIST kv/a
TOKEN_LOOKUP GET auth/token/lookup known
ACCESSOR_LOOKUP POST auth/token/lookup-accessor
ACCESSOR_RENEW POST auth/token/renew-accessor
ACCESSOR_REVOKE POST auth/token/revoke-accessor
REVOKE_ORPHAN POST auth/token/revoke-orphan
CREATE_ORPHAN POST auth/token/create-orphan
CREATE_BY_ROLE POST auth/token/create/r
ACCESSORS LIST auth/token/accessors
TOKEN_ROLE GET,POST,DELETE,LIST auth/token/roles/r
TOKEN_TIDY POST auth/token/tidy
APPROLE_ROLE_ID POST auth/approle/role/r/role-id
APPROLE_CUSTOM_ID POST auth/approle/role/r/custom-secret-id
APPROLE_FIELD GET,POST,DELETE auth/approle/role/r/token-ttl
APPROLE_TIDY POST auth/approle/tidy/secret-id
USERPASS_USER GET,POST,DELETE,LIST auth/userpass/users/u
USERPASS_PASSWORD POST auth/userpass/users/u/password
USERPASS_POLICIES POST auth/userpass/users/u/policies
JWT_LOGIN POST auth/jwt/login any
OIDC_URL POST auth/oidc/oidc/auth_url any
OIDC_CALLBACK GET auth/oidc/oidc/callback any
JWT_CONFIG GET,POST auth/jwt/config
JWT_ROLE GET,POST,DELETE,LIST auth/jwt/role/r
KUBERNETES_LOGIN POST auth/kubernetes/login any
KUBERNETES_CONFIG GET,POST auth/kubernetes/config
KUBERNETES_ROLE GET,POST,DELETE,LIST auth/kubernetes/role/r
TRANSIT_DATAKEY POST transit/datakey/wrapped/app
TRANSIT_HMAC POST transit/hmac/app
TRANSIT_SIGN POST transit/sign/app
TRANSIT_VERIFY POST transit/verify/app
TRANSIT_TRIM POST transit/keys/app/trim
TRANSIT_USAGE GET transit/keys/app/usage
TRANSIT_EXPORT GET transit/export/hmac-key/app
TRANSIT_BACKUP GET transit/backup/none
TRANSIT_RESTORE POST transit/restore
TRANSIT_RANDOM POST transit/random known
TRANSIT_HASH POST transit/hash known
TRANSIT_CACHE GET transit/cache-config
DB_CONFIG GET,POST,DELETE,LIST database/config/c
DB_RESET POST database/reset/c
DB_ROTATE_ROOT POST database/rotate-root/c
DB_ROLE GET,POST,DELETE,LIST database/roles/r
DB_CREDS GET database/creds/r
DB_STATIC_ROLE GET,POST,DELETE,LIST database/static-roles/s
DB_STATIC_CREDS GET database/static-creds/s
DB_ROTATE_ROLE POST database/rotate-role/s
PKI_ISSUE POST pki/issue/r
PKI_SIGN POST pki/sign/r
PKI_REVOKE POST pki/revoke
PKI_ROLE GET,POST,DELETE pki/roles/r
PKI_ROLE LIST pki/roles
PKI_CERTS LIST pki/certs
PKI_REVOKED LIST pki/certs/revoked
PKI_CERT GET pki/cert/01 any
PKI_RAW_CERT GET pki/cert/01/raw any
PKI_CRL_ROTATE GET pki/crl/rotate
PKI_CA GET pki/ca/pem any
PKI_CRL_CONFIG GET,POST pki/config/crl
PKI_TIDY POST pki/tidy
PKI_URLS GET,POST pki/config/urls
PKI_IMPORT POST pki/config/ca
PKI_SET_SIGNED POST pki/intermediate/set-signed
PKI_ROOT POST pki/root/generate/internal
PKI_ISSUER_ROOT POST pki/issuers/generate/root/internal
PKI_CSR POST pki/intermediate/generate/internal
PKI_ISSUER_CSR POST pki/issuers/generate/intermediate/internal
PKI_SIGN_CA POST pki/root/sign-intermediate
PKI_DELETE_ROOT DELETE pki/root
PKI_ISSUERS LIST pki/issuers any
PKI_ISSUER GET,POST,DELETE pki/issuer/default
PKI_ISSUER_CERT GET pki/issuer/default/pem any
PKI_ISSUER_CRL GET pki/issuer/default/crl any
"""


def more_of_vault():
    for line in MORE_OF_VAULT.strip().splitlines():
        op, methods, path, *who = line.split()
        for method in methods.split(","):
            yield of_vault(op, method, path, None,
                           dict(any=ANY, known=KNOWN)[who[0]] if who else ROOT_ONLY)


VAULT = [
    of_vault("HEALTH", "GET", "sys/health", None, ANY),
    of_vault("HEALTH", "HEAD", "sys/health", None, ANY),
    of_vault("SEAL_STATUS", "GET", "sys/seal-status", None, ANY),
    of_vault("LEADER", "GET", "sys/leader", None, ANY),
    of_vault("INIT_STATUS", "GET", "sys/init", None, ANY),
    of_vault("INIT", "POST", "sys/init", dict(secret_shares=1, secret_threshold=1), ROOT_ONLY),
    of_vault("UNSEAL", "POST", "sys/unseal", dict(key="AAAA"), ANY),
    of_vault("MOUNTS", "GET", "sys/mounts", None, ROOT_ONLY),
    of_vault("MOUNT", "GET", "sys/mounts/team", None, ROOT_ONLY),
    of_vault("MOUNT", "POST", "sys/mounts/new{n}", dict(type="kv", options=dict(version="2")),
             ROOT_ONLY),
    of_vault("MOUNT", "DELETE", "sys/mounts/old{n}", None, ROOT_ONLY,
             ("POST", "/v1/sys/mounts/old{n}", dict(type="kv", options=dict(version="2")))),
    of_vault("UI_MOUNT", "GET", "sys/internal/ui/mounts/team", None, SHOW),
    of_vault("TOKEN_SELF", "GET", "auth/token/lookup-self", None, KNOWN),
    of_vault("TOKEN_SELF", "POST", "auth/token/lookup-self", None, KNOWN),
    of_vault("TOKEN_LOOKUP", "POST", "auth/token/lookup", dict(token="{token}"), ROOT_ONLY,
             TOKEN),
    of_vault("TOKEN_RENEW_SELF", "POST", "auth/token/renew-self", {}, KNOWN),
    of_vault("TOKEN_RENEW", "POST", "auth/token/renew", dict(token="{token}"), ROOT_ONLY,
             TOKEN),
    of_vault("TOKEN_REVOKE_SELF", "POST", "auth/token/revoke-self", {}, KNOWN),
    of_vault("TOKEN_REVOKE", "POST", "auth/token/revoke", dict(token="{token}"), ROOT_ONLY,
             TOKEN),
    of_vault("TOKEN_CREATE", "POST", "auth/token/create", {}, KNOWN),
    of_vault("APPROLE_LOGIN", "POST", "auth/approle/login", dict(role_id="x", secret_id="y"), ANY),
    of_vault("APPROLES", "LIST", "auth/approle/role", None, ROOT_ONLY, ROLE),
    of_vault("APPROLE", "GET", "auth/approle/role/r", None, ROOT_ONLY, ROLE),
    of_vault("APPROLE", "POST", ROLE[1][4:], ROLE[2], ROOT_ONLY),
    of_vault("APPROLE", "DELETE", "auth/approle/role/r", None, ROOT_ONLY, ROLE),
    of_vault("APPROLE_ROLE_ID", "GET", "auth/approle/role/r/role-id", None, ROOT_ONLY, ROLE),
    of_vault("APPROLE_SECRET_ID", "POST", "auth/approle/role/r/secret-id", {}, ROOT_ONLY, ROLE),
    of_vault("APPROLE_SECRET_ID", "LIST", "auth/approle/role/r/secret-id", None, ROOT_ONLY, ROLE),
    of_vault("APPROLE_BY_SECRET_ID", "POST", "auth/approle/role/r/secret-id/destroy",
             dict(secret_id="x"), ROOT_ONLY, ROLE),
    of_vault("APPROLE_BY_ACCESSOR", "POST",
             "auth/approle/role/r/secret-id-accessor/destroy", ACCESSOR, ROOT_ONLY, ROLE),
    of_vault("USERPASS_LOGIN", "POST", "auth/userpass/login/person", dict(password="pw"), ANY),
    of_vault("TRANSIT_KEYS", "LIST", "transit/keys", None, ROOT_ONLY, TRANSIT),
    of_vault("TRANSIT_KEY", "GET", "transit/keys/app", None, ROOT_ONLY, TRANSIT),
    of_vault("TRANSIT_KEY", "POST", "transit/keys/new{n}", {}, ROOT_ONLY),
    of_vault("TRANSIT_KEY", "DELETE", "transit/keys/old", None, ROOT_ONLY,
             ("POST", "/v1/transit/keys/old", {}),
             ("POST", "/v1/transit/keys/old/config", dict(deletion_allowed=True))),
    of_vault("TRANSIT_ROTATE", "POST", "transit/keys/app/rotate", None, ROOT_ONLY, TRANSIT),
    of_vault("TRANSIT_CONFIG", "POST", "transit/keys/app/config", dict(deletion_allowed=True),
             ROOT_ONLY, TRANSIT),
    of_vault("TRANSIT_ENCRYPT", "POST", "transit/encrypt/app", dict(plaintext="eA=="), ROOT_ONLY,
             TRANSIT),
    of_vault("TRANSIT_DECRYPT", "POST", "transit/decrypt/app", dict(ciphertext="vault:v1:eA=="),
             ROOT_ONLY, TRANSIT),
    of_vault("TRANSIT_REWRAP", "POST", "transit/rewrap/app", dict(ciphertext="vault:v1:eA=="),
             ROOT_ONLY, TRANSIT),
    of_vault("CONFIG", "GET", "team/config", None, ROOT_ONLY),
    of_vault("CONFIG", "POST", "team/config", dict(max_versions=9), ROOT_ONLY),
    of_vault("DATA", "GET", "team/data/{t}", None, SHOW, KV),
    of_vault("DATA", "POST", "team/data/{t}", DATA, WRITE),
    of_vault("DATA", "PATCH", "team/data/{t}", DATA, WRITE, KV),
    of_vault("DATA", "DELETE", "team/data/{t}", None, WRITE, KV),
    of_vault("METADATA", "GET", "team/metadata/{t}", None, SHOW, KV),
    of_vault("METADATA", "POST", "team/metadata/{t}", dict(max_versions=9), WRITE, KV),
    of_vault("METADATA", "PATCH", "team/metadata/{t}", dict(max_versions=9), WRITE, KV),
    of_vault("METADATA", "DELETE", "team/metadata/{t}", None, WRITE, KV),
    of_vault("METADATA", "LIST", "team/metadata/", None, ROOT_ONLY),
    of_vault("DELETE", "POST", "team/delete/{t}", dict(versions=[1]), WRITE, KV),
    of_vault("UNDELETE", "POST", "team/undelete/{t}", dict(versions=[1]), WRITE, KV),
    of_vault("DESTROY", "POST", "team/destroy/{t}", dict(versions=[1]), WRITE, KV),
    of_vault("SUBKEYS", "GET", "team/subkeys/{t}", None, SHOW, KV),
    of_vault("PKI_ROLE", "PATCH", "pki/roles/r", {}, ROOT_ONLY),
    *more_of_vault(),
    of_vault("SEAL", "POST", "sys/seal", None, ROOT_ONLY),
    of_vault("ROTATE", "POST", "sys/rotate", None, ROOT_ONLY),
]


def of_consul(op, methods, path, body, may, *first):
    return [row("consul", op, m, "/v1/" + path, body, may, *first) for m in methods.split()]


WEB = ("PUT", "/v1/agent/service/register",
       dict(Name="{t}", ID="{t}", Port="{n}", Check=dict(TTL="1h")))
OTHER = ("PUT", "/v1/catalog/register",
         dict(Node="far", Address="10.0.0.9", SkipNodeUpdate=True,
              Service=dict(Service="{t}", ID="{t}", Port="{n}")))
SESSION: tuple = ("PUT", "/v1/session/create", {})
QUERY = ("POST", "/v1/query", dict(Name="q{n}", Service=dict(Service="web")))
CONSUL_KEY = ("PUT", "/v1/kv/{t}", "v{n}")
# Lists leave out what who asks may not see, so that everybody is answered.
CONSUL = [
    *of_consul("AGENT_SELF", "GET", "agent/self", None, KNOWN),
    *of_consul("AGENT_MEMBERS", "GET", "agent/members", None, KNOWN),
    *of_consul("AGENT_VERSION", "GET", "agent/version", None, KNOWN),
    *of_consul("AGENT_SERVICES", "GET", "agent/services", None, ANY),
    *of_consul("AGENT_CHECKS", "GET", "agent/checks", None, ANY),
    *of_consul("AGENT_MAINTENANCE", "PUT", "agent/maintenance?enable=false", None, ROOT_ONLY),
    *of_consul("AGENT_FORCE_LEAVE", "PUT", "agent/force-leave/dead", None, ROOT_ONLY,
               ("PUT", "/v1/catalog/register", dict(
                   Node="dead", Address="10.0.0.8",
                   Check=dict(CheckID="serfHealth", Name="Serf", Status="critical")))),
    *of_consul("SERVICE_REGISTER", "PUT", WEB[1][4:], WEB[2], WRITE),
    *of_consul("SERVICE_DEREGISTER", "PUT GET", "agent/service/deregister/{t}", None, WRITE, WEB),
    *of_consul("SERVICE_MAINTENANCE", "PUT", "agent/service/maintenance/{t}?enable=true", None,
               WRITE, WEB),
    *of_consul("AGENT_SERVICE", "GET", "agent/service/{t}", None, SHOW, WEB),
    *of_consul("AGENT_HEALTH_ID", "GET", "agent/health/service/id/hid.k", None, ANY),
    *of_consul("AGENT_HEALTH_NAME", "GET", "agent/health/service/name/hid.k", None, ANY),
    *of_consul("CHECK_REGISTER", "PUT", "agent/check/register",
               dict(Name="c{n}", ServiceID="{t}", TTL="1h"), WRITE, WEB),
    *of_consul("CHECK_DEREGISTER", "PUT GET", "agent/check/deregister/service:{t}", None, WRITE,
               WEB),
    *of_consul("CHECK_PASS", "PUT GET", "agent/check/pass/service:{t}", None, WRITE, WEB),
    *of_consul("CHECK_WARN", "PUT GET", "agent/check/warn/service:{t}", None, WRITE, WEB),
    *of_consul("CHECK_FAIL", "PUT GET", "agent/check/fail/service:{t}", None, WRITE, WEB),
    *of_consul("CHECK_UPDATE", "PUT", "agent/check/update/service:{t}", dict(Status="passing"),
               WRITE, WEB),
    *of_consul("CATALOG_REGISTER", "PUT", OTHER[1][4:], OTHER[2], WRITE),
    *of_consul("CATALOG_DEREGISTER", "PUT", "catalog/deregister", dict(Node="far", ServiceID="{t}"),
               WRITE, OTHER),
    *of_consul("CATALOG_DATACENTERS", "GET", "catalog/datacenters", None, ANY),
    *of_consul("CATALOG_NODES", "GET", "catalog/nodes", None, ANY),
    *of_consul("CATALOG_SERVICES", "GET", "catalog/services", None, ANY),
    *of_consul("CATALOG_SERVICE", "GET", "catalog/service/hid.k", None, ANY),
    *of_consul("CATALOG_NODE", "GET", "catalog/node/confman", None, ANY),
    *of_consul("CATALOG_NODE_SERVICES", "GET", "catalog/node-services/confman", None, ANY),
    *of_consul("HEALTH_SERVICE", "GET", "health/service/hid.k", None, ANY),
    *of_consul("HEALTH_SERVICE", "GET", "health/service/hid.k?consistent", None, ANY),
    *of_consul("HEALTH_NODE", "GET", "health/node/confman", None, ANY),
    *of_consul("HEALTH_CHECKS", "GET", "health/checks/hid.k", None, ANY),
    *of_consul("HEALTH_STATE", "GET", "health/state/any", None, ANY),
    *of_consul("STATUS_LEADER", "GET", "status/leader", None, ANY),
    *of_consul("STATUS_PEERS", "GET", "status/peers", None, ANY),
    *of_consul("KV", "GET", "kv/{t}", None, SHOW, CONSUL_KEY),
    *of_consul("KV", "GET", "kv/{t}?stale", None, SHOW, CONSUL_KEY),
    *of_consul("KV", "GET", "kv/?recurse", None, ANY),
    *of_consul("KV", "PUT", CONSUL_KEY[1][4:], CONSUL_KEY[2], WRITE),
    *of_consul("KV", "DELETE", "kv/{t}", None, WRITE, CONSUL_KEY),
    *of_consul("TXN", "PUT", "txn", [dict(KV=dict(Verb="set", Key="{t}", Flags="{n}"))], WRITE),
    *of_consul("SESSION_CREATE", "PUT", SESSION[1][4:], SESSION[2], ROOT_ONLY),
    *of_consul("SESSION_DESTROY", "PUT", "session/destroy/{id}", None, ROOT_ONLY, SESSION),
    *of_consul("SESSION_RENEW", "PUT", "session/renew/{id}", None, ROOT_ONLY, SESSION),
    *of_consul("SESSION_INFO", "GET", "session/info/{id}", None, ROOT_ONLY, SESSION),
    *of_consul("SESSION_NODE", "GET", "session/node/confman", None, ANY),
    *of_consul("SESSION_LIST", "GET", "session/list", None, ANY),
    *of_consul("QUERIES", "GET", "query", None, ANY),
    *of_consul("QUERIES", "POST", QUERY[1][4:], QUERY[2], ROOT_ONLY),
    *of_consul("QUERY", "GET DELETE", "query/{id}", None, ROOT_ONLY, QUERY),
    *of_consul("QUERY", "PUT", "query/{id}", QUERY[2], ROOT_ONLY, QUERY),
    *of_consul("QUERY_EXECUTE", "GET", "query/{id}/execute", None, ANY, QUERY),
    *of_consul("QUERY_EXPLAIN", "GET", "query/{id}/explain", None, ROOT_ONLY, QUERY),
    *of_consul("EVENT_FIRE", "PUT", "event/fire/{t}", None, WRITE),
    *of_consul("EVENT_LIST", "GET", "event/list?name={t}", None, SHOW),
]


def of_eureka(op, methods, path, body, may, *first):
    return [row("eureka", op, m, "/eureka/" + path, body, may, *first) for m in methods.split()]


JOIN = ("POST", "/eureka/apps/{t}", dict(instance=dict(
    instanceId="h:{t}:1", hostName="h", app="{t}", ipAddr="10.0.0.6", metadata=dict(n="{n}"),
    dataCenterInfo=dict(name="MyOwn"), leaseInfo=dict(durationInSecs=86400))))
JOINED = "apps/{t}/h:{t}:1"
EUREKA = [
    *of_eureka("APPS", "GET HEAD", "apps", None, KNOWN),
    *of_eureka("DELTA", "GET HEAD", "apps/delta", None, KNOWN),
    *of_eureka("APP", "GET HEAD", "apps/{t}", None, SHOW),
    *of_eureka("INSTANCE", "GET HEAD", JOINED, None, SHOW, JOIN),
    *of_eureka("ANY_APP", "GET HEAD", "instances/h:hid.k:1", None, KNOWN),
    *of_eureka("VIP", "GET HEAD", "vips/hid.k", None, KNOWN),
    *of_eureka("SVIP", "GET HEAD", "svips/hid.k", None, KNOWN),
    *of_eureka("REGISTER", "POST", JOIN[1][8:], JOIN[2], WRITE),
    *of_eureka("RENEW", "PUT", JOINED, None, WRITE, JOIN),
    *of_eureka("OVERRIDE", "PUT", JOINED + "/status?value=OUT_OF_SERVICE", None, WRITE, JOIN),
    *of_eureka("RESTORE", "DELETE", JOINED + "/status", None, WRITE, JOIN,
               ("PUT", "/eureka/" + JOINED + "/status?value=DOWN", None)),
    *of_eureka("METADATA", "PUT", JOINED + "/metadata?a={n}", None, WRITE, JOIN),
    *of_eureka("CANCEL", "DELETE", JOINED, None, WRITE, JOIN),
]


def of_grpc(protocol, path, may, message=b"", *first):
    """`message` is bytes, or a function that makes them from the name of the resource."""
    return row(protocol, path.split("/", 1)[1].split(".")[-1], "POST", path, message, may, *first)


def field(number, value):
    """A string field of a protobuf message."""
    return bytes([number << 3 | 2, len(value)]) + value.encode()


def of_own(path, may, scope, more=b"", *first):
    """A request about one resource, or for List about its prefix."""
    return of_grpc("grpc", "/confman.v1." + path, may, lambda name: field(
        1, name[:4] if path.endswith("List") else name) + field(2, scope) + more, *first)


ADS = "/envoy.service.discovery.v3.AggregatedDiscoveryService/"
CLUSTERS = "type.googleapis.com/envoy.config.cluster.v3.Cluster"
GRPC = [
    *(of_grpc("flagd", "/flagd.evaluation.v%d.Service/Resolve%s" % (v, kind), READ,
              lambda name: field(1, name))
      for v in (1, 2) for kind in ("Boolean", "String", "Float", "Int", "Object")),
    *(of_grpc("flagd", "/flagd." + path, ROOT_ONLY) for path in (
        "evaluation.v1.Service/ResolveAll", "evaluation.v1.Service/EventStream",
        "evaluation.v2.Service/EventStream", "sync.v1.FlagSyncService/SyncFlags",
        "sync.v1.FlagSyncService/FetchAllFlags", "sync.v1.FlagSyncService/GetMetadata")),
    of_own("Configs/Get", READ, "prod"),
    of_own("Configs/List", READ, "prod"),
    of_own("Configs/Set", WRITE, "prod", field(3, "by gRPC")),
    of_own("Configs/Delete", WRITE, "prod", b"", CONFIG),
    of_grpc("grpc", "/confman.v1.Configs/Watch", READ,
            lambda name: field(1, name) + field(3, "prod")),
    of_own("Secrets/Get", SHOW, "team", b"", SECRET),
    of_own("Secrets/List", SHOW, "team"),
    of_own("Secrets/Set", WRITE, "team", field(3, '{"a": "b"}')),
    of_own("Secrets/Delete", WRITE, "team", b"", SECRET),
    of_grpc("health", "/grpc.health.v1.Health/Check", ANY),
    of_grpc("health", "/grpc.health.v1.Health/Watch", ANY),
    *(of_grpc("health", "/grpc.reflection.%s.ServerReflection/ServerReflectionInfo" % version, ANY,
              field(1, "")) for version in ("v1", "v1alpha")),
    of_grpc("xds", ADS + "StreamAggregatedResources", KNOWN, field(4, CLUSTERS)),
    of_grpc("xds", ADS + "DeltaAggregatedResources", KNOWN, field(2, CLUSTERS)),
]


def of_mcp(tool, may, *first, **arguments):
    return row("mcp", tool, "POST", "/mcp", dict(
        jsonrpc="2.0", id=1, method="tools/call", params=dict(name=tool, arguments=arguments)),
        may, *first)


MCP = [
    of_mcp("find_configs", READ, prefix="{p}", environment="prod"),
    of_mcp("read_config", READ, CONFIG, key="{t}", environment="prod"),
    of_mcp("config_history", READ, key="{t}", environment="prod"),
    of_mcp("compare_configs", READ, key="{t}", environment="prod", **{"from": 2}),
    of_mcp("list_environments", READ),
    of_mcp("find_flags", READ, environment="prod"),
    of_mcp("explain_flag", READ, FLAG_PUT, name="{t}", environment="prod"),
    of_mcp("who_runs", READ, key="{t}", environment="prod"),
    of_mcp("who_changed", ROOT_ONLY, prefix="confman/kv/hid.", limit=2),
    of_mcp("list_services", KNOWN),
    of_mcp("explain_service", SHOW, name="{t}"),
    of_mcp("list_secrets", SHOW, prefix="{p}", namespace="team"),
    of_mcp("list_drafts", KNOWN),
    of_mcp("read_draft", READ, PROPOSE, id="{id}"),
    of_mcp("propose_change", DRAFT, title="t", changes=[CHANGE]),
    of_mcp("publish_draft", WRITE, PROPOSE, id="{id}"),
]

ROWS = [*REST, *GATEWAY, *ETCD, *VAULT, *CONSUL, *EUREKA, *GRPC, *MCP]

# DNS has no route table and no credentials: the server's --dns-user asks. These are the forms of
# names that reveal a service called {t} with the address 10.0.0.{a}.
DNS = [("{t}.service.consul", "A"), ("{t}.svc", "SRV"), ("{t}.svc", "TXT"),
       ("blue.{t}.service.consul", "A"), ("_{t}._tcp.service.consul", "SRV"),
       ("{t}-host.node.consul", "A"), ("{a}.0.0.10.in-addr.arpa", "PTR")]


def label(one):
    name = one.route if one.protocol in ("mcp", "etcd") else one.path
    return "%s %s %s" % (one.protocol, one.method, name)


class Selection:
    """Rows, given by protocol as patterns of "ROUTE" or "ROUTE:METHOD". `etcd` covers the gateway
    too, and GET covers HEAD."""

    def __init__(self, **patterns):
        self.labels = set()
        for protocol, words in patterns.items():
            for word in words.split():
                route, _, method = word.partition(":")
                found = {label(one) for one in ROWS
                         if one.protocol.replace("gateway", "etcd") == protocol and
                         re.fullmatch(route, one.route) and
                         re.fullmatch(method or ".*", one.method.replace("HEAD", "GET"))}
                assert found, "no row matches %s %s" % (protocol, word)
                self.labels |= found

    def __contains__(self, one):
        return label(one) in self.labels


# The row of ROLLOUTS is a dry run. Renewals of leases and sessions do not enter the log.
READS_BY_POST = Selection(
    rest="(SCHEMA|DIRECTORY):POST FLAG_(EVALUATE|EXPLAIN|USAGE) OFREP_.* SAY ROLLOUTS:POST "
         "LOCK_RENEW OUTCOMES",
    etcd="/kv/range.* /kv/txn /watch .*/(keepalive|timetolive|leases|list|get|status) "
         "/maintenance/(defragment|hash.*|snapshot|downgrade) /election/(leader|observe)",
    vault="AUDIT_HASH .*RANDOM .*HASH CAPABILITIES.* TOKEN_SELF .*LOOKUP "
          "TRANSIT_(DECRYPT|HMAC|SIGN|VERIFY) PKI_(TIDY|CRL_CONFIG)",
    consul="SESSION_RENEW", flagd=".*", xds=".*", health=".*", grpc=".*/(Get|List|Watch)",
    mcp="(?!propose_change|publish_draft).*")
WRITES_BY_GET = Selection(consul=".*_DEREGISTER CHECK_(PASS|WARN|FAIL)", vault="OIDC_CALLBACK")


def writes(one):
    if one.route == "/maintenance/alarm":
        return bool(one.body)
    return one in WRITES_BY_GET or not (one.method in ("GET", "HEAD", "LIST") or
                                        one in READS_BY_POST)


# Removing what does not exist succeeds for every caller.
IDEMPOTENT = Selection(consul="CATALOG_DEREGISTER")

# The answer stays open, and carries changes.
STREAMS = Selection(rest="WATCH SUBSCRIBE OFREP_EVENTS", etcd="/watch /election/observe",
                    grpc="Configs/Watch", flagd=".*/(EventStream|SyncFlags)", xds=".*")
DOWNLOADS = Selection(rest="SNAPSHOT", etcd="/maintenance/snapshot")
# As in Consul, the answer has an X-Consul-Index, but the request never waits for a change.
NEVER_BLOCKS = Selection(consul="QUERY_(EXECUTE|EXPLAIN)")
# The request waits while another caller holds the lock.
LOCKS = Selection(etcd="/lock/lock /election/campaign")

# Rate limits leave out what keeps clients and the cluster alive, and what an operator needs to end
# an overload: renewals, status, health, logins, members, regions, users and quotas.
NOT_RATE_LIMITED = Selection(
    rest="SAY HEARTBEAT STATUS CLUSTER.* QUOTA.* LOG(IN|OUT).* LOCK_(RENEW|RELEASE) "
         "JOIN_TOKENS? DOCTOR SEAL:GET USERS? ROLES? ME ACCOUNT:(PUT|POST|DELETE) SNAPSHOT "
         "MESH_(TRUST|CERTIFICATE) REGIONS? REGIONS_ACTION:POST ROLLOUT:POST OPENAPI SETTINGS",
    etcd=".*/lease/(revoke|keepalive) /cluster/.* /auth/.* /lock/unlock /election/resign "
         "/maintenance/(alarm|status|defragment|snapshot|transfer-leadership|downgrade)",
    vault="HEALTH SEAL_STATUS LEADER UNSEAL TOKEN_(RENEW|REVOKE)_SELF",
    consul="CHECK_(PASS|WARN|FAIL|UPDATE) SESSION_(RENEW|DESTROY) STATUS_.* "
           "AGENT_(SELF|MEMBERS|VERSION)",
    eureka="RENEW", health=".*")

# Reads that count against no limit on confman/: those of plain keys, and those that are limited
# only by user.
NO_PREFIX = Selection(
    etcd=".*", xds=".*",
    rest="KEYS? DIRECTOR.* REGIONS_ACTION FIGURES CAN_I WHO_CAN PROJECTS FLAG_USAGE ROTATIONS "
         "ISSUERS LOCKS OUTCOMES CAS? CA_(TRUST|CRL) CERTIFICATES",
    vault="(INIT|HA|REMOUNT)_STATUS UI_MOUNTS? REPLICATION AUDIT REKEY PLUGINS .*RANDOM .*HASH "
          "AUTHS? .*_TUNE .*POLIC(Y|IES) PASSWORD CAPABILITIES.* .*LOOKUP TOKEN_SELF ACCESSORS "
          "CUBBYHOLE (JWT|KUBERNETES)_CONFIG TRANSIT_CACHE LEASES DB_.*CREDS IMPORT_RECORDS "
          "LEASE_ACCOUNTS PKI_.*")

# These are counted only if they change the status of a check.
HEARTBEATS = Selection(consul="CHECK_(PASS|WARN|FAIL|UPDATE)")

# A member answers these before it has caught up, because they are about the member itself.
STATELESS = Selection(health=".*", etcd="/maintenance/status", rest="STATUS")

# Discovery works without a quorum (discovery.md). So do streams, a member's status, and reads of
# everything but secrets, users and Consul's keys, which are served from the member's own state.
WITHOUT_QUORUM = Selection(
    rest="REGISTER HEARTBEAT DEREGISTER MAINTENANCE SD_PROMETHEUS SAY OFREP_.* FLAG_.* LOGOUT "
         "OUTCOMES "
         "MESH_CERTIFICATE SCHEMA:POST (?!CAN_I|WHO_CAN|SECRET|USER|ROLE|ACCOUNT|SINK|DATABASE|"
         "LOCK|ROTATION|SETTINGS_|SNAPSHOT|STATE).*:GET "
         "REGION.* CONFLICT",   # refused at once, since the cluster is not a region
    etcd="/watch /maintenance/(status|snapshot|defragment|hash|hashkv|downgrade) "
         "/cluster/member/list",
    vault="HEALTH SEAL_STATUS LEADER UNSEAL",
    consul="AGENT_(?!FORCE_LEAVE).* SERVICE_.* CHECK_.* CATALOG_(DATACENTERS|NODE.*|SERVICE.*) "
           "HEALTH_.* STATUS_.* EVENT_LIST QUER.*:GET",
    eureka="(?!METADATA).*", flagd=".*", xds=".*", health=".*", grpc="Configs/(Get|List|Watch)",
    mcp="(?!list_secrets|propose_change|publish_draft|who_changed).*")

# The reads that work while the CORRUPT alarm is raised: discovery, renewals, watches of changes,
# and what an operator needs to replace a member.
WITH_CORRUPT_ALARM = Selection(
    rest="REGION.* FIGURES MESH.* TIMELINE WATCH SAY CLUSTER.* DOCTOR JOIN_TOKENS SNAPSHOT QUOTAS "
         "OFREP_EVENTS ME LOG(IN|OUT).* USERS? ROLES? SEAL SERVICE.* SD_PROMETHEUS OPENAPI STATUS "
         "SUBSCRIBE SETTINGS.*", grpc="Configs/Watch",
    etcd="/watch .*/lease/.* /cluster/.* /maintenance/.* /auth/.*",
    vault="HEALTH SEAL_STATUS LEADER", consul="(AGENT|CATALOG|HEALTH|STATUS|QUER).* SESSION_RENEW",
    eureka=".*", flagd=".*/EventStream", health=".*", xds=".*", mcp="list_services explain_service")


def is_available(one):
    if re.search("consistency=linearizable|[?]consistent", one.path):
        return False
    return one.path.endswith("?stale") or one in WITHOUT_QUORUM
