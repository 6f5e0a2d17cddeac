"""Every API that reads shared keys obeys session tokens and consistency levels or refuses them,
also at a member whose region table is outdated."""
import base64
import contextlib
import http.client
import json
import os
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from lib import grpc_client
from lib.etcd_api import load, pb
from lib.events import Events
from lib.libconfman import Driver
from lib.mesh_kit import CLUSTERS, Stream
from lib.node import ROOT, confman_bin
from lib.regions import PATIENCE, SESSION, Federation, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]

flagd = load(os.path.join(ROOT, "proto", "flagd.proto"))
FLAG = dict(variants=dict(on=True, off=False), defaultVariant="on")
WEBSOCKET = {"connection": "upgrade", "upgrade": "websocket", "sec-websocket-version": "13",
             "sec-websocket-key": "MDEyMzQ1Njc4OWFiY2RlZg=="}
REFUSED = "FAILED_PRECONDITION"


# Every API that reads shared keys either obeys a session token and a consistency level, or refuses
# the request.


def outcome(call):
    try:
        call()
    except grpc.RpcError as e:
        return e.code().name
    return "OK"


def watch(key, range_end=b""):
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, range_end=range_end))


class Reader:
    """Reads at one member with the same token, or other metadata, in every API."""

    def __init__(self, test, member, token=None, **headers):
        self.member = member
        self.headers = {SESSION: token} if token else headers
        self.options = dict(metadata=list(self.headers.items()), timeout=PATIENCE)
        self.api = test.enterContext(contextlib.closing(member.api()))

    def rest(self, path, **more):
        with contextlib.closing(Events(self.member.port, path, {**self.headers, **more})) as e:
            return e.answer.status

    def grpc(self, path, message, stream=False):
        channel = self.api.channel
        call = (channel.unary_stream if stream else channel.unary_unary)(path)

        def run():
            answer = call(message.SerializeToString(), **self.options)
            return next(answer) if stream else answer
        return outcome(run)

    def range(self, key, range_end):
        return self.grpc("/etcdserverpb.KV/Range", pb.RangeRequest(key=key, range_end=range_end))

    def watch(self, key, range_end=b""):
        return outcome(lambda: next(self.api.Watch(iter([watch(key, range_end)]), **self.options)))

    def resolve(self):
        return self.grpc("/flagd.evaluation.v1.Service/ResolveBoolean",
                         flagd.ResolveBooleanRequest(flag_key="f"))

    def everything(self):
        """The distinct outcomes, each with the reads that had it."""
        reads = {path: lambda path=path: self.rest(path) for path in (
            "/v1/subscribe?prefix=", "/v1/subscribe?flags=", "/v1/watch?prefix=", "/v1/timeline",
            "/ofrep/v1/events", "/v1/changes", "/v1/me", "/v1/config/k", "/v1/search?q=k")}
        reads.update({
            "websocket": lambda: self.rest("/v1/subscribe", **WEBSOCKET),
            "etcd range": lambda: self.range(b"\0", b"\0"),
            "etcd watch": lambda: self.watch(b"r/", b"r0"),
            "flagd": self.resolve,
            "flagd events": lambda: self.grpc("/flagd.evaluation.v1.Service/EventStream",
                                              flagd.EventStreamRequest(), stream=True),
            "flagd sync": lambda: self.grpc("/flagd.sync.v1.FlagSyncService/SyncFlags",
                                            flagd.SyncFlagsRequest(), stream=True),
            "native watch": lambda: self.grpc("/confman.v1.Configs/Watch",
                                              grpc_client.pb.WatchConfigsRequest(key="k"), True)})
        found = {}
        with ThreadPoolExecutor(len(reads)) as pool:
            for name, result in zip(reads, pool.map(lambda read: read(), reads.values())):
                found.setdefault(result, []).append(name)
        return found


class Sessions(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.all = cls.enterClassContext(Federation(eu=1, us=2, ap=1))
        cls.eu, cls.us, cls.ap = cls.all.join()
        cls.eu.cli("region", "share", "r/", "replicated")
        cls.eu.cli("region", "share", "h/", "home")
        cls.eu.cli("region", "share", "p/", "replicated", "eu", "us")
        cls.eu.do("PUT", "flags/f", FLAG)
        cls.eu.do("PUT", "secrets/db", dict(data=dict(a="b")))
        cls.write("old")
        cls.all.settle()

    @classmethod
    def write(cls, value):
        return cls.eu.do("PUT", "config/k", dict(value=value)).headers[SESSION]

    def assert_outcomes(self, reader, *expected):
        found = reader.everything()
        self.assertEqual(set(found), set(expected), found)

    def vault(self, token):
        return request(self.ap.vault, "GET", "/v1/secret/data/db", None, {SESSION: token}).status

    def discovery(self, token):
        """The outcomes of reads with Consul's and Eureka's APIs, and with xDS."""
        reads = ((self.ap.consul, "/v1/catalog/services?dc=eu"),
                 (self.ap.door.port, "/eureka/apps"))
        with grpc.insecure_channel(self.ap.door.endpoint) as channel, \
                contextlib.closing(Stream(channel, metadata=[(SESSION, token)])) as stream:
            return [*(request(port, "GET", path, None, {SESSION: token}).status
                      for port, path in reads), outcome(lambda: stream.fetch(CLUSTERS))]

    def run_program(self, token):
        path = os.path.join(self.all.folder, "session")
        with open(path, "w") as f:
            f.write(token)
        return subprocess.run([confman_bin(), "run", "--endpoint", self.ap.door.endpoint,
                               "--session", path, "--timeout", "3", "--prefix=", "--",
                               "printenv", "K"],
                              capture_output=True, text=True, timeout=PATIENCE).stdout

    def post_subscription(self, token):
        """The status of the request, and the stream's next event."""
        with contextlib.closing(Events(self.ap.door.port, "/v1/subscribe?client=c&instance=i",
                                       {SESSION: token})) as stream:
            welcome = eventually(lambda: stream.next().get("data"))
            answer = self.ap.ask("POST", "subscribe/" + json.loads(welcome)["stream"],
                                 dict(type="subscribe", id=1, prefix=""), x_confman_session=token,
                                 content_type="application/json")
            return answer.status, stream.next()["event"]

    def test_mesh_explain_obeys_a_session_token(self):
        path = "/v1/mesh/explain?from=a&service=b"
        with self.all.without(self.ap):
            token = self.eu.do("PUT", "config/other", dict(value=1)).headers[SESSION]
            reader = Reader(self, self.ap.door, token)
            self.assertEqual(reader.rest(path), 412)
        self.assertEqual(reader.rest(path), 200)

    def test_a_region_that_is_behind_refuses(self):
        with self.all.without(self.ap), ThreadPoolExecutor() as pool:
            token = self.write("new")
            others = [pool.submit(f, token)
                      for f in (self.vault, self.run_program, self.post_subscription,
                                self.discovery)]
            reader = Reader(self, self.ap.door, token)
            self.assertEqual(reader.watch(b"local"), "OK")
            self.assertEqual(reader.rest("/v1/subscribe?topic=services"), 200)
            self.assert_outcomes(reader, 412, REFUSED)
            self.assertEqual([f.result() for f in others],
                             [412, "", (412, "compacted"), [412, 412, REFUSED]])
        self.assert_outcomes(reader, 200, 101, "OK")
        self.assertEqual(self.vault(token), 200)
        self.assertEqual(self.discovery(token), [200, 200, "OK"])
        self.assertEqual(request(self.ap.consul, "GET", "/v1/kv/none?dc=eu", None,
                                 {SESSION: token}).status, 404)
        self.assertEqual(self.post_subscription(token), (204, "subscribed"))
        eventually(lambda: self.run_program(token) == "new\n")

    def test_a_waiting_watch_stream_keeps_the_order_of_its_requests(self):
        def responses():
            self.all.proxy.tell("delay", self.eu.door.number, self.ap.door.number, 300)
            reader = Reader(self, self.ap.door, self.write("slow"))
            cancel = pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=0))
            answers = reader.api.Watch(iter([watch(b"r/k"), watch(b"local"), cancel]),
                                       **reader.options)
            with contextlib.suppress(grpc.RpcError):  # refused if the wait was too long
                return [(a.watch_id, a.canceled) for a in (next(answers) for _ in range(3))]
        self.addCleanup(self.all.proxy.tell, "heal")
        self.assertEqual(eventually(responses), [(0, False), (1, False), (0, True)])

    def test_a_live_copy_does_not_go_back(self):
        driver = self.enterContext(contextlib.closing(Driver(self.eu.door.endpoint)))
        driver.ask("copy", "default", "-", 0)
        eventually(lambda: "CONFMAN_OK" in driver.ask("cget", "k"))
        with self.all.without(self.ap):
            self.write("pushed")
            eventually(lambda: "pushed" in driver.ask("cget", "k"))
            token = driver.ask("session")
            self.assertEqual(self.ap.ask("GET", "config/k", x_confman_session=token).status, 412)
        self.assertEqual(self.ap.get("config/k", x_confman_session=token)["value"], "pushed")

    def test_a_range_over_a_prefix_that_the_region_lacks(self):
        token = self.eu.do("PUT", "keys/p/k", "v").headers[SESSION]
        self.assertEqual(self.ap.ask("GET", "keys?prefix=p").status, 200)
        self.assertEqual(self.ap.ask("GET", "keys?prefix=p", x_confman_session=token).status, 421)
        reader = Reader(self, self.ap.door, token)
        self.assertEqual([reader.range(b"p", b"q"), reader.watch(b"p", b"q")], [REFUSED] * 2)

    def test_levels_that_cannot_be_met_are_refused(self):
        for level, at_home in ("home", "OK"), ("GLOBAL_QUORUM", "INVALID_ARGUMENT"):
            for region, expected in (self.eu, at_home), (self.ap, "INVALID_ARGUMENT"):
                reader = Reader(self, region.door, consistency=level)
                self.assertEqual([reader.watch(b"h/k"), reader.resolve()], [expected] * 2)
                self.assertEqual(reader.watch(b"local"), "OK")
        reader = Reader(self, self.ap.door, consistency="home")
        self.assertEqual([reader.range(b"h", b"i"), reader.range(b"h/", b"h0")],
                         ["INVALID_ARGUMENT", "OK"])

    def test_flagd_reads_linearizably_at_a_follower(self):
        for member in self.us.members:
            self.assertEqual(Reader(self, member, consistency="session").resolve(), "OK")

    def test_a_staleness_limit_in_metadata(self):
        reader = Reader(self, self.ap.door, max_staleness_ms="1000")
        with self.all.without(self.ap):
            eventually(lambda: reader.resolve() == "UNAVAILABLE")
            self.assertEqual(reader.watch(b"r/k"), "UNAVAILABLE")
            self.assertEqual(reader.grpc("/confman.v1.Configs/Get",
                                         grpc_client.pb.GetConfigRequest(key="k")), "UNAVAILABLE")


class Outsiders(unittest.TestCase):
    def test_an_empty_cluster_and_a_removed_region_refuse(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, us = both.ready()
        eu.cli("region", "add", "eu")
        eu.cli("region", "share", "r/", "replicated")
        token = eu.do("PUT", "config/k", dict(value=1)).headers[SESSION]
        reader = Reader(self, us.door, token)
        found = reader.everything()
        self.assertEqual(set(found), {412, REFUSED}, found)
        both.join()
        eu.cli("region", "remove", "us", "--force")
        eventually(lambda: us.ask("GET", "config/k").status == 421)
        found = reader.everything()
        self.assertEqual(set(found), {421, REFUSED}, found)
        self.assertEqual(Reader(self, us.door, max_staleness_ms="60000").range(b"\0", b"\0"),
                         REFUSED)


# A member whose region table is missing or outdated keeps the consistency levels.


def etcd_body(key):
    return json.dumps({"key": base64.b64encode(key.encode()).decode()})


def strict_requests(token):
    """None of these can be answered in a region that is cut off and lacks the newest r/k, h/k."""
    level = "Grpc-Metadata-Consistency"
    return {
        "quorum write": ("PUT", "/v1/keys/r/w?consistency=GLOBAL_QUORUM", "1", {}),
        "quorum read": ("GET", "/v1/keys/r/k?consistency=GLOBAL_QUORUM", None, {}),
        "home read": ("GET", "/v1/keys/h/k?consistency=home", None, {}),
        "bounded read": ("GET", "/v1/keys/r/k?consistency=bounded&max_staleness_ms=0", None, {}),
        "token read": ("GET", "/v1/keys/r/k", None, {SESSION: token}),
        "etcd quorum write": ("POST", "/v3/kv/put", etcd_body("r/w"), {level: "GLOBAL_QUORUM"}),
        "etcd home read": ("POST", "/v3/kv/range", etcd_body("h/k"), {level: "home"}),
        "etcd token read": ("POST", "/v3/kv/range", etcd_body("r/k"),
                            {"Grpc-Metadata-" + SESSION: token}),
    }


class LaggingMemberTest(unittest.TestCase):
    def setUp(self):
        self.federation = self.enterContext(Federation(eu=1, us=3))
        self.eu, self.us = self.federation.ready()
        self.late, self.us.door = self.us.members[:2]

    def links(self, action, these, those):
        for a in these:
            for b in set(those) - {a}:
                self.federation.proxy.tell(action, a.number, b.number)
                self.federation.proxy.tell(action, b.number, a.number)

    def isolate_late_member(self):
        self.links("cut", [self.late], self.federation.members)
        eventually(lambda: self.us.ask("PUT", "keys/local", "1").status < 300, "us has a leader")

    def reconnect_late_member(self):
        self.links("mend", [self.late], self.us.members)

    def share(self):
        for prefix, policy in (("r/", "replicated"), ("h/", "home")):
            self.eu.cli("region", "share", prefix, policy)
            self.eu.do("PUT", "keys/%sk" % prefix, "old")
            self.us.sees(prefix + "k", "old")

    def write_unseen(self):
        """Cuts us off and writes in eu. Returns a session token that us cannot cover."""
        self.links("cut", self.eu.members, self.us.members)
        self.eu.do("PUT", "keys/h/k", "new")
        return self.eu.do("PUT", "keys/r/k", "new").headers[SESSION]

    def statuses(self, requests, then):
        """Sends the requests to the late member, and calls `then` while they wait there."""
        connections = {}
        for name, arguments in requests.items():
            connection = http.client.HTTPConnection("127.0.0.1", self.late.port, timeout=PATIENCE)
            connections[name] = self.enterContext(contextlib.closing(connection))
            connection.request(*arguments)
        request(self.late.port, "GET", "/health/live")
        then()
        return {name: c.getresponse().status for name, c in connections.items()}

    def assert_all_refused(self, token, then):
        statuses = self.statuses(strict_requests(token), then)
        behind = {"token read": 412, "etcd token read": 400}    # session_not_ready
        served = {name: s for name, s in statuses.items() if s < 500 and s != behind.get(name)}
        self.assertEqual(served, {})

    def test_what_if_lost_is_complete_only_with_a_quorum(self):
        def report(member):
            return request(member.port, "GET", "/v1/regions/us:what-if-lost").json

        self.federation.join()
        self.share()
        eventually(lambda: all(report(m).get("complete") for m in self.federation.members))
        self.isolate_late_member()
        self.links("cut", self.eu.members, self.us.members)
        self.us.do("PUT", "keys/r/only", "1")
        eventually(lambda: report(self.us.door)["complete"])
        self.assertIn("r/only", self.us.cli("region", "what-if-lost", "us"))
        for answer in report(self.late), report(self.eu.door):
            self.assertEqual((answer["complete"], answer.get("stale")), (False, True))
        self.us.door = self.late
        self.assertIn("more may be lost", self.us.cli("region", "what-if-lost", "us"))

    def test_what_if_lost_mentions_its_limit_without_a_quorum(self):
        self.federation.join()
        self.share()
        self.links("cut", self.eu.members, self.us.members)
        for key in "ab":
            self.us.do("PUT", "keys/r/" + key, "1")
        eventually(lambda: all(request(m.port, "GET", "/v1/keys/r/b").status == 200
                               for m in self.us.members))
        self.isolate_late_member()
        self.us.door = self.late
        report = self.us.cli("region", "what-if-lost", "us", "--limit", "1")
        self.assertIn("more may be lost", report)
        self.assertIn("cut at --limit", report)

    def test_member_that_missed_the_join(self):
        self.isolate_late_member()
        self.eu.cli("region", "add", "eu", "--peer", self.eu.peers[0])
        self.eu.cli("region", "add", "us", "--peer", ",".join(self.us.peers[1:]))
        self.share()
        self.assert_all_refused(self.write_unseen(), self.reconnect_late_member)

    def test_member_that_missed_a_prefix(self):
        self.federation.join()
        self.isolate_late_member()
        self.share()
        self.assert_all_refused(self.write_unseen(), self.reconnect_late_member)

    def test_member_that_restarts(self):
        self.federation.join()
        self.share()
        for member in self.us.members:
            member.kill()
        token = self.write_unseen()
        self.late.start()
        eventually(self.late.status, "the member listens")
        self.assert_all_refused(token, lambda: [m.start() for m in self.us.members[1:]])

    def test_version_of_a_replicated_key_that_the_member_had_not_seen(self):
        self.federation.join()
        self.share()
        eventually(lambda: request(self.late.port, "GET", "/v1/keys/r/k").body == b"old")
        self.isolate_late_member()
        headers = {"if-match": self.us.do("PUT", "keys/r/k", "new").headers["etag"]}
        status = self.statuses({"write": ("PUT", "/v1/keys/r/k", "newer", headers)},
                               self.reconnect_late_member)["write"]
        # On a slow machine the write may time out, but its condition must not fail.
        self.assertIn(status, (200, 503, 504))

    def test_write_is_forwarded_to_a_home_that_the_member_had_not_heard_of(self):
        self.federation.join()
        self.isolate_late_member()
        self.share()
        status = self.statuses({"write": ("PUT", "/v1/keys/h/w", "1", {})},
                               lambda: self.federation.proxy.tell("heal"))["write"]
        # On a slow machine the write may time out, but it must not be refused as misdirected.
        self.assertIn(status, (200, 201, 503, 504))
        if status < 300:
            self.assertEqual(self.eu.do("GET", "keys/h/w").body, b"1")


class RemovedRegionTest(unittest.TestCase):
    def test_session_read_that_waits_while_its_region_is_removed(self):
        federation = self.enterContext(Federation(eu=1, us=1))
        eu, us = federation.join()
        eu.cli("region", "share", "r/", "replicated")
        eu.do("PUT", "keys/r/k", "old")
        us.sees("r/k", "old")
        for a, b in ((eu, us), (us, eu)):
            federation.proxy.tell("cut", a.door.number, b.door.number)
        eu.cli("region", "remove", "us", "--force")
        token = eu.do("PUT", "keys/r/k", "new").headers[SESSION]

        def read():
            return {us.ask("GET", "keys/r/k", **{SESSION: token}).status} - {412}
        self.assertEqual(read(), set())
        # A read is always waiting, until us has heard of its removal.
        with ThreadPoolExecutor() as pool:
            status = pool.submit(eventually, read)
            request(us.door.port, "GET", "/health/live")
            federation.proxy.tell("heal")
            self.assertIn(status.result().pop(), (421, 503))
