"""The forms of check targets and redirects that Consul accepts, and check definitions in responses.
The C library reads a host name such as 127.0.0.02 as an address, so no name server is asked."""
import concurrent.futures
import http.server
import json
import os
import socket
import ssl
import tempfile
import threading
import unittest
import urllib.parse

from lib.consul import consul_node
from lib.node import confman_only, make_certificate, wait_until
from lib.web import curl


class Handler(http.server.BaseHTTPRequestHandler):
    """/301?URL and the like redirect, /loop does so for ever, other paths describe the request."""

    def do_GET(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()
        path, _, query = self.path.partition("?")
        if path == "/hints":
            self.wfile.write(b"HTTP/1.1 103 Early Hints\r\n\r\n")
        self.send_response(int(path[1:]) if path[1:].isdigit() else 302 if path == "/loop" else 200)
        self.send_header("Location", urllib.parse.unquote(query) or "loop")
        self.end_headers()
        self.wfile.write(("%s %s %s %s [%s]%s" % (
            self.server.server_address[0], self.command, self.path, self.headers["Authorization"],
            body, self.server.note)).encode())
        if self.path.endswith("open"):  # The body ends only when the client closes the connection.
            self.rfile.read()

    do_POST = do_GET

    def log_message(self, *unused):
        pass


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128
    note = ""

    def __init__(self, host, certificate=None):
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, 0), Handler)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            self.socket = context.wrap_socket(self.socket, server_side=True,
                                              do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def server_bind(self):
        """Skips the reverse lookup of the base class."""
        self.socket.bind(self.server_address)
        self.server_address = self.socket.getsockname()


@confman_only
class CheckFormsTest(unittest.TestCase):
    def setUp(self):
        self.node = consul_node(args=["--probe-allow", "127.0.0.2/32"])
        self.addCleanup(self.node.close)
        self.node.start()

    def serve(self, host="127.0.0.1", certificate=None):
        self.server = Server(host, certificate)
        self.addCleanup(self.server.server_close)
        self.addCleanup(self.server.shutdown)
        return self.server.server_address[1]

    def put(self, path, body=None):
        answer = curl(self.node.consul + path, "-X", "PUT", body=json.dumps(body).encode())
        self.assertEqual(answer.status, 200, answer.body)

    def checks(self, name="web"):
        return curl(self.node.consul + "health/checks/" + name).json

    def expect(self, rows, **service):
        """Each row has a check, its final status and a part of its output."""
        self.put("agent/service/register", dict(service, Name="web", Checks=[
            dict(check, CheckID="%02d" % i, Interval="200ms", Status="warning")
            for i, (check, _, _) in enumerate(rows)]))
        wait_until(lambda: all(c["Status"] != "warning" for c in self.checks()), 60, "all results")
        for found in self.checks():
            check, status, says = rows[int(found["CheckID"])]
            with self.subTest(check):
                self.assertIn(says, found["Output"])
                self.assertEqual(found["Status"], status)

    def test_targets(self):
        port = self.serve()
        self.expect([(dict(HTTP=url % port), "passing", says) for url, says in (
            ("http://u:%%70@127.0.0.1:%d/", "Basic dTpw"),
            ("http://:%d/x", "GET /x "),
            ("HTTP://0.0.0.0:%d?a=1", "GET /?a=1 "),
            ("http://localhost:%d/a b/\u00e4", "GET /a%20b/%C3%A4 "),
            ("http://localhost:%d/hints", "200 OK"))] +
            [(dict(TCP=target % port), "passing", "Success") for target in (":%d", "0.0.0.0:%d")])

    def test_the_status_counts_if_the_body_does_not_end(self):
        url = "http://localhost:%d/" % self.serve()
        self.expect([(dict(HTTP=url + path, Timeout="1s"), status, says) for path, status, says in (
            ("open", "passing", "GET /open "), ("503?open", "critical", "503 Service"),
            ("302?open", "critical", "no answer in time"))])

    @unittest.skipUnless(os.path.exists("/etc/services"), "ports have no names here")
    def test_a_port_may_be_given_by_name(self):
        # The address is refused only after the target has been read, so nothing is connected to.
        self.expect([(dict(TCP="127.0.0.3:http-alt"), "critical", "probe-allow")])

    def test_ipv6(self):
        try:
            port = self.serve("::1")
        except OSError:
            self.skipTest("no IPv6 loopback")
        self.expect([(dict(HTTP="http://[::1]:%d/" % port), "passing", "::1 GET /"),
                     (dict(TCP="[::1]:%d" % port), "passing", "Success")])

    def test_redirects(self):
        with tempfile.TemporaryDirectory() as folder:
            tls = self.serve(certificate=make_certificate(folder))
        allowed, barred = self.serve("127.0.0.2"), self.serve("127.0.0.3")
        at = "http://u:p@127.0.0.1:%d/" % self.serve()
        post = dict(Method="POST", Body="hi")
        self.expect([
            (dict(HTTP=at + "302?a/../b"), "passing", "GET /b Basic dTpw"),
            (dict(post, HTTP=at + "307?/b"), "passing", "POST /b Basic dTpw [hi]"),
            (dict(post, HTTP=at + "303?/b"), "passing", "GET /b Basic dTpw []"),
            (dict(HTTP=at + "301?https://localhost:%d/s" % tls, TLSSkipVerify=True),
             "passing", "GET /s None"),
            (dict(HTTP=at + "302?//127.0.0.02:%d/b" % allowed, Header=dict(Authorization=["x"])),
             "passing", "127.0.0.2 GET /b None"),
            (dict(HTTP=at + "302?//127.0.0.3:%d/" % barred), "critical", "not in probe-allow"),
            (dict(HTTP=at + "302?//localhost:%d/" % self.node.consul_port),
             "critical", "port of a member"),
            (dict(HTTP=at + "302?ftp://localhost/"), "critical", "not an HTTP URL"),
            (dict(HTTP=at + "loop"), "critical", "stopped after 10 redirects"),
            (dict(HTTP=at + "302?/b", DisableRedirects=True), "critical", "302 Found")])

    def test_name_is_not_replaced_by_the_registering_host(self):
        here, there = self.serve(), self.serve("127.0.0.2")
        self.expect([(dict(HTTP="http://127.0.0.02:%d/" % there), "passing", "127.0.0.2 GET"),
                     (dict(HTTP="http://127.0.0.2:%d/" % there), "passing", "127.0.0.2 GET"),
                     (dict(TCP="%s:%d" % ("x" * 64, here)), "critical", "cannot look up")],
                    Address="127.0.0.02")

    def test_new_output_of_a_probe_is_shown(self):
        self.expect([(dict(HTTP="http://localhost:%d/" % self.serve()), "passing", "200 OK")])
        self.server.note = "newer"
        wait_until(lambda: "newer" in self.checks()[0]["Output"], 30, "the new output")

    def test_no_result_of_many_checks_is_lost(self):
        self.put("agent/service/register", dict(
            Name="web", Checks=[dict(TCP=":%d" % self.serve(), Interval="1h")] * 32))
        self.put("agent/service/register", dict(
            Name="job", Checks=[dict(CheckID="t%d" % i, TTL="1h") for i in range(32)]))
        with concurrent.futures.ThreadPoolExecutor(16) as pool:
            list(pool.map(self.put, ["agent/check/pass/t%d" % i for i in range(32)]))
        self.assertEqual({c["Status"] for c in self.checks("job")}, {"passing"})
        wait_until(lambda: {c["Status"] for c in self.checks()} == {"passing"}, 60, "all pass")

    def test_definition_of_an_external_check_is_returned(self):
        times = dict(Interval="1h0m0s", Timeout="1.5s", DeregisterCriticalServiceAfter="30s")
        for definition in (dict(times, HTTP="http://u:p@127.0.0.2:%d/" % self.serve("127.0.0.2"),
                                Method="POST", Body="b", Header=dict(A=["1", "2"], B=[""]),
                                TLSSkipVerify=True, DisableRedirects=True),
                           dict(times, Timeout="250ms"), {}):
            self.put("catalog/register", dict(
                Node="far", Address="127.0.0.2", Service=dict(Service="web"),
                Check=dict(Name="c", ServiceID="web", Definition=definition)))
            self.assertEqual(self.checks()[0]["Definition"], definition)

    def test_credentials_of_an_agents_check_are_not_returned(self):
        url = "http://u:very secret@localhost:%d/" % self.serve()
        self.expect([(dict(HTTP=url, Header={"X-Key": ["secret"]}),
                      "passing", "200 OK")])
        found, = self.checks()
        self.assertEqual(found["Definition"]["Interval"], "200ms")
        self.assertNotIn("secret", json.dumps(found))
