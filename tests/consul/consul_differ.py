"""Sends the same random requests to a real Consul and to confman, and compares the responses.

    tests/py tests/consul/consul_differ.py [--seed N] [--requests M] [--clients C]

It covers keys, locks, transactions, sessions, the catalog, health, filters and DNS. The clients run
concurrently, each on its own names, in which "@" stands for the client. They use narrow tokens
that `confman import consul` has copied. Blocking queries wait during the writes: each must end when
its result changes, and no index may fall. The rules marked "Documented" leave out the differences
that docs/migrate/consul.md, docs/services/dns.md and the comments in src/api list.
tests/sink/peers.sh installs Consul; `make conformance` runs this.
"""
import argparse
import collections
import contextlib
import http.client
import json
import random
import re
import subprocess
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import dns.rcode
import dns.rdatatype

from lib import dns_client
from lib.consul import consul_node
from lib.http_client import Http, b64
from lib.node import confman_bin, free_port, wait_until
from lib.sink_targets import PEERS, SECONDS, Server

MASTER = str(uuid.uuid4())
KEYS = ["@/" + key for key in ("a", "a/", "a/b", "a/b/c", "a/bc", "a/d", "ab", "b/x", "b/y/z",
                               "c d", "é/ü")]
PREFIXES = ["@/" + prefix for prefix in ("", "a", "a/", "a/b", "a/b/", "b/", "none/")]
VALUES = [b"", b"1", b"2", b"\xff\x00"]
NODES = ["@-node-1", "@-node-2", "@-node-3"]
SERVICES = {"@-web-1": "@-web", "@-web-2": "@-web", "@-db-1": "@-db"}
ADDRESSES = ["192.0.2.1", "192.0.2.7", "192.0.2.8", "2001:db8::1"]
TAGS = ["v1", "v2", "eu"]
STATUSES = ["passing", "passing", "warning", "critical"]
NO_SESSION = "00000000-0000-4000-8000-000000000000"
UUID = re.compile("[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
WATCHES = 4
NARROW_TOKENS = 6

NODE_FILTERS = ['Node == "@-node-1"', 'Meta.rack == "r1"', 'Meta.rack != "r2"', "Meta is empty",
                '"rack" in Meta', 'Address matches "1$"', 'Node not matches "-[12]"']
SERVICE_FILTERS = ['"v1" in Tags', 'Tags not contains "eu"', "Tags is empty", "Port == 80",
                   "Port != 81", 'Meta["env"] == "prod"', '"env" not in Meta', '"we" in ID',
                   "Weights.Passing == 2", 'Kind == ""', "Connect.Native == false"]
FLAT_FILTERS = ['"v2" in ServiceTags', "ServicePort == 80", 'NodeMeta.rack == "r1"',
                'ServiceMeta.env != "prod"', "ServiceMeta is not empty", 'Node != "@-node-2"']
CHECK_FILTERS = ['Status == "passing"', 'Status != "critical"', 'ServiceID == ""',
                 'CheckID != "disk"', 'Output contains "1"', 'ServiceName == "@-web"']
ENTRY_FILTERS = ['Checks.Status == "warning"', 'Checks.Status != "passing"', "Checks is empty",
                 'Node.Meta.rack == "r1"', '"eu" in Service.Tags', "Service.Port == 81",
                 'Service.Meta.env == "test"']


class Difference(Exception):
    pass


def call(port, method, path, body=None, token=MASTER):
    return Http(port).ask(method, path, body, token=token).outcome


def must(*request):
    status, answer = call(*request)
    assert status == 200, (request[1:3], status, answer)
    return answer


class Consul(Server):
    def start(self):
        self.dns_port = dns_client.free_both()
        self.spawn([PEERS + "/consul/bin/consul", "agent", "-dev", "-bind=127.0.0.1",
                    "-log-level=err", "-node=own", "-hcl",
                    'disable_update_check = true primary_datacenter = "dc1" acl { enabled = true '
                    'default_policy = "deny" tokens { master = "%s" agent = "%s" } } ports { '
                    "http = %d dns = %d grpc = -1 serf_wan = -1 serf_lan = %d server = %d }"
                    % (MASTER, MASTER, self.port, self.dns_port, free_port(), free_port())])
        wait_until(self.ready, SECONDS, "Consul has registered itself")

    def ready(self):
        try:
            return (call(self.port, "GET", "acl/policies")[0] == 200 and
                    call(self.port, "GET", "catalog/service/consul")[1])
        except OSError:
            return False

    def add_token(self, rules):
        policy = must(self.port, "PUT", "acl/policy", {"Name": uuid.uuid4().hex, "Rules": "\n".join(
            '%s "%s" { policy = "%s" }' % (*what, level) for what, level in rules.items())})
        return must(self.port, "PUT", "acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"]

    def has_panicked(self):
        """A panicking Consul may still give a wrong answer. A write fails once it has exited."""
        with contextlib.suppress(ConnectionError):
            call(self.port, "PUT", "kv/alive")
        with open(self.folder + "/output") as output:
            return "panic: close of closed channel" in output.read()


class Side:
    """One client's view of one server. Requests name sessions as <sN> and the current index of a
    key as <iN>. Token 0 may do everything with the client's names."""

    def __init__(self, client, port, dns_port):
        self.client, self.port, self.dns_port = client, port, dns_port
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=SECONDS)
        self.sessions, self.numbers, self.entries, self.watches = [], {}, {}, []
        self.indexes, self.fallen = {}, None

    def close(self):
        self.connection.close()
        for *_, request in self.watches:
            request.connection.close()

    def send(self, token, method, path, body=None):
        self.connection.request(method, "/v1/" + path, body,
                                {"X-Consul-Token": self.client.tokens[token]})
        response = self.connection.getresponse()
        text = UUID.sub(lambda match: self.numbers.get(match[0], match[0]),
                        response.read().decode("latin-1"))
        is_json = text and "json" in response.headers.get("content-type", "")
        return (response.status, json.loads(text) if is_json else text,
                int(response.headers.get("x-consul-index", 0)))

    def fill(self, text):
        def index(match):
            status, found, _ = self.send(0, "GET", self.fill("kv/" + quote(KEYS[int(match[1])])))
            return str(found[0]["ModifyIndex"] if status == 200 else 0)

        text = re.sub("@|%40", self.client.name, text)
        text = re.sub(r"<s(\d+)>", lambda match: self.sessions[int(match[1])], text)
        return re.sub(r'"?<i(\d+)>"?', index, text)

    def ask(self, token, method, path, body=None):
        if isinstance(body, (dict, list)):
            body = self.fill(json.dumps(body)).encode()
        if method == "DNS":
            return self.resolve(self.fill(path), *body)
        status, answer, index = self.send(token, method, self.fill(path), body)
        if method == "GET" and index:
            if index < self.indexes.get((token, path), 0):
                self.fallen = (token, path, self.indexes[token, path], index)
            self.indexes[token, path] = index
        if path == "session/create" and status == 200:
            self.numbers[answer["ID"]] = "<s%d>" % len(self.sessions)
            self.sessions.append(answer["ID"])
            return status, None
        if path == "txn" and status == 409 and "Permission denied" in str(answer):
            return 403, "Permission denied"  # Documented.
        if path.startswith("session/") and method == "GET" and status == 403:
            return 200, []  # Documented.
        return status, normalize(path, status, answer, self.client.name)

    def resolve(self, name, kind, tcp):
        reply = dns_client.ask(self.dns_port, name, kind, tcp, use_edns=0, payload=4096)
        addresses = {records.name: str(records[0]) for records in reply.additional
                     if records.rdtype in (dns.rdatatype.A, dns.rdatatype.AAAA)}
        # Documented: the target of SRV is never the node's name.
        found = {(str(records.name), records.ttl, dns.rdatatype.to_text(records.rdtype),
                  (data.priority, data.weight, data.port, addresses.get(data.target, data.target))
                  if records.rdtype == dns.rdatatype.SRV else str(data))
                 for records in reply.answer for data in records}
        code = dns.rcode.to_text(reply.rcode())
        # Documented: a service without healthy instances has an empty answer, not NXDOMAIN.
        return "NXDOMAIN" if code == "NOERROR" and not found and ".service" in name else code, found

    def key_changes(self):
        """Returns all entries, each with whether it was created or modified since the last call."""
        status, found, _ = self.send(0, "GET", "kv/?recurse")
        before = self.entries
        self.entries = {entry["Key"]: entry for entry in (found if status == 200 else [])}
        return [dict(entry, **{name: entry[name] != before.get(key, {}).get(name)
                               for name in ("CreateIndex", "ModifyIndex")})
                for key, entry in self.entries.items()]

    def has_rewritten_released_keys(self):
        """A key loses its Session at once, and gets its new ModifyIndex shortly afterwards."""
        status, found, _ = self.send(0, "GET", "kv/?recurse")
        pairs = [(self.entries.get(e["Key"], {}), e) for e in (found if status == 200 else [])]
        return all(old["ModifyIndex"] != new["ModifyIndex"] for old, new in pairs
                   if old.get("Session") and not new.get("Session"))

    def watch(self, token, path, result):
        index = self.indexes.get((token, path))
        if not index:  # The read was refused.
            return
        target = "/v1/%s%sindex=%d&wait=10m" % (self.fill(path), "&" if "?" in path else "?", index)
        self.watches.append((token, path, result, index,
                             Http(self.port).send("GET", target, token=self.client.tokens[token])))
        if len(self.watches) > WATCHES:
            self.watches.pop(0)[-1].connection.close()

    def check_watches(self):
        """Returns how many blocking queries have ended because their result changed."""
        changed = [w for w in self.watches if self.ask(w[0], "GET", w[1]) != w[2]]
        for watch in changed:
            _, path, _, index, request = watch
            self.watches.remove(watch)
            try:
                response = request.connection.getresponse()
            except TimeoutError:
                raise Difference("a blocking query did not end: " + path) from None
            request.connection.close()
            if int(response.headers["x-consul-index"]) <= index:
                raise Difference("a blocking query ended without a higher index: " + path)
        return len(changed)


def is_foreign(item, client):
    """True for a node that is not the client's, and for its services, checks and sessions."""
    node = item.get("Node") if isinstance(item, dict) else None
    node = node.get("Node") if isinstance(node, dict) else node
    return node is not None and not node.startswith(client + "-")


def strip(value):
    """Drops indexes, empty fields and the order of lists of objects."""
    if isinstance(value, list):
        items = [strip(item) for item in value]
        unordered = any(isinstance(item, dict) and not {"Key", "KV", "OpIndex"} & set(item)
                        for item in items)
        return sorted(items, key=lambda i: json.dumps(i, sort_keys=True)) if unordered else items
    if not isinstance(value, dict):
        return value
    # Documented: every node has an ID, a check shows the current tags of its service, and an
    # instance of the catalog API has tagged addresses.
    dropped = {"CreateIndex", "ModifyIndex", "ID" if "Datacenter" in value else "",
               "ServiceTags" if "CheckID" in value else "", "ServiceTaggedAddresses",
               "TaggedAddresses" if "Port" in value else ""}
    fields = {name: strip(item) for name, item in value.items() if name not in dropped}
    if "What" in fields:
        fields["What"] = re.sub(r"index \d+ != \d+", "index", fields["What"])
    return {name: item for name, item in fields.items() if item not in (None, "", [], {})}


def normalize(path, status, answer, client):
    if isinstance(answer, list):
        answer = [item for item in answer if not is_foreign(item, client)]
    if path == "catalog/register" and status == 500:
        return bool(re.search("Missing service registration|Unknown service", answer))
    if path == "txn" and isinstance(answer, dict):
        # Documented: the body has no Index, LastContact and KnownLeader.
        answer = {name: answer[name] for name in ("Results", "Errors")}
    if path.startswith("catalog/services") and status == 200:
        return {name: sorted(tags) for name, tags in answer.items()}
    return strip(answer)


class Requests:
    """Makes random requests as (method, path, body)."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.pick = self.random.choice
        self.sessions = 0

    def some(self, *items):
        return [item for item in items if self.random.random() < 0.3]

    def rules(self, number):
        """Returns the rules of a token, for those kinds of names that an import keeps exactly."""
        rules = {("key_prefix", "@/"): "write", ("service_prefix", "@-"): "write",
                 ("session_prefix", ""): "write", ("node_prefix", ""): "write"}
        if number == 0:
            return rules
        levels = ["write", "write", "read", "deny"]
        names = [*(("key", key) for key in KEYS), *(("key_prefix", key) for key in PREFIXES),
                 *(("service", name) for name in SERVICES.values()), ("service_prefix", "@-w"),
                 ("service_prefix", "@-"), ("session_prefix", "")]
        return rules | {name: self.pick(levels) for name in self.some(*names)}

    def token(self):
        return self.pick([0, self.random.randint(1, NARROW_TOKENS)])

    def session(self):
        if not self.sessions or self.random.random() < 0.05:
            return NO_SESSION
        return "<s%d>" % self.random.randrange(max(0, self.sessions - 3), self.sessions)

    def index(self, key):
        return self.pick(["<i%d>" % KEYS.index(key)] * 3 + [0, 1])

    def filter(self, conditions):
        one, other = self.pick(conditions), self.pick(conditions)
        return "filter=" + quote(self.pick([one, one, "not " + one, one + " and " + other,
                                            "not (%s or %s)" % (one, other)]))

    def write_key(self):
        key = self.pick(KEYS)
        cas = "cas=%s" % self.index(key)
        if self.random.random() < 0.2:
            return "DELETE", self.pick(["kv/" + quote(key), "kv/%s?%s" % (quote(key), cas),
                                        "kv/%s?recurse" % self.pick(PREFIXES)]), None
        how = self.pick(["", cas, "acquire=" + self.session(), "release=" + self.session()])
        query = "&".join([how] + self.some("flags=%d" % self.pick([0, 7, 2 ** 64 - 1])))
        return "PUT", "kv/%s?%s" % (quote(key), query), self.pick(VALUES)

    def operation(self):
        verb = self.pick(["set", "set", "cas", "lock", "unlock", "get", "get-tree", "check-index",
                          "check-session", "check-not-exists", "delete", "delete-cas",
                          "delete-tree"])
        if verb.endswith("tree"):
            # Documented: get-tree accepts an empty prefix.
            return {"KV": {"Verb": verb, "Key": self.pick(PREFIXES[verb == "get-tree":])}}
        key = self.pick(KEYS)
        return {"KV": {"Verb": verb, "Key": key, "Value": b64(self.pick(VALUES)),
                       "Flags": self.pick([0, 0, 7]), "Index": self.index(key),
                       **({"Session": self.session()} if "lock" in verb or "session" in verb
                          else {})}}

    def transaction(self):
        return "PUT", "txn", [self.operation() for _ in range(self.pick([1, 2, 2, 3, 4]))]

    def write_session(self):
        if self.random.random() < 0.4:
            return "PUT", "session/%s/%s" % (self.pick(["destroy", "renew"]), self.session()), None
        return "PUT", "session/create", {
            "Name": "s%d" % self.sessions, "Node": self.pick(NODES), "LockDelay": "0s",
            "Behavior": self.pick(["release", "delete"]), "TTL": self.pick(["", "24h"]),
            "NodeChecks": self.some("disk", "of-@-web-1")}

    def check(self, service):
        return {"CheckID": "of-" + service if service else "disk", "Name": "check",
                "ServiceID": service, "Status": self.pick(STATUSES), "Output": self.pick("12")}

    def register(self):
        node, service = self.pick(NODES), self.pick(list(SERVICES))
        body = {"Node": node, "Address": "192.0.2.%d" % self.pick([1, 1, 2]),
                "NodeMeta": dict(self.some(("rack", self.pick(["r1", "r2"])))),
                "SkipNodeUpdate": self.random.random() < 0.2,
                "Checks": self.some(self.check(""))}
        if self.random.random() < 0.7:
            # Documented: an instance without an address shows that of its node. DNS has a CNAME
            # only if no instance has an IP address, and keeps instances that share a port.
            body["Service"] = {
                "ID": service, "Service": SERVICES[service],
                "Address": "host.example" if "db" in service else self.pick(ADDRESSES),
                "Port": self.pick([81, 82] if service.endswith("2") else [80, 83]),
                "Tags": self.some(*TAGS),
                "Meta": dict(self.some(("env", self.pick(["prod", "test"])))),
                "Weights": {"Passing": self.pick([1, 2]), "Warning": 1}}
        if self.random.random() < 0.4:
            body["Checks"].append(self.check(service))
        return "PUT", "catalog/register", body

    def deregister(self):
        service = self.pick(list(SERVICES))
        what = self.pick([{}, {"ServiceID": service}, {"ServiceID": service},
                          {"CheckID": "of-" + service}, {"CheckID": "disk"}])
        return "PUT", "catalog/deregister", {"Node": self.pick(NODES), **what}

    def write(self):
        return self.pick([self.write_key] * 6 + [self.transaction] * 4 + [self.register] * 4
                         + [self.write_session] * 2 + [self.deregister])()

    def read(self):
        node, service = self.pick(NODES), self.pick([*SERVICES.values(), "@-none"])
        meta, tag = "node-meta=rack:" + self.pick(["r1", "r2"]), "tag=" + self.pick(TAGS)
        path, parameters = self.pick([
            ("kv/" + quote(self.pick(KEYS)), ["raw"]),
            ("kv/%s?recurse" % self.pick(PREFIXES), []),
            ("kv/%s?keys" % self.pick(PREFIXES), ["separator=" + self.pick("/b")]),
            ("session/info/" + self.session(), []),
            ("session/list", []),
            ("session/node/" + node, []),
            ("catalog/nodes", [meta, self.filter(NODE_FILTERS)]),
            ("catalog/services", [meta]),
            ("catalog/service/" + service, [meta, tag, self.filter(FLAT_FILTERS)]),
            ("catalog/node/" + node, [self.filter(SERVICE_FILTERS)]),
            ("health/service/" + service, [meta, tag, "passing", self.filter(ENTRY_FILTERS)]),
            ("health/checks/" + service, [meta, self.filter(CHECK_FILTERS)]),
            ("health/node/" + node, [self.filter(CHECK_FILTERS)]),
            ("health/state/" + self.pick(STATUSES + ["any"]), [meta, self.filter(CHECK_FILTERS)])])
        query = "&".join(self.some(*parameters))
        return path + ("&" if "?" in path else "?") + query if query else path

    def question(self):
        service, tag = self.pick([*SERVICES.values(), "@-none", "@-WEB"]), self.pick(TAGS)
        name = self.pick([service + ".service"] * 3 + [
            "%s.%s.service" % (tag, service), self.pick(NODES) + ".node",
            "_%s._%s.service" % (service, self.pick([tag, "tcp"]))])
        # Documented: TXT and ANY of a service.
        kind = self.pick(["A", "A", "AAAA", "TXT" if name.endswith(".node") else "SRV"])
        return "DNS", name + self.pick([".consul.", ".dc1.consul."]), (kind, self.pick([0, 0, 1]))


class Client:
    """Sends its requests to both servers, one after the other."""

    def __init__(self, seed, number):
        self.name, self.requests = "c%d" % number, Requests("%d/%d" % (seed, number))
        self.counts = collections.Counter()
        self.rules = self.tokens = self.consul = self.confman = self.history = self.owners = None

    def add_tokens(self, peer):
        self.rules = [{(kind, name.replace("@", self.name)): level
                       for (kind, name), level in self.requests.rules(number).items()}
                      for number in range(1 + NARROW_TOKENS)]
        self.tokens = [peer.add_token(rules) for rules in self.rules]

    def compare(self, what, theirs, ours):
        self.counts["requests"] += 1
        if theirs != ours:
            raise Difference("%s\n  Consul:  %r\n  confman: %r" % (what, theirs, ours))
        if self.confman.fallen:  # Consul's own indexes can fall.
            raise Difference("with token %d, the index of %s fell from %d to %d"
                             % self.confman.fallen)

    def ask(self, *request):
        theirs, ours = self.consul.ask(*request), self.confman.ask(*request)
        self.compare((request, self.rules[request[0]]), theirs, ours)
        self.counts["refusals"] += "Permission denied" in str(ours)
        return ours

    def settle(self):
        """Documented: sessions end, and their locks are released, shortly after the cause."""
        for request in ((0, "GET", "session/list"), (0, "GET", "kv/?recurse")):
            theirs = self.consul.ask(*request)
            try:
                wait_until(lambda r=request, t=theirs: self.confman.ask(*r) == t, 10, "the same")
            except AssertionError:
                self.compare(request, theirs, self.confman.ask(*request))
            self.counts["requests"] += 1
        wait_until(self.confman.has_rewritten_released_keys, 10, "released keys are rewritten")

    def token_for(self, path, body=None):
        token = self.requests.token()
        # Documented: a session belongs to its creator, and an unknown one needs permission too.
        if path.startswith(("session/destroy", "session/renew")):
            return 0 if NO_SESSION in path else self.owners[int(re.search(r"\d+", path)[0])]
        # Documented: only get-tree in a transaction without writes is filtered, not refused.
        filtered = path == "txn" and "'get" in str(body) and any(
            op["KV"]["Verb"] != "get-tree" for op in body) and any(
            kind.startswith("key") and level == "deny"
            for (kind, _), level in self.rules[token].items())
        # Here Consul 1.7.3 applies the rules to the ID of an instance instead of its name.
        by_id = path.startswith("catalog/node/")
        # Documented: check-not-exists needs only read.
        absent = path == "txn" and "check-not-exists" in str(body)
        # Documented: write on a node is not enough to remove its services, or to move them.
        whole = path == "catalog/deregister" or (
            path == "catalog/register" and not body["SkipNodeUpdate"] and
            self.address_of(body["Node"]) not in (None, body["Address"]))
        return 0 if filtered or by_id or absent or whole else token

    def address_of(self, node):
        found = self.consul.ask(0, "GET", "catalog/node/" + node)[1]
        return found and found["Node"]["Address"]

    def write(self):
        method, path, body = self.requests.write()
        request = (self.token_for(path, body), method, path, body)
        self.history.append(request)
        self.ask(*request)
        self.counts["writes"] += 1
        if len(self.consul.sessions) > len(self.owners):
            self.owners.append(request[0])
        self.requests.sessions = len(self.owners)
        if path.startswith(("session/", "catalog/")):
            self.settle()
        self.compare("the keys afterwards", self.consul.key_changes(), self.confman.key_changes())
        self.counts["woken queries"] += self.confman.check_watches()

    def step(self):
        kind = self.requests.random.random()
        if kind < 0.3:
            self.write()
        elif kind < 0.45:
            self.ask(0, *self.requests.question())
            self.counts["DNS questions"] += 1
        else:
            path = self.requests.read()
            token = self.token_for(path)
            result = self.ask(token, "GET", path)
            if kind < 0.7:
                self.confman.watch(token, path, result)

    def run(self, peer, node, count, failed):
        self.consul = Side(self, peer.port, peer.dns_port)
        self.confman = Side(self, node.consul_port, node.dns_port)
        self.requests.sessions, self.owners, self.history = 0, [], collections.deque(maxlen=8)
        try:
            while self.counts["requests"] < count and not failed.is_set():
                self.step()
        except Exception as error:
            failed.set()
            error.add_note("\n  ".join(["The last writes of %s:" % self.name,
                                        *map(str, self.history)]))
            raise
        finally:
            self.consul.close()
            self.confman.close()


def import_tokens(peer, node):
    """Enables authentication. DNS may read everything on both servers."""
    must(peer.port, "PUT", "agent/token/default", {"Token": MASTER})
    for path, body in (("user/add", {"name": "root", "password": "pw"}),
                       ("user/grant", {"user": "root", "role": "root"}), ("enable", {})):
        must(node.port, "POST", "/v3/auth/" + path, body, None)
    subprocess.run([confman_bin(), "import", "consul", "http://127.0.0.1:%d" % peer.port,
                    "--source-token", MASTER, "--to", "127.0.0.1:%d" % node.consul_port,
                    "--endpoint", node.endpoint, "--user", "root:pw"],
                   check=True, stdout=subprocess.DEVNULL)


def run(clients, count):
    """Runs the clients on two new servers. Ends early if Consul panics, which 1.7.3 does on some
    writes after a recursive deletion."""
    port, failed = dns_client.free_both(), threading.Event()
    node = consul_node(args=["--bcrypt-cost", "4", "--listen-dns", "127.0.0.1:%d" % port,
                             "--dns-user", "root"])
    node.dns_port = port
    with Consul() as peer, node:
        for client in clients:
            client.add_tokens(peer)
        import_tokens(peer, node)
        with ThreadPoolExecutor(len(clients)) as pool:
            runs = [pool.submit(client.run, peer, node, count, failed) for client in clients]
        if not (failed.is_set() and peer.has_panicked()):
            for finished in runs:
                finished.result()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--requests", type=int, default=100000)
    parser.add_argument("--clients", type=int, default=4)
    options = parser.parse_args()
    clients = [Client(options.seed, number) for number in range(options.clients)]
    each = options.requests / options.clients
    try:
        while any(client.counts["requests"] < each for client in clients):
            run(clients, each)
    except Difference as difference:
        sys.exit("\n".join(["consul_differ: seed %d: %s" % (options.seed, difference),
                            *difference.__notes__]))
    counts = sum((client.counts for client in clients), collections.Counter())
    print("consul_differ: seed %d: no difference in %d requests, with %s" % (
        options.seed, counts.pop("requests"),
        ", ".join("%d %s" % (n, what) for what, n in sorted(counts.items()))))


if __name__ == "__main__":
    main()
