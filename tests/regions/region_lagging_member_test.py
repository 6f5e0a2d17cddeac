"""A member whose region table is missing or outdated keeps the consistency levels."""
import base64
import contextlib
import http.client
import json
import unittest
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.regions import PATIENCE, SESSION, Federation, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]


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
