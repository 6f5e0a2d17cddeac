"""What is recorded of a request: its ID, the log of slow requests, and the audit record of a write
whose outcome is unknown."""
import base64
import contextlib
import json
import os
import socket
import struct
import subprocess
import unittest
from collections.abc import Iterator

import pytest

from lib.cluster import Cluster, Member
from lib.command import run
from lib.etcd_api import Api, pb
from lib.events import read_until
from lib.http_client import Pending, b64
from lib.node import Node, confman_only, free_port, wait_until
from lib.web import curl

GENERATED = r"^[0-9a-f]{32}$"
TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
PARENT = "00-%s-00f067aa0ba902b7-01" % TRACE


@confman_only
class RequestIdTest(unittest.TestCase):
    """Request IDs in responses, the log, the audit log and the command line."""

    @classmethod
    def setUpClass(cls):
        cls.node = Node()
        cls.node.args = ["--audit-log", cls.node.folder + "/audit.log", "--slow-request-us", "1"]
        cls.enterClassContext(cls.node)

    def id_of(self, path, *headers, args=(), body=None):
        args = [*args, *(word for header in headers for word in ("-H", header))]
        return curl(self.node.url + path, *args, body=body).headers["x-request-id"]

    def head_of(self, request):
        with socket.create_connection(("127.0.0.1", self.node.port), 30) as s:
            s.sendall(request)
            with s.makefile("rb") as f:
                return b"".join(iter(lambda: f.readline().strip(b"\r\n"), b"")).decode()

    def test_every_response_has_a_new_id(self):
        paths = "/v1/status /v1/config/none /v1/none /health /ui/ /v1/sys/health /v3/kv/range /none"
        ids = [self.id_of(path, args=[version]) for path in paths.split()
               for version in ("--http1.1", "--http2-prior-knowledge")]
        for one in ids:
            self.assertRegex(one, GENERATED)
        self.assertEqual(len(set(ids)), len(ids))

    def test_streams_and_malformed_requests_have_one(self):
        watch = b"GET /v1/watch?prefix= HTTP/1.1\r\nHost: localhost\r\nX-Request-Id: mine\r\n"
        upgrade = (b"Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
                   b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n")
        self.assertRegex(self.head_of(watch + b"\r\n"), " 200 .*x-request-id: mine")
        self.assertRegex(self.head_of(watch + upgrade + b"\r\n"), " 101 .*x-request-id: mine")
        self.assertRegex(self.head_of(b"GET / HTTP/1.1\r\nno colon\r\n\r\n"),
                         " 400 .*x-request-id: [0-9a-f]{32}")

    def test_the_callers_id_is_used(self):
        for version in ("--http1.1", "--http2-prior-knowledge"):
            for mine in ("deploy-42", "Root=1-67891233-abcdef012345678912345678", "x" * 128):
                self.assertEqual(self.id_of("/v1/config/a", "X-Request-Id: " + mine,
                                            "traceparent: " + PARENT, args=[version]), mine)
        self.assertEqual(self.id_of("/v1/status", "traceparent: " + PARENT), TRACE)
        self.assertEqual(self.id_of("/v1/status", "traceparent: 01" + PARENT[2:] + "-more"), TRACE)

    def test_an_unsafe_id_is_replaced(self):
        for bad in ("a b", 'a"b', "a\\b", "<b>", "é", "x" * 129):
            self.assertRegex(self.id_of("/v1/status", "X-Request-Id: " + bad), GENERATED)
        for bad in (PARENT[:-1], PARENT + "-more", PARENT.upper(), "ff" + PARENT[2:],
                    PARENT.replace(TRACE, "0" * 32)):
            got = self.id_of("/v1/status", "traceparent: " + bad)
            self.assertRegex(got, GENERATED)
            self.assertNotIn(got, bad.lower())

    def test_the_audit_log_has_the_id_of_the_response(self):
        put = dict(args=["-X", "PUT"], body=b'{"value": 1}')
        ids = [self.id_of("/v1/config/a", **put),
               self.id_of("/v1/config/a", "X-Request-Id: mine", **put),
               self.id_of("/v1/config/a", "If-Match: what", **put)]

        def logged():
            items = curl(self.node.url + "/v1/audit").json["items"]
            return set(ids) <= {item.get("request_id") for item in items}
        wait_until(logged, 30, "the audit records")

    def test_an_oversized_request_keeps_the_callers_id(self):
        ways = dict(length="Content-Length: 3000000\r\n\r\n",
                    chunked="Transfer-Encoding: chunked\r\n\r\n300000\r\n")
        for mine, size in ways.items():
            head = f"PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nX-Request-Id: {mine}\r\n{size}"
            self.assertRegex(self.head_of(head.encode()), " 413 .*x-request-id: " + mine)

        def logged():
            items = curl(self.node.url + "/v1/audit").json["items"]
            return set(ways) <= {item.get("request_id") for item in items}
        wait_until(logged, 60, "the audit records")

    def test_the_log_of_slow_requests_has_it(self):
        def logged():
            mine = self.id_of("/v1/status")
            with open(self.node.log_path, encoding="utf-8") as f:
                return "request_id=" + json.dumps(mine) in f.read()
        wait_until(logged, 30, "the log line")

    def test_the_command_line_shows_it_with_server_errors_only(self):
        sealed = run(self.node.endpoint, self.node.folder, "secret", "put", "a", "b=c")
        self.assertRegex(sealed.stderr, r"request ID: [0-9a-f]{32}\n")
        missing = run(self.node.endpoint, self.node.folder, "config", "get", "none")
        self.assertEqual(missing.returncode, 1)
        self.assertNotIn("request ID", missing.stderr)


@confman_only
@pytest.mark.check
class SlowLogTest(unittest.TestCase):
    """The log of slow requests. With a threshold of one microsecond, every request is slow."""

    @classmethod
    def setUpClass(cls):
        consul = "127.0.0.1:%d" % free_port()
        cls.consul = "http://" + consul
        cls.node = cls.enterClassContext(Node(args=[
            "--slow-request-us", "1", "--slow-apply-us", "1", "--log-format", "json",
            "--listen-consul", consul, "--bcrypt-cost", "4"]))

    def text(self):
        with open(self.node.log_path, encoding="utf-8") as f:
            return f.read()

    def lines(self, message="slow request stats"):
        lines = map(json.loads, self.text().split("\n")[:-1])
        return [line for line in lines if line["msg"] == message]

    def logged(self, send, **fields):
        """Repeats the request, because only some lines are logged each second."""
        def found():
            send()
            return [line for line in self.lines() if fields.items() <= line.items()]
        return wait_until(found, 30, "a line with %s" % fields)[0]

    def count(self):
        page = curl(self.node.url + "/metrics").body.decode()
        return int(page.split("\nconfman_requests_slow_total ")[1].split()[0])

    def test_every_protocol_is_logged_without_values(self):
        api = self.enterContext(contextlib.closing(Api(self.node.endpoint)))
        line = self.logged(lambda: api.Put(pb.PutRequest(key=b"k\xff\"", value=b"hunter2")),
                           protocol="etcd", request="/etcdserverpb.KV/Put")
        self.assertEqual((line["key"], line["status"]), ("k%FF%22", "OK"))
        self.assertRegex(line["remote"], r"^127\.0\.0\.1:\d+$")
        self.logged(lambda: curl(self.node.url + "/v3/kv/range", body=b'{"key":"YQ=="}'),
                    protocol="gateway", key="a")
        self.logged(lambda: curl(self.node.url + "/v1/config/a/b/c?env=hunter2"),
                    protocol="rest", request="GET /v1/config/a/b/c")
        self.logged(lambda: curl(self.consul + "/v1/kv/a?token=hunter2"),
                    protocol="consul", request="GET /v1/kv/a", status=404)
        self.logged(lambda: curl(self.node.url + "/v1/auth/token/lookup/hunter2"),
                    request="GET /v1/auth/token")
        self.assertNotIn("hunter2", self.text())
        self.assertTrue(self.lines("apply request took too long"))

    def test_blocking_queries_and_streams_are_not_slow(self):
        index = curl(self.consul + "/v1/kv/none").headers["x-consul-index"]
        before = self.count()
        self.assertEqual(curl(self.consul + "/v1/kv/none?wait=20ms&index=" + index).status, 404)
        read_until(self.node.url + "/v1/watch?prefix=a", b"ready")
        curl(self.node.url + "/v3/lease/keepalive", body=b'{"ID":"1"}')
        self.assertEqual(self.count(), before + 1)  # the first request for /metrics

    def test_the_rate_of_lines_is_limited(self):
        def omitted():
            for _ in range(20):
                curl(self.node.url + "/v1/config/a")
            return self.lines("further slow requests were not logged")
        self.assertGreater(wait_until(omitted, 30, "a count of further requests")[0]["count"], 0)

    def test_the_user_is_named(self):
        self.node.cli.must("user", "add", "root:hunter2")
        self.node.cli.must("user", "grant-role", "root", "root")
        self.node.cli.must("auth", "enable")
        self.addCleanup(self.node.cli.must, "auth", "disable", "--user", "root:hunter2")
        header = "Authorization: Basic " + base64.b64encode(b"root:hunter2").decode()
        self.logged(lambda: curl(self.node.url + "/v1/config/mine", "-H", header),
                    user="root", request="GET /v1/config/mine")
        self.assertNotIn("hunter2", self.text())


# The audit log of a leader that loses its quorum while writes are pending.


@pytest.fixture(name="cluster")
def cluster_led_by_its_first_member() -> Iterator[Cluster]:
    cluster = Cluster(3)
    # With the longest election timeout, the leader still accepts writes after it loses its quorum.
    leader = next(iter(cluster.members.values()))
    leader.args = [*leader.args, "--election-timeout-ms", "50000"]
    for member in cluster.members.values():
        member.args = [*member.args, "--audit-log", os.path.join(member.folder, "audit")]

    def leads() -> bool:
        current = cluster.leader()
        if current is not leader:
            subprocess.run(["/usr/bin/etcdctl", "--endpoints", current.endpoint, "move-leader",
                            "%x" % leader.id], capture_output=True, check=False)
        return current is leader

    with cluster:
        wait_until(leads, 60, "the first member leads")
        yield cluster


def records(member: Member) -> list[tuple[str, str]]:
    """The first key or else the path, and the result of each record, sorted."""
    with open(os.path.join(member.folder, "audit"), encoding="utf-8") as f:
        lines = [json.loads(line) for line in f if line.endswith("\n")]
    return sorted((line.get("key") or (line.get("asked") or line.get("put") or [line["path"]])[0],
                   line["result"]) for line in lines)


def outcomes(member: Member) -> list[tuple[str, str]]:
    return [record for record in records(member) if record[1] != "asked"]


def put(member: Member, key: str) -> Pending:
    return member.rest.send("POST", "/v3/kv/put", {"key": b64(key)})


@pytest.mark.cluster
@confman_only
@pytest.mark.check
def test_a_write_that_times_out_has_a_record_before_its_outcome_is_known(cluster: Cluster) -> None:
    leader, *followers = cluster.members.values()
    assert put(leader, "0").result()[0] == 200
    for member in followers:
        member.kill()
    nested = {"request_txn": {"success": [{"request_put": {"key": b64("nested")}}]}}
    left = put(leader, "left")
    waiting = [put(leader, "a"), leader.rest.send("POST", "/v3/kv/txn", {"success": [nested]})]
    wait_until(lambda: leader.metrics()["etcd_server_proposals_pending"] >= 3, 30,
               "the writes are proposed")
    left.connection.close()
    for request in waiting:
        assert request.result()[0] in (503, 504)
    expected = [("0", "ok")] + [(key, "timeout") for key in ("a", "left", "nested")]
    wait_until(lambda: outcomes(leader) == expected, 30, "each write has a record")

    # The follower cannot win an election, because its log is shorter.
    followers[0].start()
    wait_until(lambda: leader.rest.ask("GET", "keys/a").status == 200, 60,
               "the writes are committed")
    assert put(leader, "z").result()[0] == 200
    wait_until(lambda: outcomes(leader) == expected + [("z", "ok")], 30,
               "no write has two outcomes")


@pytest.mark.cluster
@confman_only
@pytest.mark.check
def test_a_slow_write_keeps_a_record_if_its_member_is_killed(cluster: Cluster) -> None:
    leader, *followers = cluster.members.values()
    for member in followers:
        member.kill()
    with contextlib.closing(put(leader, "a").connection):
        wait_until(lambda: records(leader), 30, "the write has a record")
        leader.kill()
    assert records(leader)[0] == ("a", "asked")


@pytest.mark.cluster
@confman_only
@pytest.mark.check
def test_writes_whose_clients_leave_have_a_record(cluster: Cluster) -> None:
    """Without a quorum, the last write waits for its commit, and the other for a read index."""
    leader, *followers = cluster.members.values()
    for member in followers:
        member.pause()
    requests = [
        leader.rest.send("GET", "keys/read"),  # A read gets no record.
        leader.rest.send("PUT", "service-accounts/ci", {"roles": []}),
        leader.rest.send("PUT", "keys/conditional?version=7", b"x")]
    wait_until(lambda: ("conditional", "asked") in records(leader), 30, "the write is proposed")
    for request in requests:
        # A reset, because the server still answers a client that has only closed its side.
        request.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER,
                                           struct.pack("ii", 1, 0))
        request.connection.close()
    wait_until(lambda: leader.metrics()["confman_connections"] == 1, 30, "every reset is noticed")
    wait_until(lambda: outcomes(leader), 30, "the write that was not proposed has a record")
    for member in followers:
        member.resume()
    wait_until(lambda: len(outcomes(leader)) == 2, 30, "both writes have a record")
    assert outcomes(leader) == [("/v1/service-accounts/ci", "request_canceled"),
                                ("conditional", "request_canceled")]
