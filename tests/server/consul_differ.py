"""Sends the same random requests to a real Consul and to confman, and compares the responses.

    tests/py tests/server/consul_differ.py [--seed N] [--requests M]

It covers keys, locks, transactions, sessions, the catalog, health and filters. Blocking queries
wait during the writes: each must end when its result changes, and no index may fall. The rules
marked "Documented" leave out the differences that docs/migrate/consul.md lists.
tests/sink/peers.sh installs Consul; `make conformance` runs this.
"""
import argparse
import contextlib
import http.client
import json
import random
import re
import sys
from urllib.parse import quote

from lib.consul import consul_node
from lib.discovery import Request, b64
from lib.node import free_port, wait_until
from lib.sink_targets import PEERS, SECONDS, Server

KEYS = ["a", "a/", "a/b", "a/b/c", "a/bc", "a/d", "ab", "b/x", "b/y/z", "c d", "é/ü"]
PREFIXES = ["", "a", "a/", "a/b", "a/b/", "b/", "none/"]
VALUES = [b"", b"1", b"2", b"\xff\x00"]
NODES = ["node-1", "node-2", "node-3"]
SERVICES = {"web-1": "web", "web-2": "web", "db-1": "db"}
TAGS = ["v1", "v2", "eu"]
STATUSES = ["passing", "passing", "warning", "critical"]
NO_SESSION = "00000000-0000-4000-8000-000000000000"
WATCHES = 8

NODE_FILTERS = ['Node == "node-1"', 'Meta.rack == "r1"', 'Meta.rack != "r2"', "Meta is empty",
                '"rack" in Meta', 'Address matches "1$"', 'Node not matches "[12]"']
SERVICE_FILTERS = ['"v1" in Tags', 'Tags not contains "eu"', "Tags is empty", "Port == 80",
                   "Port != 81", 'Meta["env"] == "prod"', '"env" not in Meta', '"we" in ID',
                   "Weights.Passing == 2", 'Kind == ""', "Connect.Native == false"]
FLAT_FILTERS = ['"v2" in ServiceTags', "ServicePort == 80", 'NodeMeta.rack == "r1"',
                'ServiceMeta.env != "prod"', "ServiceMeta is not empty", 'Node != "node-2"']
CHECK_FILTERS = ['Status == "passing"', 'Status != "critical"', 'ServiceID == ""',
                 'CheckID != "disk"', 'Output contains "1"', 'ServiceName == "web"']
ENTRY_FILTERS = ['Checks.Status == "warning"', 'Checks.Status != "passing"', "Checks is empty",
                 'Node.Meta.rack == "r1"', '"eu" in Service.Tags', "Service.Port == 81",
                 'Service.Meta.env == "test"']


class Difference(Exception):
    pass


class Consul(Server):
    def start(self):
        self.spawn([PEERS + "/consul/bin/consul", "agent", "-dev", "-bind=127.0.0.1",
                    "-log-level=err", "-node=own", "-hcl",
                    "disable_update_check = true ports { http = %d dns = -1 grpc = -1 "
                    "serf_wan = -1 serf_lan = %d server = %d }"
                    % (self.port, free_port(), free_port())])
        wait_until(self.ready, SECONDS, "Consul has registered itself")

    def ready(self):
        try:
            status, nodes = Request(self.port, "GET", "/v1/catalog/service/consul").result()
        except OSError:
            return False
        return status == 200 and nodes

    def has_panicked(self):
        """A panicking Consul may still give a wrong answer. A write fails once it has exited."""
        with contextlib.suppress(ConnectionError):
            Request(self.port, "PUT", "/v1/kv/alive").result()
        with open(self.folder + "/output") as output:
            return "panic: close of closed channel" in output.read()


class Side:
    """One server. Requests name sessions as <sN> and the current index of a key as <iN>."""

    def __init__(self, name, port):
        self.name, self.port = name, port
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=SECONDS)
        self.sessions, self.indexes, self.entries, self.watches = [], {}, {}, []

    def close(self):
        self.connection.close()
        for *_, request in self.watches:
            request.connection.close()

    def send(self, method, path, body=None):
        self.connection.request(method, "/v1/" + path, body)
        response = self.connection.getresponse()
        text = response.read().decode("latin-1")
        for number, session in enumerate(self.sessions):
            text = text.replace(session, "<s%d>" % number)
        is_json = text and "json" in response.headers.get("content-type", "")
        return (response.status, json.loads(text) if is_json else text,
                int(response.headers.get("x-consul-index", 0)))

    def fill(self, text):
        def index(match):
            status, found, _ = self.send("GET", "kv/" + quote(KEYS[int(match[1])]))
            return str(found[0]["ModifyIndex"] if status == 200 else 0)

        text = re.sub(r"<s(\d+)>", lambda match: self.sessions[int(match[1])], text)
        return re.sub(r'"?<i(\d+)>"?', index, text)

    def ask(self, method, path, body=None):
        if isinstance(body, (dict, list)):
            body = self.fill(json.dumps(body)).encode()
        status, answer, index = self.send(method, self.fill(path), body)
        if method == "GET" and index and self.name == "confman":  # Consul's own indexes can fall.
            if index < self.indexes.get(path, 0):
                raise Difference("%s: the index of %s fell from %d to %d"
                                 % (self.name, path, self.indexes[path], index))
            self.indexes[path] = index
        if path == "session/create" and status == 200:
            self.sessions.append(answer["ID"])
            return status, None
        return status, normalize(path, status, answer)

    def key_changes(self):
        """Returns all entries, each with whether it was created or modified since the last call."""
        status, found, _ = self.send("GET", "kv/?recurse")
        before = self.entries
        self.entries = {entry["Key"]: entry for entry in (found if status == 200 else [])}
        return [dict(entry, **{name: entry[name] != before.get(key, {}).get(name)
                               for name in ("CreateIndex", "ModifyIndex")})
                for key, entry in self.entries.items()]

    def watch(self, path):
        result = self.ask("GET", path)
        target = "/v1/%s%sindex=%d&wait=10m" % (self.fill(path), "&" if "?" in path else "?",
                                                self.indexes[path])
        self.watches.append((path, result, self.indexes[path], Request(self.port, "GET", target)))
        if len(self.watches) > WATCHES:
            self.watches.pop(0)[3].connection.close()

    def check_watches(self):
        """Returns how many blocking queries have ended because their result changed."""
        changed = [w for w in self.watches if self.ask("GET", w[0]) != w[1]]
        for watch in changed:
            path, _, index, request = watch
            self.watches.remove(watch)
            try:
                response = request.connection.getresponse()
            except TimeoutError:
                raise Difference("a blocking query did not end: " + path) from None
            request.connection.close()
            if int(response.headers["x-consul-index"]) <= index:
                raise Difference("a blocking query ended without a higher index: " + path)
        return len(changed)


def is_own(item):
    """True for the server's own node, and for its service and checks."""
    node = item.get("Node") if isinstance(item, dict) else None
    node = node.get("Node") if isinstance(node, dict) else node
    return node is not None and node not in NODES


def strip(value):
    """Drops indexes, empty fields and the order of lists of objects."""
    if isinstance(value, list):
        items = [strip(item) for item in value if not is_own(item)]
        unordered = any(isinstance(item, dict) and not {"Key", "KV", "OpIndex"} & set(item)
                        for item in items)
        return sorted(items, key=lambda i: json.dumps(i, sort_keys=True)) if unordered else items
    if not isinstance(value, dict):
        return value
    # Documented: every node has an ID, and a check shows the current tags of its service.
    dropped = {"CreateIndex", "ModifyIndex", "ID" if "Datacenter" in value else "",
               "ServiceTags" if "CheckID" in value else ""}
    fields = {name: strip(item) for name, item in value.items() if name not in dropped}
    if "What" in fields:
        fields["What"] = re.sub(r"index \d+ != \d+", "index", fields["What"])
    return {name: item for name, item in fields.items() if item not in (None, "", [], {})}


def normalize(path, status, answer):
    if path == "catalog/register" and status == 500:
        return re.search("Missing .* registration|$", answer)[0]
    if path == "txn":
        # Documented: the body has no Index, LastContact and KnownLeader.
        answer = {name: answer[name] for name in ("Results", "Errors")}
    if path.startswith("catalog/services") and status == 200:
        return {name: sorted(tags) for name, tags in answer.items() if name != "consul"}
    return strip(answer)


class Requests:
    """Makes random requests as (method, path, body)."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.pick = self.random.choice
        self.sessions = 0

    def some(self, *items):
        return [item for item in items if self.random.random() < 0.3]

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
            "NodeChecks": self.some("disk", "of-web-1")}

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
            # Documented: an instance without an address shows that of its node.
            body["Service"] = {
                "ID": service, "Service": SERVICES[service], "Address": "host.example",
                "Port": self.pick([80, 81]), "Tags": self.some(*TAGS),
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
        node, service = self.pick(NODES), self.pick(["web", "web", "db", "none"])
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


def compare(what, theirs, ours):
    if theirs != ours:
        raise Difference("%s\n  Consul:  %r\n  confman: %r" % (what, theirs, ours))


def settle(consul, confman):
    """Documented: sessions end, and their locks are released, shortly after the cause."""
    paths = ("session/list", "kv/?recurse")
    theirs = [consul.ask("GET", path) for path in paths]
    try:
        wait_until(lambda: [confman.ask("GET", path) for path in paths] == theirs, 10, "the same")
    except AssertionError:
        compare("sessions and keys", theirs, [confman.ask("GET", path) for path in paths])


def step(consul, confman, requests, history):
    """Compares one request, and the state after a write. Returns how many queries it woke."""
    if requests.random.random() >= 0.4:
        path = requests.read()
        compare(path, consul.ask("GET", path), confman.ask("GET", path))
        return 0
    request = requests.write()
    history.append(request)
    confman.watch(requests.read())
    compare(request, consul.ask(*request), confman.ask(*request))
    requests.sessions = len(consul.sessions)
    settle(consul, confman)
    compare("the keys afterwards", consul.key_changes(), confman.key_changes())
    return confman.check_watches()


def run(requests, count):
    """Yields the result of each step on two new servers. Ends early if Consul panics, which
    1.7.3 does on some writes after a recursive deletion."""
    requests.sessions, history = 0, []
    with Consul() as peer, consul_node() as node:
        sides = Side("Consul", peer.port), Side("confman", node.consul_port)
        try:
            for _ in range(count):
                yield step(*sides, requests, history)
        except (Difference, ConnectionError):
            if not peer.has_panicked():
                print("The last writes:", *history[-8:], sep="\n  ")
                raise
        finally:
            for side in sides:
                side.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--requests", type=int, default=5000)
    options = parser.parse_args()
    requests, woken = Requests(options.seed), []
    try:
        while len(woken) < options.requests:
            woken += run(requests, options.requests - len(woken))
    except Difference as difference:
        sys.exit("consul_differ: seed %d: %s" % (options.seed, difference))
    print("consul_differ: seed %d: no difference in %d requests; %d blocking queries woke"
          % (options.seed, len(woken), sum(woken)))


if __name__ == "__main__":
    main()
