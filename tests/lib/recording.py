"""Records what one binary answers and stores, and compares two such recordings.

A recording maps (subject, number) to {field: value}, where the number counts equal subjects."""
import base64
import contextlib
import itertools
import re
import urllib.parse

from lib import routes
from lib.node import wait_until
from lib.response_fields import flatten, response_fields
from lib.route_client import SECONDS, Client
from lib.route_setup import OWN, RowSender, create_resources, create_users, key_range
from lib.routes import E, FLAG, ROWS, label

# These differ between two runs of one binary, so only their types are compared. Revisions, and the
# IDs and versions that are made from them, depend on when background tasks write.
VARYING_FIELDS = re.compile("(%s)$" % "|".join((
    r"header\.(date|content-length)|\.hash|dbSize\w*|(store|live)_bytes|_ms_ago|\.uptime_s",
    r"retry-pushback-ms|^confman lease timetolive .*\.ttl\w*|/v1/quotas .*\.(bytes|keys)",
    r"[rR]evision|[iI]ndex|\.rev|\.base\[\d+\]|^flagd .*\.version|^xds .* body\.1\[0\]",
    r"Configs/(.*\.7|(List|Watch) \w+ body\.2|Delete \w+ body\.1)\[0\]",
    r"\.(token|accessor|role_id|secret_id\w*|random_bytes)|/(lock/lock|election/\w+) .*\.key",
    r"/v1/changes\S+ [\w ]+ body|/lease/timetolive .*\.TTL|\.data\.ttl|/renew .*lease_duration",
    r"(draft|rollout|propose_change).*\.id| body\.id|/spring/.*\.version")))
VARYING_TEXT = re.compile("|".join((
    r"\d{4}-\d\d-\d\dT[\d:.]+Z|(?<=127\.0\.0\.1:)\d{5}|(?<=-----\n)[^-]+",  # times, ports, PEM
    r'((?<=cm[kj]_)|(?<=hvs\.)|(?<=access=)|(?<=vault:v\d:)|(?<="role_id":"))[^"]+',
    r'(?<=revision":)\d+|(?<="base":\[)\d+',
    r'(?:^|(?<=["/]))[\w-]{43}(?="|$)',     # SHA-256 in base64
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{8,}(-dirty)?")))
# These records hold ciphertexts or binary times, so only their formats and sizes are compared.
OPAQUE = re.compile("confman/(seal|secret/|token/|transit/|mesh/join/)")
# The leader rewrites these records in the background.
BACKGROUND = re.compile("confman/(services/|probes|transit-count/|mesh/(?!join/))")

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
# The whole timeline is ordered by milliseconds, and the audit log is written with a delay, so only
# a part of each is compared.
QUERIES = {("rest", "TIMELINE"): "?prefix=app.json&" + E, ("rest", "AUDIT"): "?prefix=confman/kv/"}
STABLE_ROWS = [one._replace(path=one.path + QUERIES.get(one[:2], "")) for one in ROWS]


def masked(text):
    return VARYING_TEXT.sub("*", re.sub(r"(/event/.*/)\d{3}$", r"\1*", text))   # a random slot


class Recording(RowSender):
    def __init__(self):
        self.seen, self.numbers, self.revision = {}, itertools.count(100), 0

    def add(self, name, fields):
        """Returns the fields as they are kept."""
        number = next(n for n in itertools.count(1) if (name, n) not in self.seen)
        self.seen[name, number] = {
            field: 0 if field.endswith("Port") and value in self.client.ports.values() else value
            for field, value in fields.items()}
        return self.seen[name, number]

    def populate(self, authentication=True):
        create_resources(self.client)
        create_users(self.client)
        if authentication:
            self.client.root("POST", "/v3/auth/enable", {})
        self.client.root("PUT", "/v1/service-accounts/none", dict(roles=[]))

    def prepare(self, one, name=OWN):
        if one.first != routes.ROLLED:
            return super().prepare(one, name)
        words = super().prepare(one._replace(first=one.first[:-1]), name)
        path = "/v1/rollouts/%s" % words["id"]
        wait_until(lambda: self.client.root("GET", path)["log"][1:], SECONDS, "a wave has opened")
        self.client.root("POST", path + ":abort", {})
        return words

    def refused_cases(self, one, words):
        """The name, row, user and placeholders of requests that should fail."""
        cases = [(user, one, user, words) for user in ("nobody", "none", "read")
                 if user not in one.may]
        if isinstance(one.body, dict) and one.protocol != "etcd":
            cases.append(("malformed", one._replace(body="x"), "root", words))
        if re.search(r"{(t|id|lease)}", one.path + repr(one.body)) and one.route != "TEXT":
            absent = self.words("app.absent%d" % words["n"], words["n"])
            cases.append(("absent", one, "root", {**words, **absent, "id": 99999, "lease": 1}))
        return cases

    def record(self, case, one, user, words):
        answer = self.request(one, user, words)
        self.add(f"{label(one)} {case}", response_fields(one, answer))
        return answer

    def record_row(self, one):
        words = self.prepare(one)
        for case in self.refused_cases(one, words):
            self.record(*case)
        answer = self.record("root", one, "root", words)
        assert one.route != "TEXT" or answer.status < 300, (one, answer.text)

    def read_store(self, prefix, after=0):
        found = self.client.root("POST", "/v3/kv/range", dict(
            key_range(prefix), min_mod_revision=after + 1, sort_target="MOD"))
        self.revision = int(found["header"]["revision"])
        return [(*(base64.b64decode(kv.get(part, "")).decode("latin-1")
                   for part in ("key", "value")), "lease" in kv) for kv in found.get("kvs", [])]

    def add_record(self, key, value, lease):
        if key == "confman/cluster/ca":     # Its parts have lengths, which vary with a signature.
            value = " ".join(re.findall("-----BEGIN [A-Z ]+", value))
        elif OPAQUE.match(key):
            value = "format %d, %d bytes" % (ord(value[:1] or "\0"), len(value))
        # Backslashes are replaced so that each field is compared with its escapes as stored.
        fields = flatten("json", value.replace('\\"', "¦'").replace("\\", "¦"))
        self.add("record " + masked(key),
                 dict(fields if value[:1] == "{" else (), bytes=value, lease=lease))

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
    return type(value).__name__, masked(str(value))


def differences(old, new):
    for (subject, number), fields in old.items():
        now = new.get((subject, number), {})
        # Responses with different statuses have nothing else in common.
        for field in ["status"] if fields.get("status") != now.get("status") else fields:
            name = f"{subject} {field}"
            if field not in now:
                yield f"{name}: {fields[field]!r} -> missing"
            elif repr(fields[field]) != repr(now[field]) and \
                    stable(name, fields[field]) != stable(name, now[field]):
                yield f"{name}: {fields[field]!r} -> {now[field]!r}"


def all_differences(old, new):
    """Unlike differences(), also reports what `new` adds, and fields in another order."""
    yield from (f"{subject}: only in {side}" for side, here, there in
                (("the other build", old, new), ("this build", new, old))
                for subject, number in here if (subject, number) not in there)
    for (subject, number), now in new.items():
        fields = old.get((subject, number), now)
        yield from differences({(subject, number): fields}, new)
        if fields.get("status") == now.get("status"):
            yield from (f"{subject} {field}: missing -> {now[field]!r}" for field in now
                        if field not in fields)
        if set(fields) == set(now):
            moved = [(was, field) for was, field in zip(fields, now) if was != field]
            yield from (f"{subject} {was}: now follows {field}" for was, field in moved[:1])
