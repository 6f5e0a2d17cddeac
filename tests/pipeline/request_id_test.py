"""Request IDs in responses, the log, the audit log and the command line."""
import json
import socket
import unittest

from lib.command import run
from lib.node import Node, confman_only, wait_until
from lib.web import curl

GENERATED = r"^[0-9a-f]{32}$"
TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
PARENT = "00-%s-00f067aa0ba902b7-01" % TRACE


@confman_only
class RequestIdTest(unittest.TestCase):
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
