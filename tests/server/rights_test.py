"""Who may ask what: every route and method of every door, as users with one right to one prefix,
and whether the store changed by it. Prints the table.

A row is a request that root may make; its `may` says who else. Where it speaks of a thing, that is
one below the prefix `app.` first, then one elsewhere, and one elsewhere that is not there: nobody
but root may that, and he is told the same of both. Who is refused has changed nothing and seen
nothing. A route or method of route.def, path.def and the .proto texts that has no row fails.
"""
import base64
import collections
import http.client
import json
import os
import re
import subprocess
import sys
import tempfile
import unittest

import grpc
import pytest

from lib.node import ROOT, confman_only, free_port, wait_until
from lib.vault import vault_node

pytestmark = pytest.mark.check

VERBS = {"read": ("read", "reveal"), "propose": ("propose", None), "approve": ("approve", None),
         "write": ("write", "write")}
USERS = ("nobody", "none", "taken", *VERBS, "root")     # taken: had write until the request came
READ, WRITE, SHOW = tuple(VERBS), ("write",), ("read", "write")
DRAFT, REVIEW = ("propose", "approve", "write"), ("approve", "write")
KNOWN = ("none", "taken", *VERBS)
ANY, ROOT_ONLY = ("nobody", *KNOWN), ()
YES, NO, WHO = "yes", "-", "who?"
HIDDEN = "not-for-you"      # in whatever stands elsewhere
FLAG = dict(state="ENABLED", variants=dict(on=True, off=False), defaultVariant="on")
E = "environment=prod"
SETTLE_SECONDS = 10

# first: what root asks before each request, (method, path, body).
Row = collections.namedtuple("Row", "door route method path body may first")


def row(door, route, method, path, body, may, *first):
    return Row(door, route, method, path, body, may, first)


def base64_of(text):
    return base64.b64encode(text.encode()).decode()


# In paths and bodies: {t} the thing, {p} its prefix, {k} its key in base64, {lock} a name for locks
# below the prefix; {n} a new number, {r} the revision before `first`, and of the answers to that
# {id}, {lease}, {held}, {leader}, {token}.

CONFIG = ("PUT", "/v1/config/{t}?" + E, dict(value="v{n}"))
PLAIN = ("PUT", "/v1/keys/{t}", "v{n}")
FLAG_PUT = ("PUT", "/v1/flags/{t}?" + E, FLAG)
SECRET = ("PUT", "/v1/secrets/{t}?namespace=team", dict(data=dict(a="v{n}")))
CHANGE = dict(key="{t}", environment="prod", value="w{n}")
PROPOSE = ("POST", "/v1/drafts", dict(changes=[CHANGE]))
ONE = "/v1/drafts/{id}"
ROLL = ("POST", "/v1/rollouts?" + E, dict(changes=[
    dict(kind="flag", key="{t}", value=dict(FLAG, defaultVariant="off"))]))
ROLLED = (FLAG_PUT, ROLL, ("POST", "/v1/rollouts/{id}:abort", {}))    # the leader writes no more
REGISTER = ("POST", "/v1/register", dict(service="{t}", port=80, id="i", ttl_s=86400))
JOINT = dict(service="{t}", port=80, id="of-{t}", ttl_s=86400)
INSTANCE = dict(instance_id="default/{t}/127.0.0.1/i")


def of_rest(route, methods, path, body, may, *first):
    return [row("rest", route, m, path, body, may, *first) for m in methods.split()]


REST = [
    *of_rest("CONFIG_LIST", "GET HEAD", "/v1/config?prefix={p}&" + E, None, READ),
    *of_rest("CONFIG", "GET HEAD", "/v1/config/{t}?" + E, None, READ),
    *of_rest("CONFIG", "PUT", CONFIG[1], CONFIG[2], WRITE),
    *of_rest("CONFIG", "DELETE", "/v1/config/{t}?" + E, None, WRITE, CONFIG),
    *of_rest("KEYS", "GET HEAD", "/v1/keys?prefix={p}", None, SHOW),
    *of_rest("KEY", "GET HEAD", "/v1/keys/{t}", None, SHOW, PLAIN),
    *of_rest("KEY", "PUT", *PLAIN[1:], WRITE),
    *of_rest("KEY", "DELETE", "/v1/keys/{t}", None, WRITE, PLAIN),
    *of_rest("SINKS", "GET HEAD", "/v1/sinks", None, ROOT_ONLY),
    *of_rest("SINK", "DELETE", "/v1/sinks/old", None, ROOT_ONLY,
             ("POST", "/v3/kv/put", dict(key=base64_of("confman/sink/old/status")))),
    *of_rest("SINK_FEED", "GET", "/v1/changes?flags=false&prefix={p}&" + E, None, READ),
    *of_rest("ENVIRONMENTS", "GET HEAD", "/v1/environments", None, READ),
    *of_rest("ENVIRONMENT", "GET HEAD", "/v1/environments/prod", None, READ),
    *of_rest("ENVIRONMENT", "PUT", "/v1/environments/new{n}", {}, ROOT_ONLY),
    *of_rest("ENVIRONMENT", "DELETE", "/v1/environments/old", None, ROOT_ONLY,
             ("PUT", "/v1/environments/old", {})),
    *of_rest("HISTORY", "GET HEAD", "/v1/history/{t}?" + E, None, READ),
    *of_rest("SCHEMAS", "GET HEAD", "/v1/schemas", None, READ),
    *of_rest("SCHEMA", "GET HEAD", "/v1/schemas/s", None, READ),
    *of_rest("SCHEMA", "PUT", "/v1/schemas/{t}", {}, ROOT_ONLY),
    *of_rest("SCHEMA", "POST", "/v1/schemas/s", dict(schema={}, value=1), READ),
    *of_rest("SCHEMA", "DELETE", "/v1/schemas/{t}", None, ROOT_ONLY,
             ("PUT", "/v1/schemas/{t}", {})),
    *of_rest("DIFF", "GET HEAD", "/v1/diff?key={t}&from=2&" + E, None, READ),
    *of_rest("TXN", "POST", "/v1/txn", dict(changes=[CHANGE]), WRITE),
    *of_rest("TXN", "POST", "/v1/txn",
             dict(changes=[CHANGE, dict(JOINT, kind="register")]), WRITE,
             ("POST", "/v1/register", JOINT)),
    *of_rest("ROLLBACK", "POST", "/v1/rollback",
             dict(revision="{r}", key="{t}", environment="prod"), WRITE, CONFIG),
    *of_rest("GUARDS", "GET HEAD", "/v1/guards", None, ROOT_ONLY),
    *of_rest("GUARD", "GET HEAD", "/v1/guards/g", None, ROOT_ONLY),
    *of_rest("GUARD", "PUT", "/v1/guards/new{n}", {}, ROOT_ONLY),
    *of_rest("GUARD", "DELETE", "/v1/guards/old", None, ROOT_ONLY, ("PUT", "/v1/guards/old", {})),
    *of_rest("IMPORT", "POST", "/v1/import?format=json&prefix={p}&" + E, {"i{n}": 1}, WRITE),
    *of_rest("IMPORT", "POST", "/v1/import?format=flags&" + E, dict(flags={"{t}": FLAG}), WRITE),
    *of_rest("IMPORT", "POST", "/v1/import?format=flags&replace=true&" + E,
             dict(flags={"{t}": FLAG}), ROOT_ONLY),
    *of_rest("BATCHES", "GET HEAD", "/v1/batches", None, KNOWN),
    *of_rest("BATCH", "GET HEAD", "/v1/batches/1", None, ROOT_ONLY),    # who asked for it, too
    *of_rest("BATCH", "POST", "/v1/batches/1:resume", None, ROOT_ONLY),
    *of_rest("EXPORT", "GET HEAD", "/v1/export?format=json&prefix={p}&" + E, None, READ),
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
    *of_rest("DRAFT", "POST", ONE + ":schedule", dict(at="2099-01-01T00:00:00Z"), WRITE, PROPOSE),
    *of_rest("DRAFT", "POST", ONE + ":cancel", {}, REVIEW, PROPOSE,
             ("POST", ONE + ":schedule", dict(at="2099-01-01T00:00:00Z"))),
    *of_rest("DRAFT", "DELETE", ONE, None, REVIEW, PROPOSE),
    *of_rest("ROLLOUTS", "GET HEAD", "/v1/rollouts", None, KNOWN),
    *of_rest("ROLLOUTS", "POST", ROLL[1] + "&dry_run=true", ROLL[2], WRITE, FLAG_PUT),
    *of_rest("ROLLOUT", "GET HEAD", "/v1/rollouts/{id}", None, READ, *ROLLED),
    *of_rest("ROLLOUT_CLIENTS", "GET HEAD", "/v1/rollouts/{id}/clients", None, READ, *ROLLED),
    *(row("rest", "ROLLOUT", "POST", "/v1/rollouts/{id}:" + verb, {}, may, *ROLLED)
      for verb, may in dict(pause=REVIEW, abort=REVIEW, approve=REVIEW, resume=WRITE,
                            next=WRITE).items()),
    *of_rest("AUDIT", "GET HEAD", "/v1/audit", None, ROOT_ONLY),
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
    *of_rest("FIGURES", "GET HEAD", "/v1/figures", None, KNOWN),
    *of_rest("MESH", "GET HEAD", "/v1/mesh", None, KNOWN),
    *of_rest("MESH_EXPLAIN", "GET HEAD", "/v1/mesh/explain?from=a&service=b", None, ROOT_ONLY),
    *of_rest("MESH_TRUST", "GET HEAD", "/v1/mesh/trust", None, ANY),
    *of_rest("MESH_INIT", "POST", "/v1/mesh/init", {}, ROOT_ONLY),
    *of_rest("MESH_ADMIT", "POST", "/v1/mesh/admit", dict(service="a"), ROOT_ONLY),
    *of_rest("MESH_CERTIFICATE", "POST", "/v1/mesh/certificate", dict(service="a", csr="x"),
             ROOT_ONLY),
    *of_rest("MESH_REMOVE", "POST", "/v1/mesh/remove", dict(service="a"), ROOT_ONLY),
    *of_rest("MESH_REVOKE", "POST", "/v1/mesh/revoke", dict(serial="4" * 32), ROOT_ONLY),
    *of_rest("MESH_ROTATE", "POST", "/v1/mesh/rotate", {}, ROOT_ONLY),
    *of_rest("MESH_RENEW", "POST", "/v1/mesh/renew", {}, ROOT_ONLY),
    *of_rest("TIMELINE", "GET HEAD", "/v1/timeline", None, KNOWN),
    *of_rest("WATCH", "GET", "/v1/watch?key={t}&" + E, None, READ),
    *of_rest("SUBSCRIBE", "GET", "/v1/subscribe?key={t}&" + E, None, READ),
    *of_rest("SAY", "POST", "/v1/subscribe/none", dict(type="ping"), KNOWN),
    *of_rest("DELIVERIES", "GET HEAD", "/v1/deliveries?key={t}&" + E, None, READ),
    *of_rest("CLUSTER", "GET HEAD", "/v1/cluster", None, KNOWN),
    *of_rest("CLUSTER_CHANGE", "DELETE", "/v1/cluster/change", None, ROOT_ONLY),
    *of_rest("SNAPSHOT", "GET", "/v1/snapshot", None, ROOT_ONLY),
    *of_rest("QUOTAS", "GET HEAD", "/v1/quotas", None, ROOT_ONLY),
    *of_rest("QUOTA_PREFIX", "PUT", "/v1/quotas/prefix/{t}", dict(max_keys=9), ROOT_ONLY),
    *of_rest("QUOTA_PREFIX", "DELETE", "/v1/quotas/prefix/{t}", None, ROOT_ONLY,
             ("PUT", "/v1/quotas/prefix/{t}", dict(max_keys=9))),
    *of_rest("QUOTA_USER", "PUT", "/v1/quotas/user/some", dict(rate=9999), ROOT_ONLY),
    *of_rest("QUOTA_USER", "DELETE", "/v1/quotas/user/some", None, ROOT_ONLY,
             ("PUT", "/v1/quotas/user/some", dict(rate=9999))),
    *of_rest("FLAGS", "GET HEAD", "/v1/flags?" + E, None, ROOT_ONLY),
    *of_rest("FLAG", "GET HEAD", "/v1/flags/{t}?" + E, None, READ),
    *of_rest("FLAG", "PUT", *FLAG_PUT[1:], WRITE),
    *of_rest("FLAG", "DELETE", "/v1/flags/{t}?" + E, None, WRITE, FLAG_PUT),
    *of_rest("FLAG_EVALUATE", "POST", "/v1/flags/{t}:evaluate?" + E, {}, READ, FLAG_PUT),
    *of_rest("FLAG_EXPLAIN", "POST", "/v1/flags/{t}:explain?" + E, {}, READ, FLAG_PUT),
    *of_rest("OFREP_ONE", "POST", "/ofrep/v1/evaluate/flags/{t}?" + E, {}, READ, FLAG_PUT),
    *of_rest("OFREP_ALL", "POST", "/ofrep/v1/evaluate/flags?" + E, {}, ROOT_ONLY),
    *of_rest("OFREP_EVENTS", "GET", "/ofrep/v1/events?" + E, None, ROOT_ONLY),
    *of_rest("SECRETS", "GET HEAD", "/v1/secrets?namespace=team&prefix={p}", None, SHOW),
    *of_rest("SECRETS", "POST", "/v1/secrets?namespace=team&action=configure", dict(max_versions=9),
             ROOT_ONLY),
    *of_rest("SECRET", "GET HEAD", "/v1/secrets/{t}?namespace=team", None, SHOW),
    *of_rest("SECRET", "PUT", *SECRET[1:], WRITE),
    *of_rest("SECRET", "POST", "/v1/secrets/{t}?namespace=team&action=patch",
             dict(data=dict(b="{n}")), WRITE, SECRET),
    *of_rest("SECRET", "DELETE", "/v1/secrets/{t}?namespace=team", None, WRITE, SECRET),
    *of_rest("ME", "GET HEAD", "/v1/me", None, KNOWN),
    *of_rest("LOGIN", "GET HEAD", "/v1/login", None, ANY),
    *of_rest("LOGIN", "POST", "/v1/login", dict(user="none", password="pw"), ANY),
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
    *of_rest("SERVICE_EXPLAIN", "GET HEAD", "/v1/services/{t}:explain", None, SHOW),
    *of_rest("SD_PROMETHEUS", "GET HEAD", "/sd/prometheus?service={t}", None, SHOW),
    *of_rest("STATUS", "GET HEAD", "/v1/status", None, KNOWN),
]


def of_gateway(path, body, may, *first):
    return row("gateway", path, "POST", "/v3" + path, body, may, *first)


KEY, END, USER = "{k}", "{e}", dict(name="some")
LEASE = dict(ID="{n}", TTL="600")
HANG = ("POST", "/v3/kv/put", dict(key=KEY, value="dg==", lease="{lease}"))
GRANTED = ("POST", "/v3/lease/grant", dict(TTL="600"))
NAME = dict(name="{lock}")
GATEWAY = [
    of_gateway("/kv/range", dict(key=KEY), READ),
    of_gateway("/kv/put", dict(key=KEY, value="dg=="), WRITE),
    of_gateway("/kv/deleterange", dict(key=KEY), WRITE, CONFIG),
    of_gateway("/kv/txn", dict(compare=[dict(key=KEY, target="VERSION", version="0",
                                             result="GREATER")]), READ),
    of_gateway("/kv/compaction", dict(revision="2"), ROOT_ONLY),
    of_gateway("/watch", dict(create_request=dict(key=KEY)), READ),
    of_gateway("/lease/grant", dict(TTL="600"), KNOWN),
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
    of_gateway("/auth/authenticate", dict(name="none", password="pw"), ANY),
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


def of_vault(op, method, path, body, may, *first):
    return row("vault", op, method, "/v1/" + path, body, may, *first)


DATA = dict(data=dict(a="v{n}"))
KV = ("POST", "/v1/team/data/{t}", DATA)
TRANSIT = ("POST", "/v1/transit/keys/app", {})
ROLE = ("POST", "/v1/auth/approle/role/r", dict(token_ttl=86400))
TOKEN = ("POST", "/v1/auth/token/create", {})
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
LEASE POST sys/leases/revoke known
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
    of_vault("MOUNT", "DELETE", "sys/mounts/old", None, ROOT_ONLY,
             ("POST", "/v1/sys/mounts/old", dict(type="kv", options=dict(version="2")))),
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
    of_vault("USERPASS_LOGIN", "POST", "auth/userpass/login/none", dict(password="pw"), ANY),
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
    *more_of_vault(),
    of_vault("SEAL", "POST", "sys/seal", None, ROOT_ONLY),
    of_vault("ROTATE", "POST", "sys/rotate", None, ROOT_ONLY),    # sealed, so no rewrap follows
]


def of_consul(op, methods, path, body, may, *first):
    return [row("consul", op, m, "/v1/" + path, body, may, *first) for m in methods.split()]


WEB = ("PUT", "/v1/agent/service/register",
       dict(Name="{t}", ID="{t}", Port="{n}", Check=dict(TTL="1h")))
OTHER = ("PUT", "/v1/catalog/register",
         dict(Node="far", Address="10.0.0.9", SkipNodeUpdate=True,
              Service=dict(Service="{t}", ID="{t}", Port="{n}")))
SESSION = ("PUT", "/v1/session/create", {})
CONSUL_KEY = ("PUT", "/v1/kv/{t}", "v{n}")
# Lists leave out what who asks may not see, so that everybody is answered.
CONSUL = [
    *of_consul("AGENT_SELF", "GET", "agent/self", None, KNOWN),
    *of_consul("AGENT_MEMBERS", "GET", "agent/members", None, KNOWN),
    *of_consul("AGENT_VERSION", "GET", "agent/version", None, KNOWN),
    *of_consul("AGENT_SERVICES", "GET", "agent/services", None, ANY),
    *of_consul("AGENT_CHECKS", "GET", "agent/checks", None, ANY),
    *of_consul("AGENT_MAINTENANCE", "PUT", "agent/maintenance?enable=false", None, ROOT_ONLY),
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
    *of_consul("HEALTH_NODE", "GET", "health/node/confman", None, ANY),
    *of_consul("HEALTH_CHECKS", "GET", "health/checks/hid.k", None, ANY),
    *of_consul("HEALTH_STATE", "GET", "health/state/any", None, ANY),
    *of_consul("STATUS_LEADER", "GET", "status/leader", None, ANY),
    *of_consul("STATUS_PEERS", "GET", "status/peers", None, ANY),
    *of_consul("KV", "GET", "kv/{t}", None, SHOW, CONSUL_KEY),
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


def of_grpc(path, may, message=b"", *first):
    return row("grpc", path, "", path, message, may, *first)


def text(number, value):
    """A field of a message."""
    return bytes([number << 3 | 2, len(value)]) + value.encode()


def named(flag):
    return text(1, flag)


def of_own(path, may, field, place, more=b"", *first):
    """Of confman's own services: a thing, or with field "prefix" all below it, of a place."""
    return of_grpc("/confman.v1." + path, may, lambda name: named(
        name[:4] if field == "prefix" else name) + text(2, place) + more, *first)


# etcd's own are asked by the JSON door above, and over gRPC by auth_test.py.
GRPC = [
    *(of_grpc("/flagd.evaluation.v%d.Service/Resolve%s" % (v, kind), READ, named)
      for v in (1, 2) for kind in ("Boolean", "String", "Float", "Int", "Object")),
    *(of_grpc("/flagd." + path, ROOT_ONLY) for path in (
        "evaluation.v1.Service/ResolveAll", "evaluation.v1.Service/EventStream",
        "evaluation.v2.Service/EventStream", "sync.v1.FlagSyncService/SyncFlags",
        "sync.v1.FlagSyncService/FetchAllFlags", "sync.v1.FlagSyncService/GetMetadata")),
    of_grpc("/etcdserverpb.KV/RangeStream", READ,
            lambda flag: named("confman/config/prod/" + flag)),
    of_own("Configs/Get", READ, "key", "prod"),
    of_own("Configs/List", READ, "prefix", "prod"),
    of_own("Configs/Set", WRITE, "key", "prod", text(3, "by gRPC")),
    of_own("Configs/Delete", WRITE, "key", "prod", b"", CONFIG),
    of_grpc("/confman.v1.Configs/Watch", READ, lambda name: named(name) + text(3, "prod")),
    of_own("Secrets/Get", SHOW, "path", "team"),
    of_own("Secrets/List", SHOW, "prefix", "team"),
    of_own("Secrets/Set", WRITE, "path", "team", text(3, '{"a": "b"}')),
    of_own("Secrets/Delete", WRITE, "path", "team", b"", SECRET),
    of_grpc("/grpc.health.v1.Health/Check", ANY),
    of_grpc("/grpc.health.v1.Health/Watch", ANY),
    of_grpc("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", ANY, named("")),
    of_grpc("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", ANY, named("")),
]
STREAMS = ("WATCH", "SUBSCRIBE", "OFREP_EVENTS", "SNAPSHOT", "/watch", "/election/observe",
           "/maintenance/snapshot")


class Door:
    """A connection for each user and port, which stays: a right is taken from under it."""

    def __init__(self, node):
        self.node, self.held, self.tokens = node, {}, {}
        self.channel = grpc.insecure_channel(node.endpoint)

    def ask(self, user, port, method, path, body=None, stream=False):
        """(status, body); of a stream what comes first."""
        head = {"Authorization": "Basic " + base64_of(user + ":pw")} if user != "nobody" else {}
        if body is not None:
            head["Content-Type"] = "application/%sjson" % ("merge-patch+" * (method == "PATCH"))
        c = self.held.pop((user, port), None) or \
            http.client.HTTPConnection("127.0.0.1", port, timeout=20)
        c.request(method, path, None if body is None else json.dumps(body), head)
        answer = c.getresponse()
        if stream and answer.status == 200:
            told = answer.read1(4096)
            while told.startswith(b"retry:") and told.count(b"event: ") < 2:
                told += answer.read1(4096)
            answer.close()
            c.close()
        else:
            told = answer.read()
            self.held[user, port] = c
        return answer.status, told.decode("utf-8", "replace")

    def call(self, user, path, message):
        """The same over gRPC: by a token, as its clients do."""
        if user != "nobody" and user not in self.tokens:
            told = self.ask("nobody", self.node.port, "POST", "/v1/login",
                            dict(user=user, password="pw"))
            self.tokens[user] = json.loads(told[1])["token"]
        proof = [("token", self.tokens[user])] if user != "nobody" else []
        answers = self.channel.stream_stream(path, lambda m: m, lambda m: m)(
            iter([message]), metadata=[("x-confman-environment", "prod"), *proof], timeout=20)
        try:
            told = next(answers, b"")
            answers.cancel()
            return 200, told.decode("latin-1")
        except grpc.RpcError as e:
            return 400, e.details()

    def close(self):
        self.channel.close()
        for c in self.held.values():
            c.close()


UNKNOWN = re.compile(r"nknown (service|check) ID|associated TTL|^ServiceID .* does not exist")


def outcome(status, told):
    if status == 401 or "user name is empty" in told:
        return WHO
    refused = (status == 403 or UNKNOWN.search(told) or "permission denied" in told or
               "permission_denied" in told)
    return NO if refused else YES


@confman_only
class RightsTest(unittest.TestCase):
    ready = words = before = None

    @classmethod
    def setUpClass(cls):
        cls.node = vault_node(args=["--bcrypt-cost", "4", "--audit-log", "/dev/null"])
        cls.ports = dict(vault=cls.node.vault_port, consul=free_port())
        cls.node.args += ["--listen-consul", "127.0.0.1:%d" % cls.ports["consul"]]
        cls.number, cls.table = 100, []
        try:
            cls.node.start()
            cls.door = Door(cls.node)
            cls.fill()
        except BaseException:
            cls.node.close()
            raise

    @classmethod
    def tearDownClass(cls):
        line = "%-72s" + " %-7s" * len(USERS)
        print(line % ("", *USERS))
        for name, got in cls.table:
            print(line % (name[:72], *(got[u] for u in USERS)))
        cls.door.close()
        cls.node.close()

    @classmethod
    def root(cls, method, path, body=None, port=None):
        status, told = cls.door.ask("root", port or cls.node.port, method, path, body)
        assert status < 300, (method, path, status, told)
        return json.loads(told) if told else {}

    @classmethod
    def fill(cls):
        for verb, (of_configs, of_secrets) in VERBS.items():
            grants = [dict(environment="prod", prefix="app.", verbs=[of_configs])]
            if of_secrets:
                grants.append(dict(namespace="team", prefix="app.", verbs=[of_secrets]))
            if of_configs in ("read", "write"):
                grants.append(dict(services="default", prefix="app.", verbs=[of_configs]))
            cls.root("PUT", "/v1/roles/" + verb, dict(grants=grants))
            cls.root("PUT", "/v1/users/" + verb, dict(roles=[verb]))
        for user, roles in (("root", ["root"]), ("none", []), ("taken", []), ("some", [])):
            cls.root("PUT", "/v1/users/" + user, dict(roles=roles))
        for user in USERS[1:]:
            cls.root("POST", "/v1/users/%s?action=password" % user, dict(password="pw"))
        for path, body in (("roles/some", {}), ("environments/prod", {}), ("schemas/s", {}),
                           ("guards/g", {}), ("service-accounts/ci", dict(roles=[]))):
            cls.root("PUT", "/v1/" + path, body)
        for name, value in (("app.k", "yours"), ("hid.k", HIDDEN)):
            cls.root("PUT", "/v1/config/%s?%s" % (name, E), dict(value=value))
            cls.root("PUT", "/v1/flags/%s?%s" % (name, E),
                     dict(FLAG, variants=dict(on=value, off="")))
            cls.root("PUT", "/v1/secrets/%s?namespace=team" % name, dict(data=dict(a=value)))
            cls.root("POST", "/v1/drafts", dict(title=value, changes=[
                dict(key=name, environment="prod", value=value + "!")]))
        for role, right in (("read", "READ"), ("write", "READWRITE")):      # plain keys
            cls.root("POST", "/v3/auth/role/grant", dict(name=role, perm=dict(
                permType=right, key=base64_of("app."), range_end=base64_of("app/"))))
        cls.root("POST", "/v1/import?format=json&environment=many",
                 dict(("k%d" % i, HIDDEN) for i in range(121)))
        cls.fill_consul()
        cls.fill_services()
        cls.root("POST", "/v3/auth/enable", {})

    @classmethod
    def fill_consul(cls):
        """What stands in Consul's words; its rights are those to the keys."""
        for name, value in (("app.k", "yours"), ("hid.k", HIDDEN)):
            cls.root("PUT", "/v1/agent/service/register", dict(
                Name=name, Meta=dict(a=value), Check=dict(TTL="1h", Notes=value)),
                     cls.ports["consul"])
            cls.root("PUT", "/v1/kv/" + name, value, cls.ports["consul"])
        for place in ("service/default/", "health/default/", "maintenance/default/", "kv/",
                      "event/"):
            key = "confman/%sapp" % place
            for role, right in (("read", "READ"), ("write", "READWRITE")):
                cls.root("POST", "/v3/auth/role/grant", dict(name=role, perm=dict(
                    permType=right, key=base64_of(key + "."), range_end=base64_of(key + "/"))))

    @classmethod
    def fill_services(cls):
        """Each has an instance that stays, so no row changes the list of services, which the leader
        writes behind them."""
        words = dict(app="yours", hid=HIDDEN)
        for name in ("app.k", "hid.k", "hid.none"):     # the last one is new
            cls.root("POST", "/v1/register", dict(service=name, host="10.0.0.6", port=80, ttl_s=0,
                                                  metadata=dict(word=words[name[:3]])))
        last = dict(key=base64_of("confman/service/default/"), sort_target="MOD",
                    range_end=base64_of("confman/service/default0"), sort_order="DESCEND", limit=1)
        names = dict(key=base64_of("confman/services/default"))

        def listed():
            written = [cls.root("POST", "/v3/kv/range", ask).get("kvs", [{}])[0].get("mod_revision")
                       for ask in (last, names)]
            return written[1] and int(written[1]) > int(written[0])
        wait_until(listed, SETTLE_SECONDS, "the list of services")
        probes = dict(key=base64_of("confman/probes"))      # the leader writes it a moment later
        wait_until(lambda: cls.root("POST", "/v3/kv/range", probes).get("kvs"), SETTLE_SECONDS,
                   "who probes")

    def keys(self):
        """Those of confman with their revisions, but what the leader writes a moment later."""
        found = self.root("POST", "/v3/kv/range", dict(
            key=base64_of("confman/"), range_end=base64_of("confman0"), keys_only=True))["kvs"]
        return [(kv["key"], kv["mod_revision"]) for kv in found
                if not base64.b64decode(kv["key"]).startswith(b"confman/services/")]

    def stands(self, services=False):
        """All that is replicated, in short: keys have revisions, users and roles one of theirs."""
        auth = self.root("POST", "/v3/auth/status", {})
        leases = self.root("POST", "/v3/lease/leases", {}).get("leases", [])
        quotas = self.root("GET", "/v1/quotas")["quotas"]
        revision = self.keys() if services else int(auth["header"]["revision"])
        return (revision, auth["authRevision"],
                sorted(one["ID"] for one in leases),
                [(q.get("prefix"), q.get("user"), q.get("rate"), q.get("max_keys"))
                 for q in quotas])

    def filled(self, value, words):
        text = json.dumps(value)
        for name, word in words.items():
            if name in ("r", "leader") or (name == "n" and '"Port"' in text) or '"Flags"' in text:
                text = text.replace('"{%s}"' % name, json.dumps(word))
            text = text.replace("{%s}" % name, str(word))
        return json.loads(text)

    def prepare(self, one, name):
        """What root does first; the words of the row."""
        self.__class__.number += 1
        place = "confman/config/prod/"
        words = dict(t=name, p=name[:4], n=self.number, k=base64_of(place + name),
                     lock=base64_of("%s%s%d" % (place, name[:4], self.number)))
        if one.route == "ROLLBACK":
            words["r"] = self.stands()[0]
        for method, path, body in one.first:
            port = None if path.startswith("/v3/") else self.ports.get(one.door)
            told = self.root(method, self.filled(path, words), self.filled(body, words), port)
            told = told if isinstance(told, dict) else {}
            words.update({word: told[of] for word, of in (
                ("id", "id"), ("id", "ID"), ("held", "key"), ("lease", "ID"), ("leader", "leader"))
                if of in told})
            words["token"] = (told.get("auth") or {}).get("client_token")
        return words

    def ask(self, one, user, name):
        """What the user is told when he asks this of that thing; if it is no, nothing changed."""
        if self.ready != (one, name):       # else nothing has changed since
            self.words, self.before = self.prepare(one, name), None
        words, self.ready = self.words, (one, name)
        if user == "taken":     # the connection and the password were good for it a moment ago
            self.root("PUT", "/v1/users/taken", dict(roles=["write"]))
            self.door.ask(user, self.node.port, "GET", "/v1/me")
            self.root("PUT", "/v1/users/taken", dict(roles=[]))
            self.before = None
        services = one.door == "consul"
        self.before = before = self.before or self.stands(services)
        if one.door == "grpc":
            body = one.body(name) if callable(one.body) else one.body
            status, told = self.door.call(user, one.path, body)
        else:
            port = self.ports.get(one.door, self.node.port)
            status, told = self.door.ask(user, port, one.method, self.filled(one.path, words),
                                         self.filled(one.body, words), one.route in STREAMS)
        if one.route == "/auth/disable" and user == "root":
            self.root("POST", "/v3/auth/enable", {})
        if user != "root":
            self.assertNotIn(HIDDEN, told, (user, one))
        if outcome(status, told) != YES:    # a lock's lease is taken back behind the answer
            wait_until(lambda: self.stands(services) == before, SETTLE_SECONDS,
                       "%s changed nothing by %s" % (user, (one,)))
        elif one.method not in ("GET", "HEAD") or one.door == "consul":   # there a GET may write
            self.ready = None
        told = re.sub(r"(?s)^retry:.*?\n\n", "", told)     # of a stream: who answers
        return outcome(status, told), told.replace(name, "{t}")

    def revoke_leases(self):
        """That of a lock lasts a minute. Its end would be taken for the doing of a later row."""
        for lease in self.root("POST", "/v3/lease/leases", {}).get("leases", []):
            if int(self.root("POST", "/v3/lease/timetolive", lease).get("grantedTTL", 0)) <= 600:
                self.root("POST", "/v3/lease/revoke", lease)
        self.ready = None

    def check(self, rows):
        wrong = []
        for one in rows:
            if one.door == "gateway":
                self.revoke_leases()
            label = "%s %s" % (one.method, one.path)
            got = {user: self.ask(one, user, "app.k")[0] for user in USERS}
            self.table.append((label.strip(), got))
            want = {u: YES if u == "root" or u in one.may else NO for u in USERS}
            if got["nobody"] == WHO:
                want["nobody"] = WHO
            if got != want:
                wrong.append("%s: seen %s, right is %s" % (
                    label, *(" ".join(of[u] for u in USERS) for of in (got, want))))
            if not callable(one.body) and not re.search(r"\{(t|p|k|lock)\}", repr(one)):
                continue
            for user in VERBS:
                elsewhere = self.ask(one, user, "hid.k")
                if elsewhere[0] != NO:
                    wrong.append("%s: %s may elsewhere: %s" % (label, user, elsewhere[1][:200]))
            if self.ask(one, user, "hid.none") != elsewhere:
                wrong.append("%s: who may not is told whether it is there" % label)
        self.assertFalse(wrong, "\n" + "\n".join(wrong))

    def test_rest(self):
        self.check(REST)

    def test_gateway(self):
        self.check(GATEWAY)
        self.revoke_leases()

    def test_vault(self):
        for path in ("mounts/kv", "auth/jwt", "auth/kubernetes"):
            self.root("POST", "/v1/sys/" + path, dict(type=path.split("/")[1]), self.ports["vault"])
        self.check(VAULT)

    def test_consul(self):
        self.check(CONSUL)

    def test_eureka(self):
        self.check(EUREKA)

    def test_grpc(self):
        self.check(GRPC)


@confman_only
class TableTest(unittest.TestCase):
    """Every route and method has a row."""

    def listed(self, path, pattern):
        with open(os.path.join(ROOT, path), encoding="utf-8") as f:
            found = re.findall(pattern, f.read(), re.M)
        self.assertTrue(found)
        return found

    def test_rest(self):
        routes = self.listed("src/api/rest/route.def", r'^ROUTE\((\w+), "([^"]*)"')
        self.assertEqual({(name, m) for name, methods in routes for m in methods.split(", ")},
                         {(one.route, one.method) for one in REST})

    def test_vault(self):
        paths = self.listed("src/api/vault/path.def", r'^VAULT\((\w+), "([^"]*)"')
        self.assertEqual({(name, m) for name, methods in paths for m in methods.split()},
                         {(one.route, one.method) for one in VAULT})

    def test_consul(self):
        paths = self.listed("src/api/consul/route.def", r'^CONSUL\((\w+), "([^"]+)"')
        self.assertEqual({(name, m) for name, methods in paths for m in methods.split()},
                         {(one.route, one.method) for one in CONSUL})

    def test_eureka(self):
        paths = self.listed("src/api/eureka/route.def", r'^EUREKA\((\w+), "([^"]+)"')
        self.assertEqual({(name, m) for name, methods in paths for m in methods.split()},
                         {(one.route, one.method) for one in EUREKA})

    def test_gateway_and_grpc(self):
        paths = dict(self.listed("src/api/gateway/path.def", r'^PATH\("([^"]*)", "([^"]*)"\)'))
        self.assertEqual(set(paths), {one.route for one in GATEWAY})
        methods = set()
        for name in ("etcd", "confman", "flagd"):
            with tempfile.TemporaryDirectory() as made:
                subprocess.run([sys.executable, os.path.join(ROOT, "tools", "protogen.py"),
                                os.path.join(ROOT, "proto", name + ".proto"), made], check=True)
                methods |= set(self.listed(os.path.join(made, name + "_methods.def"),
                                           r'^PB_METHOD\("([^"]*)"'))
        self.assertEqual(methods, set(paths.values()) | {one.route for one in GRPC})
