"""One server of the guard property test. Every request is checked against lib.guard_model."""
import base64
import collections
import http.client
import json
import random
import re
import time

import grpc

from lib import guard_model as model
from lib.etcd_api import pb
from lib.mesh_kit import seal_options
from lib.node import Node
from lib.protocols import add_listeners
from lib.route_client import HTTP_STATUS, REUSE_SECONDS, SECONDS

ARGS = ("--bcrypt-cost", "4", "--auth-token-ttl", "86400", "--rollout-step-ms", "10",
        "--history-keep", "1000000")
MARKER = re.compile(r"mk\d+z")
REFUSAL = re.compile(r'"code":"(guard_\w+|schema_violated|rollout_overlaps)"')
BASE64_VALUE = re.compile(r'"[vV]alue":\s*"((?:[\w+/]{4})+(?:[\w+/]{2}==|[\w+/]{3}=)?)"')
FORGED = "forged"   # Every raw write to one of the server's records contains this word.
# The server writes these on its own. A change counts only if a user forged it.
BACKGROUND = ("confman/rollout", "confman/services/", "confman/health/", "confman/probes",
              "confman/fence")
READ_BY_ENVIRONMENTS = ("confman/config/", "confman/flag", "confman/env/")
EVERYTHING = pb.RangeRequest(key=b"\0", range_end=b"\0").SerializeToString()


class Answer(collections.namedtuple("Answer", "status text")):
    @property
    def ok(self):
        """MCP and Consul also refuse with the status 200."""
        return self.status < 300 and '"isError":true' not in self.text and self.text != "false"

    @property
    def json(self):
        return json.loads(self.text)


class World:
    def __init__(self, seed, counts):
        self.random, self.counts = random.Random(seed), counts
        self.node = Node(args=ARGS)
        self.node.args += seal_options(self.node.folder)
        add_listeners(self.node)
        self.channel = grpc.insecure_channel(self.node.endpoint)
        self.root = model.User("root", [], sessions=True)
        self.tokens, self.connections, self.markers = {}, {}, {}
        self.log = collections.deque(maxlen=12)
        self.state, self.revision = model.State({}, {}), 0
        self.operation, self.rolling_out = "setup", False
        self.staged = {}            # the active rollout's changes, by key
        self.rollout_records = ()   # what the server writes when the active rollout ends

    def close(self):
        self.channel.close()
        for connection, _ in self.connections.values():
            connection.close()

    def marker(self, user, item):
        """A unique text for a value. Only its author and the item's readers may ever see it."""
        text = f"mk{len(self.markers)}z"
        self.markers[text] = (user, item)
        return text

    def send(self, user, method, path, body=None, api="rest"):
        connection, used = self.connections.get(api) or (
            http.client.HTTPConnection("127.0.0.1", self.node.ports[api], timeout=SECONDS), 0)
        if time.monotonic() - used > REUSE_SECONDS:
            connection.close()
        headers = {"Content-Type": "application/json", "Accept": "application/json",
                   "User-Agent": "test"}
        if user.name in self.tokens:
            headers["Authorization"] = "Bearer " + self.tokens[user.name]
        connection.request(method, path, None if body is None else json.dumps(body).encode(),
                           headers)
        response = connection.getresponse()
        self.connections[api] = (connection, time.monotonic())
        return Answer(response.status, response.read().decode("utf-8", "replace"))

    def as_root(self, method, path, body=None):
        answer = self.send(self.root, method, path, body)
        assert answer.ok, (method, path, body, answer)
        return answer.json

    def call(self, user, path, message):
        return self.channel.unary_unary(path)(message, timeout=SECONDS,
                                              metadata=[("token", self.tokens[user.name])])

    def http(self, intent, method, path, body=None, api="rest"):
        self.log.append(f"{intent.user.name}: {method} {path} {json.dumps(body)[:700]}")
        return self.check(intent, self.send(intent.user, method, path, body, api))

    def grpc(self, intent, path, message):
        self.log.append(f"{intent.user.name}: {path} {message.SerializeToString()}")
        try:
            data = self.call(intent.user, path, message.SerializeToString())
            answer = Answer(200, data.decode("latin-1"))
        except grpc.RpcError as error:
            answer = Answer(HTTP_STATUS.get(error.code(), 400), error.details() or "")
        return self.check(intent, answer)

    def observe(self):
        """Reads the store as root. Returns the previous state."""
        before = self.state
        found = pb.RangeResponse.FromString(
            self.call(self.root, "/etcdserverpb.KV/Range", EVERYTHING))
        if found.header.revision != self.revision:
            self.revision = found.header.revision
            rows = [(kv.key.decode(), kv) for kv in found.kvs]
            self.state = model.State({key: kv.value.decode("latin-1") for key, kv in rows},
                                     {key: kv.mod_revision for key, kv in rows})
        return before

    def changed_keys(self, before):
        after = self.state
        keys = {key for key, _ in before.revisions.items() ^ after.revisions.items()}
        background = BACKGROUND + self.rollout_records
        return sorted(key for key in keys if not key.startswith(background) or
                      FORGED in after.values.get(key, "") or
                      (key not in after.values and key.startswith("confman/rollout-state/")))

    def check(self, intent, answer):
        self.log[-1] += f"\n      -> {answer.status} {answer.text[:400]!r}"
        self.counts[self.operation, "served" if answer.ok else "refused"] += 1
        self.counts.update(set(REFUSAL.findall(answer.text)))
        # Consul's API refuses an unknown session with 500.
        assert answer.status < 500 or "session" in answer.text, "the server failed"
        self.check_reads(intent.user, answer.text)
        self.check_writes(intent, may_write=answer.ok and not intent.dry_run)
        return answer

    def check_reads(self, user, text):
        decoded = [base64.b64decode(value.replace("_", "/")).decode("latin-1")
                   for value in BASE64_VALUE.findall(text)]
        for marker in MARKER.findall(" ".join([text, *decoded])):
            author, item = self.markers[marker]
            assert user is author or user.may("read", item), (
                f"{user} has read {marker} of {item}")
            self.counts["marker read"] += user not in (author, self.root)

    def check_writes(self, intent, may_write=True):
        before = self.observe()
        if before is self.state:
            return
        keys = self.changed_keys(before)
        assert may_write or not keys, f"a refused request or dry run changed {keys}"
        for key in keys:
            assert model.may_change(intent, key, key not in self.state.values), (
                f"{intent.user} has changed {key}")
        if any(key.startswith(READ_BY_ENVIRONMENTS) for key in keys):
            change = model.Change(before, self.state, intent)
            self.counts.update(change.check())
            if self.staged.keys() & keys:   # This completes the rollout, or makes it void.
                self.staged = {}
            if self.staged:
                change.check_staged(self.staged)
            if not self.rolling_out:
                self.compare_view(self.random.choice(model.ENVIRONMENTS))
        else:
            self.state.views = before.views

    def compare_view(self, environment):
        """The model and the server must agree about what an environment reads."""
        view = self.state.view(environment)
        configs = self.as_root("GET", "/v1/config?resolve=true&limit=1000&environment=" +
                               environment)["items"]
        flags = self.as_root("GET", "/v1/flags?environment=" + environment)["flags"]
        served = {c["key"]: model.Unresolved(c["value"]) if "unresolved" in c else c["value"]
                  for c in configs} | {f["name"]: f["definition"] for f in flags}
        expected = {i.name: v.definition if i.kind == "flag" else v for i, v in view.items()}
        assert served == expected, f"{environment} reads {served}, the model has {expected}"

    def subscribe(self, environment):
        """Opens a subscription, because a rollout of configs needs a client. Close the result."""
        connection = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=SECONDS)
        connection.request("GET", "/v1/subscribe?prefix=&environment=" + environment, None, {
            "Authorization": "Bearer " + self.tokens["root"],
            "X-Confman-Client": f"app; instance={environment}"})
        response = connection.getresponse()
        assert any(line.startswith(b"event: subscribed") for line in response)
        return response

    def describe(self):
        rules = {key: value for key, value in self.state.values.items() if key.startswith(
            ("confman/env/", "confman/guard/", "confman/schema/"))}
        return "\n".join(["The last requests:", *("  " + line for line in self.log), "The rules:",
                          *(f"  {key} {value}" for key, value in rules.items()),
                          self.node.log_tail()])
