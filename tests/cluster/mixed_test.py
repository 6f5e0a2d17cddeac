"""Many features in use at once on three members with authentication, while members fail.

Each fault lasts until every client has made progress, so the test takes longer on a loaded machine
but checks the same. MIXED_ROUNDS=N repeats the faults N times.
"""
import collections
import functools
import http.client
import itertools
import os
import random
import tempfile
import threading
import traceback
import types
import unittest

import grpc
import pytest

from lib import clients, history
from lib.cluster import EAGER, Cluster
from lib.etcd_api import Api, pb
from lib.http_client import Http, b64
from lib.mesh_kit import seal_options
from lib.node import confman_only, wait_until
from lib.protocols import add_listeners, resolve

pytestmark = [pytest.mark.cluster, pytest.mark.soak, pytest.mark.races]

ROUNDS = int(os.environ.get("MIXED_ROUNDS", "1"))
PATIENCE_S = 240
CALL_S = 3
SLOW_CALL_S = 60
PACE_S = 0.05
PROGRESS = 2            # successes of each client between two steps of the test
KEEP_BYTES = 1 << 20
ARGS = ("--raft-keep-bytes", str(KEEP_BYTES), "--checkpoint-log-bytes", str(4 * KEEP_BYTES),
        "--dns-user", "root", "--drafts-keep", "20")
CONTEXT = {"context": {"targetingKey": "ann"}}


class Unavailable(Exception):
    """The request got no definite answer. If it was a write, it may still take effect."""


class Session:
    """Sends requests to one member as root."""
    tokens: dict = {}

    def __init__(self, member, seconds=CALL_S, uncertain=(409,)):
        """409 is the answer to a write that the member has planned on an outdated state."""
        self.member, self.seconds, self.uncertain = member, seconds, uncertain

    def call(self, api, method, path, body=None):
        token = self.tokens.get(api)
        try:
            answer = Http(self.member.ports[api]).ask(
                method, path, body, headers={"Authorization": "Bearer " + token} if token else {})
        except (OSError, http.client.HTTPException) as error:
            raise Unavailable from error
        if answer.status in self.uncertain or answer.status >= 500 or \
                answer.headers.get("X-Confman-Provisional"):
            raise Unavailable(answer.status, answer.body)
        assert answer.status < 300, \
            f"{self.member.name}: {method} {path}: {answer.status} {answer.body[:300]}"
        return answer.json if answer.body else None

    def rest(self, method, path, body=None):
        return self.call("rest", method, path, body)

    def catch_up(self):
        """After a linearizable read the member has every write acknowledged before it."""
        return int(self.rest("POST", "/v3/kv/range", {"key": b64("x")})["header"]["revision"])

    def srv_ports(self, service):
        answer = resolve(self.member.ports["dns"], service + ".svc", "SRV", lambda: False)
        if answer is None or answer.rcode().name == "SERVFAIL":
            raise Unavailable
        return [record[0].port for record in answer.answer]


def flag(n):
    return dict(state="ENABLED", variants={"a": n}, defaultVariant="a")


def instance(service, port):
    return dict(service=service, id=service, host="127.0.0.1", port=port, ttl_s=0)


def publish_draft(s, n):
    draft = s.rest("POST", "/v1/drafts", dict(title="t", changes=[dict(key="app/draft", value=n)]))
    s.rest("POST", f"/v1/drafts/{draft['id']}:publish", {})


def only(items):
    return items[0] if len(items) == 1 else items


def read_secret(s, name):
    return s.call("vault", "GET", "/v1/secret/data/" + name)["data"]["data"]["n"]


def read_flag(s, name):
    return s.rest("POST", "/ofrep/v1/evaluate/flags/" + name, CONTEXT)["value"]


def consul_port(s, service):
    found = s.call("consul", "GET", f"/v1/health/service/{service}?passing")
    return only([entry["Service"]["Port"] for entry in found])


# Numbers that each have one writer: (write, read).
REGISTERS = {
    "config": (lambda s, n: s.rest("PUT", "/v1/config/app/n", {"value": n}),
               lambda s: s.rest("GET", "/v1/config/app/n?environment=prod")["value"]),
    "draft": (publish_draft, lambda s: s.rest("GET", "/spring/app/default")
              ["propertySources"][0]["source"]["draft"]),
    "flag": (lambda s, n: s.rest("POST", "/v1/txn", {"changes": [
        dict(kind="flag", key="n", value=flag(n)), dict(key="app/flag", value=n)]}),
        lambda s: read_flag(s, "n")),
    "secret": (lambda s, n: s.rest("PUT", "/v1/secrets/n", {"data": {"n": n}}),
               lambda s: read_secret(s, "n")),
    "consul key": (lambda s, n: s.call("consul", "PUT", "/v1/kv/n", n),
                   lambda s: s.call("consul", "GET", "/v1/kv/n?raw")),
    "service": (lambda s, n: s.rest("POST", "/v1/register", instance("moving", n)),
                lambda s: consul_port(s, "moving")),
}

# Reads of data that never changes. However far behind a member is, each returns 7 or no answer.
CONSTANTS = {
    "config": lambda s: s.rest("GET", "/v1/config/fixed/link?resolve=true")["value"]["n"],
    "config list": lambda s: only([i["value"] for i in
                                   s.rest("GET", "/v1/config?prefix=fixed/n")["items"]]),
    "flag": lambda s: read_flag(s, "fixed"),
    "secret": lambda s: read_secret(s, "fixed"),
    "rest": lambda s: only([i["port"] for i in s.rest("GET", "/v1/services/web")]),
    "consul": lambda s: consul_port(s, "web"),
    "eureka": lambda s: only([i["port"]["$"] for i in
                              s.rest("GET", "/eureka/apps/WEB")["application"]["instance"]]),
    # Until a new member has its first state, it answers DNS with NXDOMAIN.
    "dns": lambda s: only(s.srv_ports("web")) if s.member.has_state else 7,
}
SETUP = (
    ("PUT", "/v1/environments/prod", {"parent": "default"}),
    ("PUT", "/v1/schemas/app/", {"type": "integer"}),
    ("PUT", "/v1/config/fixed/n", {"value": 7}),
    ("PUT", "/v1/config/fixed/link", {"value": {"n": "${fixed/n}"}}),
    ("PUT", "/v1/flags/fixed", flag(7)),
    ("PUT", "/v1/secrets/fixed", {"data": {"n": 7}}),
    ("POST", "/v1/register", instance("web", 7)),
    ("PUT", "/v1/users/root", {"roles": ["root"]}),
    ("POST", "/v1/users/root?action=password", {"password": "mixed"}),
    ("PUT", "/v1/service-accounts/test", {"roles": ["root"]}),
)


class EtcdClient(clients.Client):
    """The client of the linearizability check, with a token."""

    def api(self):
        api, login = super().api(), [("token", Session.tokens["rest"])]
        return types.SimpleNamespace(**{name: functools.partial(getattr(api, name), metadata=login)
                                        for name in ("Put", "Range", "DeleteRange", "Txn")})


class Members(Cluster):
    def add(self, number, replacing=None):
        """A replacement takes over the client ports of the old member."""
        member = super().add(number)
        member.port = replacing.port if replacing else member.port
        add_listeners(member, replacing and replacing.ports)
        member.args += ["--network-threads", str(number % 3)]
        member.has_state = not replacing
        return member


@confman_only
class MixedTest(unittest.TestCase):
    def setUp(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        self.cluster = self.enterContext(Members(3, args=[*ARGS, *seal_options(folder)]))
        self.members = list(self.cluster.members.values())
        self.stopping, self.threads, self.faults = threading.Event(), [], []
        self.successes = collections.Counter()
        self.starts = 0
        self.acknowledged, self.uncertain = {}, collections.defaultdict(set)
        self.numbers = {name: itertools.count(1) for name in REGISTERS}
        self.watched = clients.Heard()
        self.addCleanup(self.stop_clients)

        Session.tokens = {}
        for request in SETUP:
            self.must(*request)
        key = self.must("POST", "/v1/service-accounts/test?action=key", {})["key"]
        Session.tokens.update(rest=key, consul=key)
        self.must("POST", "/v3/auth/enable", {})
        Session.tokens["vault"] = self.must("POST", "/v1/auth/userpass/login/root",
                                            {"password": "mixed"}, "vault")["auth"]["client_token"]
        for member in self.members:
            self.catch_up(member)

    # ---- waiting ----

    def wait(self, condition, what):
        """Returns the first true result. Fails as soon as a client has or a member has died."""
        def attempt():
            for m in self.members:
                assert m.process is None or m.alive(), f"{m.name} has died\n{m.log()[-6000:]}"
            assert not self.faults, self.faults[0]
            try:
                return condition()
            except Unavailable:
                return None
        return wait_until(attempt, PATIENCE_S, what)

    def running(self):
        return [m for m in self.members if m.process and not m.paused]

    def leader(self):
        def leads(member):
            try:
                return member.rest.ask("GET", "/health/leader").status == 200
            except OSError:
                return False
        return self.wait(lambda: next(filter(leads, self.running()), None), "there is a leader")

    def must(self, method, path, body=None, api="rest"):
        """Repeats a request at the leader until it is acknowledged."""
        def attempt():
            return [Session(self.leader(), SLOW_CALL_S).call(api, method, path, body)]
        return self.wait(attempt, path)[0]

    def catch_up(self, member):
        return self.wait(Session(member).catch_up, f"{member.name} catches up")

    def progress(self):
        goal = {name: count + PROGRESS for name, count in self.successes.items()}
        for name, count in goal.items():
            self.wait(lambda: self.successes[name] >= count, f"the client {name} makes progress")

    # ---- clients ----

    def spawn(self, name, work):
        def loop():
            while not self.stopping.wait(PACE_S):
                try:
                    work()
                    self.successes[name] += 1
                except Unavailable:
                    pass
                except Exception:
                    self.faults.append(f"{name}: {traceback.format_exc()}")
                    return
        self.successes[name] = 0
        self.threads.append(threading.Thread(target=loop, daemon=True))
        self.threads[-1].start()

    def stop_clients(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def session(self):
        return Session(random.choice(self.running()))

    def write_and_read(self, name):
        n = next(self.numbers[name]) % 60000 + 1
        self.uncertain[name].add(n)
        REGISTERS[name][0](self.session(), n)
        self.uncertain[name].remove(n)
        self.acknowledged[name] = n
        self.read_register(name, self.session())

    def read_register(self, name, session):
        starts = self.starts
        session.catch_up()
        n = REGISTERS[name][1](session)
        if self.starts != starts:
            raise Unavailable   # the member may have restarted between the two requests
        assert n in (self.acknowledged[name], *self.uncertain[name]), \
            f"{session.member.name} has {n}, but {self.acknowledged[name]} was acknowledged"
        return True

    def read_constant(self, name):
        session = self.session()
        found = CONSTANTS[name](session)
        assert found == 7, f"{session.member.name} answers {found}"

    def etcd_operation(self, client):
        if not client.play(client.make(len(client.ops))):
            client.node = random.choice(list(client.endpoints))
            raise Unavailable

    def watch(self, until=None):
        """Continues one watch of all keys at some member, for a number of responses."""
        api = Api(random.choice(self.running()).endpoint, EAGER)
        request = pb.WatchRequest(create_request=pb.WatchCreateRequest(
            key=b"\0", range_end=b"\0", start_revision=self.watched.last + 1))
        try:
            stream = api.Watch(iter([request]), timeout=CALL_S,
                               metadata=[("token", Session.tokens["rest"])])
            for response in itertools.islice(stream, 10):
                assert not response.canceled, response
                self.watched.take(response)
                if until and self.watched.last >= until:
                    break
        except grpc.RpcError as error:
            assert error.code().name in clients.EXPECTED, error
        finally:
            api.close()
        assert not self.watched.faults, self.watched.faults

    def compact(self):
        """Compacts what the watch has received, so that it can always resume."""
        revision, compacted = self.watched.last, self.acknowledged.get("compaction", 1)
        if revision == compacted:
            raise Unavailable
        self.acknowledged["compaction"] = revision
        self.session().rest("POST", "/v3/kv/compaction", {"revision": revision})

    # ---- faults ----

    def restart(self, member):
        self.starts += 1
        member.start()
        self.catch_up(member)
        member.has_state = True

    def kill(self, member):
        self.wait(lambda: True, "no member has died")
        member.kill()

    def follower(self):
        leader = self.leader()
        return random.choice([m for m in self.members if m is not leader])

    def assert_checkpoint_received(self, member):
        metrics = member.rest.ask("GET", "/metrics").body
        self.assertRegex(metrics, rb"\nconfman_snapshots_received_total [1-9]")

    def kill_leader(self):
        member = self.leader()
        self.kill(member)
        self.progress()
        self.restart(member)

    def pause_leader(self):
        member = self.leader()
        member.pause()
        self.progress()
        member.resume()
        self.catch_up(member)

    def fall_behind(self):
        member = self.follower()
        self.kill(member)
        for _ in range(9):      # the leader keeps up to four times KEEP_BYTES for a follower
            self.must("POST", "/v3/kv/put", dict(key=b64(history.PROBE),
                                                 value=b64(bytes(KEEP_BYTES // 2))))
        self.restart(member)
        self.assert_checkpoint_received(member)

    def change_members(self, verb, body, peer, listed):
        """A change that timed out may happen and fail its repetition, so the list decides."""
        def done():
            session = Session(self.leader(), SLOW_CALL_S, uncertain=(400, 404))
            session.catch_up()
            if any(m["peer"].endswith(peer)
                   for m in session.rest("GET", "/v1/cluster")["members"]) == listed:
                return True
            session.rest("POST", "/v3/cluster/member/" + verb, body)
        self.wait(done, "member " + verb)

    def replace(self):
        old = self.follower()
        self.kill(old)
        self.change_members("remove", {"ID": old.id}, old.peer, listed=False)
        new = self.cluster.add(max(self.cluster.members) + 1, replacing=old)
        self.cluster.members.pop(old.number).remove_folder()
        new.joins = ",".join(m.peer for m in self.running())
        self.change_members("add", {"peerURLs": ["http://" + new.peer]}, new.peer, listed=True)
        self.members[self.members.index(old)] = new
        self.restart(new)
        new.id = self.wait(lambda: Session(new).rest("POST", "/v3/maintenance/status", {}),
                           "the new member's ID")["header"]["member_id"]
        self.assert_checkpoint_received(new)

    # ---- the test ----

    def hashes(self, revision):
        """Returns the hashes of all members, once they have applied the same compaction."""
        found = [Session(m, SLOW_CALL_S).rest("POST", "/v3/maintenance/hashkv",
                                              {"revision": revision}) for m in self.members]
        return len({h["compact_revision"] for h in found}) == 1 and [h["hash"] for h in found]

    def test_all_features_under_faults(self):
        endpoints = {m.number: m.endpoint for m in self.members}
        etcd_clients = [EtcdClient(i, 1, endpoints, self.stopping) for i in range(3)]
        for client in etcd_clients:
            self.addCleanup(client.close)
            self.spawn(f"etcd {client.number}", functools.partial(self.etcd_operation, client))
        for name in REGISTERS:
            self.spawn("writer of " + name, functools.partial(self.write_and_read, name))
        for name in CONSTANTS:
            self.spawn("reader of " + name, functools.partial(self.read_constant, name))
        self.spawn("watch", self.watch)
        self.spawn("compaction", self.compact)

        self.progress()
        for fault in (self.kill_leader, self.fall_behind, self.pause_leader, self.replace) * ROUNDS:
            fault()
            self.progress()
        self.stop_clients()

        last = self.must("POST", "/v3/kv/put", {"key": b64(history.PROBE)})
        revision = int(last["header"]["revision"])
        for member, name in itertools.product(self.members, REGISTERS):
            self.wait(lambda: self.read_register(name, Session(member)), "the last read of " + name)
        hashes = self.wait(lambda: self.hashes(revision), "all members have compacted")
        self.assertEqual(len(set(hashes)), 1, hashes)
        self.wait(lambda: self.watch(revision) or self.watched.last >= revision,
                  "the watch reaches the last write")
        events = {at: [(kind, kv) for kind, kv in changes if not kv.key.startswith(b"confman/")]
                  for at, changes in self.watched.events.items()}
        self.assertEqual(history.check([op for c in etcd_clients for op in c.ops], events), [])
        self.assertEqual([history.describe(op) for c in etcd_clients for op in c.strange], [])
