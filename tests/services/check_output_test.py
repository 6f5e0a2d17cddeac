"""The status of a health check is kept whatever bytes its output has, and JSON stays valid when
text is shortened."""
import http.server
import json
import threading
import unittest

from lib.consul import consul_node
from lib.node import confman_only, wait_until
from lib.web import curl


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
    @classmethod
    def setUpClass(cls):
        cls.node = consul_node(args=["--probe-allow", "127.0.0.0/8"])
        cls.addClassCleanup(cls.node.close)
        cls.node.start()

    def put(self, path, body=None):
        answer = curl(self.node.consul + path, "-X", "PUT",
                      body=json.dumps(body).encode() if body else b"")
        self.assertEqual(answer.status, 200, answer.body)

    def register(self, name, **check):
        self.put("agent/service/register",
                 dict(Name=name, Port=80, Check=dict(check, CheckID=name, Status="passing")))

    def check(self, name):
        found, = curl(self.node.consul + "health/checks/" + name).json
        return found["Status"], found["Output"]

    def test_long_output_is_cut_once_and_between_characters(self):
        for name, front, kept in (("even", "", 4096), ("odd", "x", 4095)):
            with self.subTest(name):
                self.register(name, TTL="1h")
                output = (front + "\u00e4" * 5000).encode()
                self.put("agent/check/update/" + name,
                         dict(Status="critical", Output=output.decode()))
                self.assertEqual(self.check(name), ("critical", "%s ... (captured %d of %d bytes)"
                                                    % (output[:kept].decode(), kept, len(output))))

    def test_new_note_with_the_same_status_is_written_a_few_times(self):
        self.register("disk", TTL="1h")
        for note, shown in (("a", "a"), ("b", "b"), ("c", "c"), ("d", "c")):
            self.put("agent/check/pass/disk?note=" + note)
            self.assertEqual(self.check("disk"), ("passing", shown))
        self.put("agent/check/fail/disk?note=full")
        self.assertEqual(self.check("disk"), ("critical", "full"))

    def test_new_output_of_an_external_check(self):
        for output in ("one", "two"):
            self.put("catalog/register", dict(
                Node="far", Address="127.0.0.9", Service=dict(Service="far"),
                Check=dict(Name="far", ServiceID="far", Status="passing", Output=output)))
            self.assertEqual(self.check("far"), ("passing", output))

    def test_note_that_is_not_utf8(self):
        self.register("note", TTL="1h")
        self.put("agent/check/fail/note?note=a%FF%C3%A4%E2%82")
        self.assertEqual(self.check("note"), ("critical", "a\ufffd\u00e4\ufffd\ufffd"))
        self.put("agent/check/warn/note")       # The earlier output moves into the history.
        self.assertEqual(self.check("note"), ("warning", ""))

    def test_http_body_that_is_not_utf8(self):
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Latin1Error)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.register("page", HTTP="http://127.0.0.1:%d?x=1" % server.server_port,
                      Interval="100ms")
        self.addCleanup(self.put, "agent/service/deregister/page")
        wait_until(lambda: self.check("page")[0] == "critical", 10, "the check fails")
        self.assertIn("Output: /?x=1 d\ufffdfaillant", self.check("page")[1])

    def test_mcp_error_with_a_long_argument_name(self):
        params = dict(name="find_configs", arguments={"x" + "\u00e4" * 100: 1})
        answer = curl(self.node.url + "/mcp", "-H", "Content-Type: application/json",
                      body=json.dumps(dict(jsonrpc="2.0", id=1, method="tools/call",
                                           params=params)).encode())
        self.assertIn('"x%s"' % ("\u00e4" * 49),
                      json.loads(answer.body.decode())["result"]["content"][0]["text"])
