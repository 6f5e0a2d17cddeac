"""Checks that members make, registered by Consul's door."""
import concurrent.futures
import http.server
import json
import os
import shutil
import socket
import socketserver
import ssl
import tempfile
import threading
import unittest
import urllib.request

import grpc

from lib.consul import consul_node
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
        return curl(self.node.consul + "agent/service/register", "-X", "PUT",
                    body=json.dumps(body).encode())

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
            curl(self.node.consul + "agent/service/register", "-X", "PUT", body=json.dumps({
                "Name": "hung", "Tags": [os.urandom(4).hex()], "Check": {
                    "HTTP": "http://127.0.0.1:%d" % hung.getsockname()[1], "Status": "passing",
                    "Interval": "200ms", "Timeout": "500ms", "FailuresBeforeCritical": 2},
            }).encode())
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
