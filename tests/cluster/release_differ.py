"""Sends the same requests to release 0.2 and to this build, and compares the responses, the
stored records and the metric names. This build may add to them, but must change nothing else."""
import base64
import contextlib
import itertools
import os
import re
import subprocess
import unittest
import urllib.parse
from unittest import mock

from lib import routes
from lib.node import ROOT, Node, confman_bin, wait_until
from lib.protocols import LISTEN_FLAGS, add_listeners
from lib.regions import Federation
from lib.release import RELEASES
from lib.response_fields import flatten, response_fields
from lib.route_client import SECONDS, Client
from lib.route_setup import OWN, RowSender, create_resources, create_users, key_range
from lib.routes import E, FLAG, ROWS, label
from lib.seal import sealed_node
from lib.web import curl

RELEASE = RELEASES["0.2"]

# Patterns for the lines of differences(), each with its reason. Unless a difference only adds
# something, it also belongs in the upgrade docs.
INTENDED = [
    (r"\.detail: '.*' -> ['\"]|^grpc .* body: 'etcdserver: ", "Error texts were reworded."),
    (r"(drafts|propose_change) read .*pointer: '' -> '/changes/0'", "It names the refused change."),
    (r"PUT /v1/drafts/{id} read body\$\.errors.* -> missing", "The list only repeated the detail."),
    (r"/v1/cluster root body\$\.level: 9 -> \d", "The cluster version has risen."),
    (r"login/callback root status: 503 -> 404", "Without an issuer, a retry cannot succeed."),
    (r"logged_out: True -> False", "A logout never revoked a service account's key."),
    (r"action=configure malformed status: 200 -> 400", "The body was ignored."),
    (r"\.perm\w*\.(\w+,confman/log/(prod|default|mesh|e\d+)/|Y29uZm1hbi9sb2cv).* -> missing",
     "A grant no longer covers confman/log/ENVIRONMENT/, which could be another environment's."),
    (r"propertySources\[\d\]\.name: .* -> 'confman:", "Sources are named as in Spring's server."),
    (r"sys/unseal \w+ header\.x-confman-age-ms", "Unsealing is not a read."),
    (r"login/.*mount_type: 'userpass' -> ''", "As in Vault, a login has no mount type."),
    (r"TaggedAddresses: {} -> missing", "As in Consul, the field is omitted when empty."),
    (r"^consul \w+ /v1/agent/.* read status: (404|500) -> 403",
     "A caller that may read a service is no longer told that it does not exist."),
    (r"'(far)?' -> '10\.0\.0\.9'|^record confman/service/.*/far/\S+ bytes: .* -> .*10\.0\.0\.9",
     "SkipNodeUpdate no longer drops the address of a new node."),
    (r"apps/delta root body\.versions__delta.*'1' -> '\d+'", "It is now a hash of the delta."),
    (r"^metric type etcd_server_proposals_\w+: 'counter' -> 'gauge'", "They are gauges in etcd."),
    (r"^record confman/catalog/\S+ bytes: '(.*)' -> '\1\\t127\.0\.0\.1\\x00",
     "Nodes follow the instances. The release stops reading at their empty ID."),
    (r"^record confman/token/.*'format 2, .* -> 'format 3, ", "A token names its credential."),
    (r"^record confman/vault/accessor/\S+ bytes: '' -> '", "An accessor names its mount."),
    (r"^record confman/(batch|draft|rollout-state|session)/\S+ bytes: .* -> '{",
     "These records have new fields. The released fields are compared one by one."),
]

# These differ between two runs of one binary, so only their types are compared. Revisions, and the
# IDs and versions that are made from them, depend on when background tasks write.
VARYING_FIELDS = re.compile("(%s)$" % "|".join((
    r"header\.(date|content-length)|\.hash|dbSize\w*|(store|live)_bytes|_ms_ago|\.uptime_s",
    r"[rR]evision|[iI]ndex|\.rev|\.base\[\d+\]|^flagd .*\.version|^xds .* body\.1\[0\]",
    r"Configs/(.*\.7|(List|Watch) \w+ body\.2|Delete \w+ body\.1)\[0\]",
    r"\.(token|accessor|role_id|secret_id\w*|random_bytes)|/(lock/lock|election/\w+) .*\.key",
    r"/v1/changes\S+ root body|/lease/timetolive .*\.TTL|\.data\.ttl|/renew .*lease_duration",
    r"(draft|rollout|batch|propose_change).*\.id| body\.id|/spring/.*\.version")))
VARYING_TEXT = re.compile("|".join((
    r"\d{4}-\d\d-\d\dT[\d:.]+Z|(?<=127\.0\.0\.1:)\d{5}|(?<=-----\n)[^-]+",  # times, ports, PEM
    r'((?<=cm[kj]_)|(?<=hvs\.)|(?<=access=)|(?<=vault:v\d:)|(?<="role_id":"))[^"]+',
    r'(?:^|(?<=["/]))[\w-]{43}(?="|$)',     # SHA-256 in base64
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{8,}")))
# These records hold ciphertexts or binary times, so only their formats and sizes are compared.
OPAQUE = re.compile("confman/(seal|secret/|token/|transit/|mesh/join/)")
# The leader rewrites these records in the background.
BACKGROUND = re.compile("confman/(services/|probes|transit-count/|mesh/(?!join/))")

NEW_LISTENERS = set(LISTEN_FLAGS) - {"consul", "vault", "dns"}     # The release lacks these.

TEXT = 'a\nb\tc\r\b\f\x01\x7f"\\/<&\'é\u2028😀'
QUOTED, META = urllib.parse.quote(TEXT), dict(a=TEXT)
# These requests store TEXT in each kind of record. Later rows read it back.
TEXT_ROWS = [routes.Row(api, "TEXT", method, path, body, (), ()) for api, method, path, body in (
    ("rest", "PUT", "/v1/config/app.text?" + E, dict(value=TEXT, change_log=TEXT)),
    ("rest", "PUT", "/v1/config/app.json?" + E, dict(value={TEXT: [TEXT, 1.5, None]})),
    ("rest", "PUT", "/v1/flags/app.text?" + E, dict(FLAG, variants=dict(on=TEXT, off=""))),
    ("rest", "PUT", "/v1/schemas/text", dict(description=TEXT)),
    ("rest", "POST", "/v1/drafts", dict(title=TEXT, changes=[dict(key="text", value=TEXT)])),
    ("rest", "POST", "/v1/register", dict(service="text", port=80, ttl_s=0, metadata=META)),
    ("consul", "PUT", "/v1/agent/service/register",
     dict(Name="web", Tags=[TEXT], Meta=META, Check=dict(Name=TEXT, TTL="1h", Notes=TEXT))),
    ("consul", "PUT", "/v1/agent/check/update/service:web", dict(Status="warning", Output=TEXT)),
    ("consul", "PUT", "/v1/agent/service/maintenance/web?enable=true&reason=" + QUOTED, None),
    ("consul", "PUT", "/v1/catalog/register", dict(
        Node="text", Address="127.0.0.9", NodeMeta=META, Service=dict(Service="web", Meta=META),
        Check=dict(Name="c", Status="passing", Notes=TEXT, Output=TEXT))),
    ("consul", "GET", "/v1/health/service/web", None),
    ("consul", "PUT", "/v1/event/fire/text", TEXT),
    ("eureka", "POST", "/eureka/apps/text", dict(instance=dict(
        routes.JOIN[2]["instance"], app="text", instanceId="text", metadata=META))))]
TEXT_ROWS.append(routes.row("consul", "TEXT", "PUT", "/v1/kv/text?flags=7&acquire={id}", TEXT, (),
                            ("PUT", "/v1/session/create", dict(Name=TEXT, TTL="1h"))))


def released_rows():
    tables = {protocol: subprocess.check_output(
        ["git", "show", f"{RELEASE.commit}:src/api/{protocol}/{name}.def"], cwd=ROOT, text=True)
        for protocol, name in dict(rest="route", consul="route", vault="path", mcp="tool").items()}
    # The whole timeline is ordered by milliseconds, which vary, so only a part is compared.
    rows = [one._replace(path=one.path + "?prefix=app.json&" + E) if one.route == "TIMELINE"
            else one for one in ROWS]
    return [one for one in rows if one.protocol not in NEW_LISTENERS
            and (one.protocol not in tables or f"({one.route}," in tables[one.protocol])]


class Recording(RowSender):
    """Runs one binary. `seen` maps each request, record and metric to its fields."""

    def __init__(self, binary):
        self.seen, self.numbers, self.revision = {}, itertools.count(100), 0
        node = sealed_node()
        add_listeners(node, omit=NEW_LISTENERS)
        with mock.patch.dict(os.environ, CONFMAN_BIN=binary), node, \
                contextlib.closing(Client(node, {})) as self.client:
            create_resources(self.client)
            create_users(self.client)
            self.client.root("POST", "/v3/auth/enable", {})
            self.client.root("PUT", "/v1/service-accounts/none", dict(roles=[]))
            for one in TEXT_ROWS + released_rows():
                self.record_row(one)
                self.record_store()
            self.record_metrics()
        with mock.patch.dict(os.environ, CONFMAN_BIN=binary), Federation(eu=1, us=1) as regions:
            self.record_catalog(regions.join()[0])

    def add(self, name, fields):
        number = next(n for n in itertools.count(1) if (name, n) not in self.seen)
        self.seen[name, number] = {
            field: 0 if field.endswith("Port") and value in self.client.ports.values() else value
            for field, value in fields.items()}

    def prepare(self, one, name=OWN):
        if one.first != routes.ROLLED:
            return super().prepare(one, name)
        words = super().prepare(one._replace(first=one.first[:-1]), name)
        path = "/v1/rollouts/%s" % words["id"]
        wait_until(lambda: self.client.root("GET", path)["log"][1:], SECONDS, "a wave has opened")
        self.client.root("POST", path + ":abort", {})
        return words

    def record_row(self, one):
        words = self.prepare(one)
        cases = [(user, one, user, words) for user in ("nobody", "none", "read")
                 if user not in one.may]
        # The release aborts on a flag import that is not a JSON object.
        if isinstance(one.body, dict) and one.protocol != "etcd" and "=flags" not in one.path:
            cases.append(("malformed", one._replace(body="x"), "root", words))
        if re.search(r"{(t|id|lease)}", one.path + repr(one.body)) and one.route != "TEXT":
            absent = self.words("app.absent%d" % words["n"], words["n"])
            cases.append(("absent", one, "root", {**words, **absent, "id": 99999, "lease": 1}))
        for case, *request in cases + [("root", one, "root", words)]:
            answer = self.request(*request)
            self.add(f"{label(one)} {case}", response_fields(one, answer))
        assert one.route != "TEXT" or answer.status < 300, (one, answer.text)

    def read_store(self, prefix, after=0):
        found = self.client.root("POST", "/v3/kv/range", dict(
            key_range(prefix), min_mod_revision=after + 1, sort_target="MOD"))
        self.revision = int(found["header"]["revision"])
        return [(*(base64.b64decode(kv.get(part, "")).decode("latin-1")
                   for part in ("key", "value")), "lease" in kv) for kv in found.get("kvs", [])]

    def add_record(self, key, value, lease):
        if OPAQUE.match(key):
            value = "format %d, %d bytes" % (ord(value[:1] or "\0"), len(value))
        # Backslashes are replaced so that each field is compared with its escapes as stored.
        fields = flatten("json", value.replace('\\"', "¦'").replace("\\", "¦"))
        key = re.sub(r"(/event/.*/)\d{3}$", r"\1*", VARYING_TEXT.sub("*", key))    # a random slot
        self.add("record " + key, dict(fields if value[:1] == "{" else (), bytes=value,
                                       lease=lease))

    def record_store(self):
        for record in self.read_store("confman/", self.revision):
            if not BACKGROUND.match(record[0]):
                self.add_record(*record)

    def record_catalog(self, region):
        """Only a region has catalog records, in which it publishes its services to the others."""
        region.door.ports = dict(rest=region.door.port, consul=region.consul)
        with contextlib.closing(Client(region.door, {})) as self.client:
            for one in TEXT_ROWS:
                self.request(one, "root", self.prepare(one))
            self.client.root("POST", "/v1/register", dict(service="zz-last", port=80, ttl_s=0))
            wait_until(lambda: "zz-last" in str(self.read_store("confman/catalog/eu/")), SECONDS,
                       "the last service is published")
            for record in self.read_store("confman/catalog/eu/"):
                self.add_record(*record)

    def record_metrics(self):
        text = VARYING_TEXT.sub("*", self.client.http("root", "GET", "/metrics").read().text)
        self.add("metric type", dict(re.findall(r"(?m)^# TYPE (\S+) (\S+)", text)))
        self.add("metric", dict.fromkeys(re.findall(r"(?m)^(\w.*) \S+$", text), True))


def stable(name, value):
    """The part of a value that is the same in every run."""
    if VARYING_FIELDS.search(name):
        return type(value).__name__
    return type(value).__name__, VARYING_TEXT.sub("*", str(value))


def differences(old, new):
    for (subject, number), fields in old.items():
        now = new.get((subject, number), {})
        # Responses with different statuses have nothing else in common.
        for field in ["status"] if fields.get("status") != now.get("status") else fields:
            name = f"{subject} {field}"
            if field not in now:
                yield f"{name}: {fields[field]!r} -> missing"
            elif stable(name, fields[field]) != stable(name, now[field]):
                yield f"{name}: {fields[field]!r} -> {now[field]!r}"


class CurrentCommandLine(unittest.TestCase):
    def test_service_account_set_works_with_the_released_server(self):
        """The release refuses ?action=update, which the CLI recognizes by DOOR_UNKNOWN_ACTION."""
        with mock.patch.dict(os.environ, CONFMAN_BIN=RELEASE.binary()):
            node = self.enterContext(Node())
        for role in "a", "b":
            curl(node.url + "/v3/auth/role/add", body=b'{"name": "%s"}' % role.encode())
        for option, expected in (("--roles=a", (["a"], False)), ("--disabled", (["a"], True)),
                                 ("--roles=b", (["b"], True))):
            subprocess.run([confman_bin(), "service-account", "set", "ci", option,
                            "--endpoint", node.endpoint], check=True, timeout=SECONDS)
            account = curl(node.url + "/v1/service-accounts/ci").json
            self.assertEqual((account["roles"], account["disabled"]), expected)


class Release(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.found = list(differences(Recording(RELEASE.binary()).seen,
                                     Recording(confman_bin()).seen))

    def test_every_difference_is_intended(self):
        lines = [line for line in self.found
                 if not any(re.search(pattern, line) for pattern, _ in INTENDED)]
        if lines:
            self.fail("changed since %s:\n%s" % (RELEASE.name, "\n".join(lines)))

    def test_every_intended_difference_occurs(self):
        self.assertEqual([reason for pattern, reason in INTENDED
                          if not any(re.search(pattern, line) for line in self.found)], [])
