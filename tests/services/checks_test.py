"""Health checks that members run: their kinds, targets and output, and who may read the output."""
import concurrent.futures
import http.server
import json
import os
import shutil
import socket
import socketserver
import ssl
import subprocess
import tempfile
import threading
import unittest
import urllib.parse
import urllib.request

import grpc

from lib.consul import consul_node
from lib.fleet import SECONDS
from lib.http_client import Http
from lib.isolated import isolated
from lib.node import confman_only, free_port, make_certificate, wait_until
from lib.web import curl

SOON = 20


def get(url):
    with urllib.request.urlopen(url, timeout=SOON) as answer:
        return json.loads(answer.read())


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.seen.append((self.path, self.headers["User-Agent"]))
        self.send_response(self.server.status)
        self.end_headers()
        self.wfile.write(b"all is well")

    def do_PUT(self):
        self.server.puts.append((self.path, "PUT", ", ".join(self.headers.get_all("X-Key")),
                                 self.rfile.read(int(self.headers["Content-Length"]))))
        self.do_GET()

    def log_message(self, *words):
        pass


class Service(http.server.ThreadingHTTPServer):
    """An instance on loopback whose health can be set; certificate: it speaks TLS."""

    def __init__(self, certificate=None):
        super().__init__(("127.0.0.1", 0), Handler)
        self.status, self.seen, self.puts = 200, [], []
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            self.socket = context.wrap_socket(self.socket, server_side=True,
                                              do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, client_address):
        """A member that does not trust the certificate hangs up."""


class Echo(socketserver.ThreadingUDPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), None)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request, client_address):
        request[1].sendto(b"here", client_address)


class Health(grpc.GenericRpcHandler):
    """grpc.health.v1 by grpcio: shop is SERVING (1), ill is not (2), others are not known."""

    def __init__(self):
        self.server = grpc.server(concurrent.futures.ThreadPoolExecutor(2), handlers=[self])
        self.port = self.server.add_insecure_port("127.0.0.1:0")
        self.server.start()

    def service(self, details):
        if details.method != "/grpc.health.v1.Health/Check":
            return None
        return grpc.unary_unary_rpc_method_handler(self.answer)

    @staticmethod
    def answer(request, context):
        known = {b"\n\x04shop": b"\x08\x01", b"\n\x03ill": b"\x08\x02"}
        if request not in known:
            context.abort(grpc.StatusCode.UNIMPLEMENTED, "no such service")
        return known[request]


@confman_only
class ProbeTest(unittest.TestCase):
    """Checks that members make, registered by Consul's door."""

    @classmethod
    def setUpClass(cls):
        cls.folder = tempfile.mkdtemp(prefix="confman-probe-")
        cls.certificate = make_certificate(cls.folder)
        cls.node = consul_node(args=["--check-scripts", cls.folder,
                                     "--probe-ca-file", cls.certificate[0]])
        cls.node.start()

    @classmethod
    def tearDownClass(cls):
        cls.node.close()
        shutil.rmtree(cls.folder)

    def register(self, name, port, **check):
        check = {"Interval": "200ms", "Timeout": "5s", **check}
        body = {"Name": name, "Port": port, "Check": check}
        return self.node.consul_api.ask("PUT", "agent/service/register", body)

    def check(self, name):
        found = get(self.node.consul + "health/checks/" + name)
        return found[0]["Status"], found[0]["Output"]

    def until(self, name, status, says=""):
        """Its output as soon as it has that status, and says that."""
        found = []

        def is_so():
            found[:] = self.check(name)
            return found[0] == status and says in found[1]
        try:
            wait_until(is_so, SOON, "%s is %s %s" % (name, status, says))
        except AssertionError:
            self.fail("%s is not %s %s, but %s" % (name, status, says, found))
        return found[1]

    def test_http(self):
        service = Service()
        port = service.server_address[1]
        url = "http://localhost:%d/health?x=1" % port
        self.assertEqual(self.register("web", port, HTTP=url).status, 200)
        self.assertEqual(self.until("web", "passing"),
                         "HTTP GET %s: 200 OK Output: all is well" % url)
        self.assertEqual(service.seen[0], ("/health?x=1", "Consul Health Check"))
        service.status = 429
        self.until("web", "warning")
        service.status = 302
        self.assertIn("302 Found", self.until("web", "critical"))
        service.status = 204
        self.until("web", "passing")
        service.shutdown()
        service.server_close()
        self.assertRegex(self.until("web", "critical"), "refused|broke")

    def test_tcp_and_silence(self):
        with socket.create_server(("127.0.0.1", 0)) as silent:
            port = silent.getsockname()[1]
            self.register("tcp", port, TCP="127.0.0.1:%d" % port)
            self.assertIn("Success", self.until("tcp", "passing"))
            self.register("mute", port, Status="passing", Timeout="300ms",
                          HTTP="http://127.0.0.1:%d/" % port)
            self.assertIn("no answer in time", self.until("mute", "critical"))

    def test_a_hung_service_turns_critical_although_its_tags_keep_changing(self):
        def retag_and_look():
            self.node.consul_api.ask(
                "PUT", "agent/service/register", {
                    "Name": "hung",
                    "Tags": [os.urandom(4).hex()],
                    "Check": {
                        "HTTP": "http://127.0.0.1:%d" % hung.getsockname()[1], "Status": "passing",
                        "Interval": "200ms", "Timeout": "500ms", "FailuresBeforeCritical": 2}})
            return self.check("hung")[0] == "critical"

        with socket.create_server(("127.0.0.1", 0)) as hung:
            wait_until(retag_and_look, SOON, "the second timeout")

    def test_asks_nobody_else(self):
        member = self.node.consul_port
        for name, target, why in (
                ("name", "http://127.0.0.02/", "not known to belong to the instance"),
                ("member", "http://127.0.0.1:%d/v1/status/leader" % member, "port of a member")):
            self.register(name, free_port(), Status="passing", HTTP=target)
            self.assertIn(why, self.until(name, "critical"))

    def test_other_kinds(self):
        """HTTPS with all that a request may have, gRPC, HTTP/2, UDP, scripts: good and bad ones."""
        web, rpc = Service(self.certificate), Health()
        echo, deaf = Echo(), socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        deaf.bind(("127.0.0.1", 0))
        deaf.connect(echo.server_address)       # so the system refuses what others send there
        port = web.server_address[1]
        with open(self.folder + "/disk.sh", "w", encoding="utf-8") as script:
            script.write("#!/bin/sh\necho $CONFMAN_SERVICE is full\nexit 1\n")
        os.chmod(self.folder + "/disk.sh", 0o755)
        https = dict(HTTP="https://localhost:%d/ready" % port, Method="PUT", Body="how are you?",
                     Header={"X-Key": ["a", "b"]})
        kinds = (
            ("https", "passing", "200 OK Output: all is well", https),
            ("strange", "critical", "certificate verify failed",
             dict(https, TLSServerName="other.example")),
            ("trusting", "passing", "200 OK",
             dict(https, TLSServerName="other.example", TLSSkipVerify=True)),
            ("tls", "passing", "Success", dict(TCP="localhost:%d" % port, TCPUseTLS=True)),
            ("grpc", "passing", "success", dict(GRPC="127.0.0.1:%d/shop" % rpc.port)),
            ("ill", "critical", "NOT_SERVING", dict(GRPC="127.0.0.1:%d/ill" % rpc.port)),
            ("none", "critical", "status 12", dict(GRPC="127.0.0.1:%d/none" % rpc.port)),
            ("ping", "passing", "Success",
             dict(H2PING="127.0.0.1:%d" % rpc.port, H2PingUseTLS=False)),
            ("nothttp2", "critical", "not HTTP/2",
             dict(H2PING="127.0.0.1:%d" % Service().server_address[1], H2PingUseTLS=False)),
            ("udp", "passing", "Success", dict(UDP="127.0.0.1:%d" % echo.server_address[1])),
            ("unheard", "critical", "nobody listens",
             dict(UDP="127.0.0.1:%d" % deaf.getsockname()[1])),
            ("script", "warning", "script is full", dict(Args=["disk.sh"])),
            ("noscript", "critical", "no such script", dict(Args=["rm.sh"])),
            ("alias", "warning", "warning", dict(AliasService="script", Interval="0s")))
        for name, _, _, check in kinds:
            self.assertEqual(self.register(name, port, **check).status, 200, name)
        for name, status, says, _ in kinds:
            with self.subTest(name):
                self.assertIn(says, self.until(name, status, says))
        self.assertIn(("/ready", "PUT", "a, b", b"how are you?"), web.puts)
        rpc.server.stop(None)
        deaf.close()

    def test_cas_stay_if_their_file_becomes_unusable(self):
        ca_file = shutil.copy(self.certificate[0], self.folder + "/ca")
        self.node = consul_node(args=["--probe-ca-file", ca_file])
        self.addCleanup(self.node.close)
        self.node.start()
        port = Service(self.certificate).server_address[1]
        self.register("early", port, HTTP="https://localhost:%d/ready" % port)
        self.until("early", "passing")
        with open(self.folder + "/broken", "w", encoding="utf-8") as broken:
            broken.write("no certificate")
        os.replace(broken.name, ca_file)
        self.register("late", port, HTTP="https://localhost:%d/ready" % port)
        self.until("late", "passing")
        wait_until(lambda: "keep their earlier CA" in self.node.log_tail(), SOON, "it is logged")

    def test_failures_in_a_row(self):
        service = Service()
        self.register("often", service.server_address[1], FailuresBeforeCritical=3,
                      HTTP="http://127.0.0.1:%d/" % service.server_address[1])
        self.until("often", "passing")
        service.status = 500
        explain = self.node.url + "/v1/services/often:explain"
        seen = set()

        def is_out():
            one = get(explain)[0]
            seen.add(one.get("notice"))
            return one["health"] == "critical" and one
        told = wait_until(is_out, SOON, "it is out")
        self.assertLessEqual({"service:often: %d of 3 failed" % n for n in (1, 2)}, seen)
        self.assertEqual([c["status"] for c in told["changes"]], ["passing"])

    def test_refuses_what_cannot_be_asked(self):
        for check in ({"HTTP": "ftp://a/"}, {"HTTP": "http://a/", "Method": "G T"},
                      {"GRPC": "a"}, {"OSService": "nginx"}, {"Args": ["/bin/sh"]},
                      {"Args": ["a", "b"]}, {"AliasNode": "other"},
                      {"AliasService": "a", "TCP": "a:1"},
                      {"HTTP": "http://a/", "Header": {"A": ["b\r\nc: d"]}}):
            answer = self.register("none", 80, **check)
            self.assertEqual(answer.status, 400, check)
            self.assertIn(b"Invalid check: ", answer.body)


class Redirects(http.server.BaseHTTPRequestHandler):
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


class RedirectServer(http.server.ThreadingHTTPServer):
    request_queue_size = 128
    note = ""

    def __init__(self, host, certificate=None):
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, 0), Redirects)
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
    """The forms of check targets and redirects that Consul accepts, and check definitions in
    responses. The C library reads a host name such as 127.0.0.02 as an address, so no name server
    is asked."""

    def setUp(self):
        self.node = consul_node(args=["--probe-allow", "127.0.0.2/32"])
        self.addCleanup(self.node.close)
        self.node.start()

    def serve(self, host="127.0.0.1", certificate=None):
        self.server = RedirectServer(host, certificate)
        self.addCleanup(self.server.server_close)
        self.addCleanup(self.server.shutdown)
        return self.server.server_address[1]

    def checks(self, name="web"):
        return self.node.consul_api.ask("GET", "health/checks/" + name).json

    def expect(self, rows, **service):
        """Each row has a check, its final status and a part of its output."""
        self.node.consul_api.expect(
            200, "PUT", "agent/service/register",
            dict(
                service, Name="web", Checks=[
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
        self.node.consul_api.expect(
            200, "PUT", "agent/service/register",
            dict(Name="web", Checks=[dict(TCP=":%d" % self.serve(), Interval="1h")] * 32))
        self.node.consul_api.expect(
            200, "PUT", "agent/service/register",
            dict(Name="job", Checks=[dict(CheckID="t%d" % i, TTL="1h") for i in range(32)]))
        with concurrent.futures.ThreadPoolExecutor(16) as pool:
            list(pool.map(self.node.consul_api.put,
                          ["agent/check/pass/t%d" % i for i in range(32)]))
        self.assertEqual({c["Status"] for c in self.checks("job")}, {"passing"})
        wait_until(lambda: {c["Status"] for c in self.checks()} == {"passing"}, 60, "all pass")

    def test_definition_of_an_external_check_is_returned(self):
        times = dict(Interval="1h0m0s", Timeout="1.5s", DeregisterCriticalServiceAfter="30s")
        for definition in (dict(times, HTTP="http://u:p@127.0.0.2:%d/" % self.serve("127.0.0.2"),
                                Method="POST", Body="b", Header=dict(A=["1", "2"], B=[""]),
                                TLSSkipVerify=True, DisableRedirects=True, OutputMaxSize=9),
                           dict(times, Timeout="250ms"), {}):
            self.node.consul_api.expect(
                200, "PUT", "catalog/register",
                dict(Node="far", Address="127.0.0.2", Service=dict(Service="web"),
                     Check=dict(Name="c", ServiceID="web", Definition=definition)))
            self.assertEqual(self.checks()[0]["Definition"], definition)

    def test_credentials_of_an_agents_check_are_not_returned(self):
        url = "http://u:very secret@localhost:%d/" % self.serve()
        self.expect([(dict(HTTP=url, Header={"X-Key": ["secret"]}),
                      "passing", "200 OK")])
        found, = self.checks()
        self.assertEqual(found["Definition"]["Interval"], "200ms")
        self.assertNotIn("secret", json.dumps(found))


@confman_only
class CheckNamesTest(unittest.TestCase):
    """Health checks whose target is a host name. No name here reaches a name server: the C library
    reads 127.0.0.01 as an address, and refuses a label of 64 letters."""

    def setUp(self):
        self.node = consul_node(args=["--probe-allow", "127.0.0.1/32"])
        self.addCleanup(self.node.close)
        self.node.start()
        self.target = socket.create_server(("127.0.0.1", 0), backlog=1024)
        self.addCleanup(self.target.close)

    def register(self, name, hosts):
        checks = [dict(TCP="%s:%d" % (host, self.target.getsockname()[1]), Interval="5s",
                       Status="warning") for host in hosts]
        self.node.consul_api.register(name, Port=80, Checks=checks)

    def checks(self, status):
        return [
            c for c in self.node.consul_api.ask("GET", "health/state/" + status).json
            if c["ServiceID"]]

    def test_many_names_pass_and_none_fails_during_its_lookup(self):
        names = ["127.0.%s.%s1" % ("0" * a, "0" * b) for a in range(1, 9) for b in range(1, 9)]
        for i in range(16):
            self.register("web%d" % i, names[i::16])
        wait_until(lambda: len(self.checks("passing")) == len(names), 60, "all checks pass")
        self.assertIn(b"\nconfman_service_probes_failed_total 0\n",
                      self.node.rest.ask("GET", "/metrics").body)

    def test_name_without_an_allowed_address_is_critical(self):
        self.register("web", ["x" * 64, "127.0.0.02"])
        wait_until(lambda: len(self.checks("critical")) == 2, 60, "both checks fail")
        self.assertEqual(sorted(c["Output"].split(": ")[-1] for c in self.checks("critical")),
                         ["cannot look up the host name", "this address is not in probe-allow"])


class Latin1Error(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = ("%s d\u00e9faillant" % self.path).encode("latin-1")
        self.send_response(500)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *unused):
        pass


@confman_only
class CheckOutputTest(unittest.TestCase):
    """The status of a health check is kept whatever bytes its output has, and JSON stays valid when
    text is shortened."""

    @classmethod
    def setUpClass(cls):
        cls.node = consul_node(args=["--probe-allow", "127.0.0.0/8"])
        cls.addClassCleanup(cls.node.close)
        cls.node.start()

    def register(self, name, **check):
        self.node.consul_api.register(name, Port=80, Check=dict(check, CheckID=name,
                                                                Status="passing"))

    def check(self, name):
        found, = self.node.consul_api.ask("GET", "health/checks/" + name).json
        return found["Status"], found["Output"]

    def test_long_output_is_cut_once_and_between_characters(self):
        for name, front, kept in (("even", "", 4096), ("odd", "x", 4095)):
            with self.subTest(name):
                self.register(name, TTL="1h")
                output = (front + "\u00e4" * 5000).encode()
                self.node.consul_api.expect(200, "PUT", "agent/check/update/" + name,
                                            dict(Status="critical", Output=output.decode()))
                self.assertEqual(self.check(name), ("critical", "%s ... (captured %d of %d bytes)"
                                                    % (output[:kept].decode(), kept, len(output))))

    def test_new_note_with_the_same_status_is_written_a_few_times(self):
        self.register("disk", TTL="1h")
        for note, shown in (("a", "a"), ("b", "b"), ("c", "c"), ("d", "c")):
            self.node.consul_api.expect(200, "PUT", "agent/check/pass/disk?note=" + note)
            self.assertEqual(self.check("disk"), ("passing", shown))
        self.node.consul_api.expect(200, "PUT", "agent/check/fail/disk?note=full")
        self.assertEqual(self.check("disk"), ("critical", "full"))

    def test_new_output_of_an_external_check(self):
        for output in ("one", "two"):
            self.node.consul_api.expect(
                200, "PUT", "catalog/register",
                dict(Node="far", Address="127.0.0.9", Service=dict(Service="far"),
                     Check=dict(Name="far", ServiceID="far", Status="passing", Output=output)))
            self.assertEqual(self.check("far"), ("passing", output))

    def test_note_that_is_not_utf8(self):
        self.register("note", TTL="1h")
        self.node.consul_api.expect(200, "PUT", "agent/check/fail/note?note=a%FF%C3%A4%E2%82")
        self.assertEqual(self.check("note"), ("critical", "a\ufffd\u00e4\ufffd\ufffd"))
        self.node.consul_api.expect(
            200, "PUT", "agent/check/warn/note")  # The earlier output moves into the history.
        self.assertEqual(self.check("note"), ("warning", ""))

    def test_http_body_that_is_not_utf8(self):
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Latin1Error)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.register("page", HTTP="http://127.0.0.1:%d?x=1" % server.server_port,
                      Interval="100ms")
        self.addCleanup(self.node.consul_api.put, "agent/service/deregister/page")
        wait_until(lambda: self.check("page")[0] == "critical", 10, "the check fails")
        self.assertIn("Output: /?x=1 d\ufffdfaillant", self.check("page")[1])

    def test_mcp_error_with_a_long_argument_name(self):
        params = dict(name="find_configs", arguments={"x" + "\u00e4" * 100: 1})
        answer = curl(self.node.url + "/mcp", "-H", "Content-Type: application/json",
                      body=json.dumps(dict(jsonrpc="2.0", id=1, method="tools/call",
                                           params=params)).encode())
        self.assertIn('"x%s"' % ("\u00e4" * 49),
                      json.loads(answer.body.decode())["result"]["content"][0]["text"])


OTHER, ALLOWED = "10.9.0.2", "10.9.1.2"
BODY = "the private response"


class TargetHandler(http.server.BaseHTTPRequestHandler):
    """/to/HOST redirects to the same port of HOST."""

    def do_GET(self):
        host = self.path.partition("/to/")[2]
        self.send_response(302 if host else 200)
        self.send_header("Location", "http://%s:%d/" % (host, self.server.server_port))
        self.end_headers()
        self.wfile.write(BODY.encode())

    def log_message(self, *words):
        pass


class Target(http.server.ThreadingHTTPServer):
    def server_bind(self):
        """Skips the reverse lookup of the base class."""
        self.socket.bind(self.server_address)
        self.server_port = self.socket.getsockname()[1]


class FailingRpc(grpc.GenericRpcHandler):
    def service(self, details):
        return grpc.unary_unary_rpc_method_handler(
            lambda _, context: context.abort(grpc.StatusCode.INTERNAL, BODY))


@confman_only
class CheckSourceTest(unittest.TestCase):
    """A check shows a response only from an address that its registrant may read."""

    def consul(self, user, method, path, body=None):
        status, answer = Http(self.node.consul_port).ask(method, "/v1/" + path, body,
                                                         token=self.tokens[user]).outcome
        self.assertEqual(status, 200, answer)
        return answer

    def start(self):
        for address in OTHER, ALLOWED:
            subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
        target = Target(("", 0), TargetHandler)
        threading.Thread(target=target.serve_forever, daemon=True).start()
        self.node = consul_node(args=["--bcrypt-cost", "4", "--probe-allow", "10.9.1.0/24"])
        self.enterContext(self.node)
        self.node.rest.put(
            "roles/web",
            dict(
                grants=[dict(services="default", prefix="web/", verbs=["write"])], permissions=[
                    dict(right="readwrite", prefix="confman/%s/default//" % kind)
                    for kind in ("service", "health", "maintenance")]))
        for user in "root", "web":
            self.node.rest.put("users/" + user, dict(roles=[user]))
            self.node.rest.post("users/%s?action=password" % user, dict(password="pw"))
        self.node.rest.post("/v3/auth/enable", {})
        self.tokens = {
            u: self.node.rest.post("login", dict(user=u, password="pw"))["token"]
            for u in ("root", "web")}
        return target.server_port

    def register(self, way, user, name, address, url):
        if way in ("rest", "txn"):
            body = dict(service="web", id=name, host=address, port=1,
                        checks=[dict(http=url, interval_s=1, failures=1)])
            if way == "rest":
                self.node.rest.post("register", body, user=user + ":pw")
            else:
                self.node.rest.post("txn", dict(changes=[dict(body, kind="register")]),
                                    user=user + ":pw")
            return
        check = dict(HTTP=url, Interval="100ms")
        service = dict(ID=name, Address=address, Port=1)
        if way == "agent":
            self.consul(user, "PUT", "agent/service/register",
                        dict(service, Name="web", Check=check))
        elif way == "added":  # the instance is root's, but the check is not
            self.consul("root", "PUT", "agent/service/register", dict(service, Name="web"))
            self.consul(user, "PUT", "agent/check/register", dict(check, Name=name, ServiceID=name))
        else:  # a node whose name is an address looks like the host of a caller
            self.consul(user, "PUT", "catalog/register", dict(
                Node=address, Address=address, SkipNodeUpdate=True,
                Service=dict(service, Service="web"),
                Check=dict(CheckID=name, Name=name, ServiceID=name, Definition=check)))

    def register_on_node(self, user, name, address, check=None):
        """The node and its instance have one name. Without a check, the stored one stays."""
        self.consul(user, "PUT", "catalog/register", dict(
            Node=name, Address=address, Service=dict(ID=name, Service="web"),
            Check=check and dict(CheckID=name, Name=name, ServiceID=name,
                                 Definition=dict(check, Interval="100ms"))))

    def outputs(self):
        checks = self.consul("web", "GET", "health/checks/web")
        return all(c["Output"] for c in checks) and {c["ServiceID"]: c["Output"] for c in checks}

    @isolated
    def test_who_sees_a_response(self):
        port, expected = self.start(), {}
        shown, withheld = "200 OK Output: " + BODY, "200 OK (response not shown"
        cases = [(way, user, address, address, "", output)
                 for way in ("rest", "txn", "agent", "added", "catalog")
                 for user, address, output in (("web", OTHER, withheld), ("root", OTHER, shown),
                                               ("web", "127.0.0.1", shown),
                                               ("web", ALLOWED, shown))]
        cases += [("agent", "web", OTHER, "localhost", "to/" + OTHER, withheld),
                  ("agent", "web", OTHER, OTHER, "to/localhost", shown),
                  ("agent", "web", OTHER, OTHER, "to/10.9.0.3", "redirect to another address")]
        for i, (way, user, address, host, path, output) in enumerate(cases):
            name = "%s-%s-%d" % (way, user, i)
            self.register(way, user, name, address, "http://%s:%d/%s" % (host, port, path))
            expected[name] = output
        outputs = wait_until(self.outputs, SECONDS, "every check has a result")
        for name, output in expected.items():
            self.assertIn(output, outputs[name], name)
            self.assertEqual(BODY in outputs[name], output == shown, name)
        self.check_grpc_messages()
        self.check_addresses_that_root_did_not_choose(port)

    def wait_for_output(self, name, text):
        def output():
            now = (self.outputs() or {}).get(name, "")
            return text in now and now
        return wait_until(output, SECONDS, "the output of %s has %r" % (name, text))

    def check_grpc_messages(self):
        server = grpc.server(concurrent.futures.ThreadPoolExecutor(2), handlers=[FailingRpc()])
        target = "%s:%d" % (OTHER, server.add_insecure_port(OTHER + ":0"))
        server.start()
        for user in "root", "web":
            self.consul(user, "PUT", "agent/service/register", dict(
                ID="rpc-" + user, Name="web", Address=OTHER,
                Check=dict(GRPC=target, Interval="100ms")))
            output = self.wait_for_output("rpc-" + user, "status 13")
            self.assertEqual(BODY in output, user == "root", output)
        server.stop(None)

    def check_addresses_that_root_did_not_choose(self, port):
        url = "http://%%s:%d/%%s" % port
        self.register_on_node("root", "moved", "10.9.0.3", dict(HTTP=url % ("localhost", "")))
        self.register_on_node("root", "stays", OTHER, dict(HTTP=url % (OTHER, "to/" + OTHER)))
        self.register("agent", "root", "led", "127.0.0.1", url % ("127.0.0.1", "to/" + OTHER))
        self.register_on_node("web", "moved", OTHER)
        self.consul("web", "PUT", "agent/service/register",
                    dict(ID="led", Name="web", Address=OTHER))
        for name in "moved", "led", "stays":
            self.assertEqual(BODY in self.wait_for_output(name, "200 OK"), name == "stays", name)
