"""A check shows a response only from an address that its registrant may read."""
import concurrent.futures
import http.server
import subprocess
import threading
import unittest

import grpc

from lib.consul import consul_node
from lib.discovery import Request
from lib.fleet import SECONDS, ask
from lib.isolated import isolated
from lib.node import confman_only, wait_until

OTHER, ALLOWED = "10.9.0.2", "10.9.1.2"
BODY = "the private response"


class Handler(http.server.BaseHTTPRequestHandler):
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
    def call(self, user, method, path, body=None):
        status, answer, _ = ask(self.node.endpoint, method, path, body, user=user)
        self.assertLess(status, 300, answer)
        return answer

    def consul(self, user, method, path, body=None):
        status, answer = Request(self.node.consul_port, method, "/v1/" + path, body,
                                 self.tokens[user]).result()
        self.assertEqual(status, 200, answer)
        return answer

    def start(self):
        for address in OTHER, ALLOWED:
            subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
        target = Target(("", 0), Handler)
        threading.Thread(target=target.serve_forever, daemon=True).start()
        self.node = consul_node(args=["--bcrypt-cost", "4", "--probe-allow", "10.9.1.0/24"])
        self.enterContext(self.node)
        self.call(None, "PUT", "/v1/roles/web", dict(
            grants=[dict(services="default", prefix="web/", verbs=["write"])],
            permissions=[dict(right="readwrite", prefix="confman/%s/default//" % kind)
                         for kind in ("service", "health", "maintenance")]))
        for user in "root", "web":
            self.call(None, "PUT", "/v1/users/" + user, dict(roles=[user]))
            self.call(None, "POST", "/v1/users/%s?action=password" % user, dict(password="pw"))
        self.call(None, "POST", "/v3/auth/enable", {})
        self.tokens = {u: self.call(None, "POST", "/v1/login", dict(user=u, password="pw"))["token"]
                       for u in ("root", "web")}
        return target.server_port

    def register(self, way, user, name, address, url):
        if way in ("rest", "txn"):
            body = dict(service="web", id=name, host=address, port=1,
                        checks=[dict(http=url, interval_s=1, failures=1)])
            if way == "rest":
                self.call(user, "POST", "/v1/register", body)
            else:
                self.call(user, "POST", "/v1/txn", dict(changes=[dict(body, kind="register")]))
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
