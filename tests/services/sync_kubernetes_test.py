"""`confman sync kubernetes` against a stand-in for the API server, whose every response the test
chooses. sync_kubernetes.py runs it against the real one."""
import base64
import http.server
import json
import pathlib
import queue
import ssl
import threading
import unittest
import urllib.parse

import pytest

from lib.http_client import b64
from lib.node import Node, confman_only, make_certificate, wait_until
from lib.sync import SECONDS, Sync, endpoint_slice, hosts


class Request(http.server.BaseHTTPRequestHandler):
    """Waits until the test has answered it. The end of the connection ends the body."""

    def do_GET(self):
        self.query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query))
        self.ended = threading.Event()
        self.server.requests.put(self)
        self.ended.wait(SECONDS)

    def begin(self, status=200):
        self.send_response(status)
        self.end_headers()
        return self

    def event(self, kind, item, version):
        item = dict(item, metadata=dict(item.get("metadata", {}), resourceVersion=version))
        self.wfile.write(json.dumps({"type": kind, "object": item}).encode() + b"\n")

    def answer(self, status, body):
        text = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)
        self.ended.set()

    def page(self, *items, version="1", more=""):
        assert "watch" not in self.query, self.path
        self.answer(200, {"kind": "EndpointSliceList", "items": items,
                          "metadata": {"resourceVersion": version, "continue": more}})

    def finish(self):
        super().finish()
        try:
            self.connection.unwrap()
        except OSError:
            pass

    def log_message(self, *unused):
        pass


class ApiServer(http.server.ThreadingHTTPServer):
    def __init__(self, cert, key):
        super().__init__(("127.0.0.1", 0), Request)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(cert, key)
        context.load_verify_locations(cert)
        context.verify_mode = ssl.CERT_OPTIONAL
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.requests = queue.Queue()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def next(self):
        return self.requests.get(timeout=SECONDS)

    def __exit__(self, *unused):
        self.shutdown()
        self.server_close()


@confman_only
class SyncKubernetes(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(Node())
        self.folder = pathlib.Path(self.node.folder)
        self.api = self.enterContext(ApiServer(*make_certificate(self.node.folder)))
        (self.folder / "token").write_text("first\n")
        self.config = self.folder / "kubeconfig"
        self.write_config("tokenFile: token")

    def write_config(self, user, trust="certificate-authority: cert.pem", encoding="utf-8"):
        self.config.write_text(
            "current-context: c\r\ncontexts: [{name: c, context: {cluster: k, user: u}}]\r\n"
            "clusters: [{name: k, cluster: {server: 'https://127.0.0.1:%d/', %s}}]\r\n"
            "users: [{name: u, user: {%s}}]\r\n" % (self.api.server_port, trust, user), encoding)

    def start(self, *words):
        self.sync = self.enterContext(
            Sync(self.node, "kubernetes", "east", "--kubeconfig", self.config, *words))

    def expect(self, service, *addresses):
        self.sync.wait(lambda: hosts(self.node.rest, service) == sorted(addresses), service)

    def test_it_lists_watches_and_recovers(self):
        rest = self.node.rest
        rest.register("web", host="10.9.9.9", port=1, ttl_s=0)
        for service in ("web", "gone"):  # An earlier process has left these.
            rest.register(service, id="east:old-" + service, host="10.0.0.9", port=1, ttl_s=0,
                          tags=["sync-east"])
        rest.post("/v3/kv/put", {  # It ran on another host, and the instance has changed since.
            "key": b64("confman/service/default/web/10.5.5.5/east:web:shop:10.0.0.1:8080"),
            "value": b64('{"name": "web", "address": "10.0.0.8", "tags": ["sync-east"]}')})
        self.start("--from-namespace", "shop")
        first = self.api.next()
        self.assertEqual(first.path.split("?")[0],
                         "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices")
        self.assertEqual(first.query["labelSelector"], "confman/sync=true")
        self.assertEqual(first.headers["authorization"], "Bearer first")
        a, b = endpoint_slice("web", "a", ["10.0.0.1"]), endpoint_slice("web", "b", ["10.0.0.2"])
        first.page(a, more="p+/2")
        second = self.api.next()
        self.assertEqual(second.query["continue"], "p+/2")
        (self.folder / "token").write_text("second")
        second.answer(410, {"message": "the list has expired"})
        again = self.api.next()
        self.assertNotIn("continue", again.query)
        self.assertEqual(again.headers["authorization"], "Bearer second")
        # Half a list is not used.
        self.assertEqual(hosts(rest, "web"), ["10.0.0.8", "10.0.0.9", "10.9.9.9"])
        again.page(a, more="2")
        self.api.next().page(b, version="7")
        self.expect("web", "10.0.0.1", "10.0.0.2", "10.9.9.9")
        self.expect("gone")

        watch = self.api.next().begin()
        self.assertEqual(watch.query["resourceVersion"], "7")
        watch.event("DELETED", a, "8")
        self.expect("web", "10.0.0.2", "10.9.9.9")
        watch.event("BOOKMARK", {}, "20")
        watch.ended.set()
        watch = self.api.next().begin()
        self.assertEqual(watch.query["resourceVersion"], "20")
        watch.event("ERROR", {"code": 410, "message": "too old"}, "")
        watch.ended.set()
        self.api.next().answer(200, {})  # A proxy's response is not an empty list.
        again = self.api.next()
        self.assertEqual(hosts(rest, "web"), ["10.0.0.2", "10.9.9.9"])
        self.assertIn("not a list of EndpointSlices", self.sync.log)

        self.node.stop()
        again.page(a, version="30")
        self.sync.wait_for_log("cannot connect")
        self.node.start()
        self.expect("web", "10.0.0.1", "10.9.9.9")

    def test_what_an_endpoint_becomes(self):
        cert = base64.b64encode((self.folder / "cert.pem").read_bytes()).decode()
        self.write_config("client-certificate-data: %s, client-key: key.pem" % cert,
                          "certificate-authority-data: " + cert, "utf-16")
        self.start("--selector", "tier in (a,b)", "--service-name", "{namespace}-{service}",
                   "--kube-context", "c")
        ports = [{"name": "metrics", "port": 9090}, {"name": "http", "port": 80}]
        pod = {"addresses": ["10.0.0.1"], "zone": "z1", "targetRef": {"kind": "Pod", "name": "p"}}
        unready = {"addresses": ["10.0.0.2"], "conditions": {"ready": False}}
        request = self.api.next()
        self.assertTrue(request.connection.getpeercert())
        self.assertEqual(request.query["labelSelector"], "tier in (a,b)")
        request.page(
            endpoint_slice("web", "a", [pod, unready], ports=ports),
            endpoint_slice("web", "b", [pod], ports=ports),
            endpoint_slice("stats", "c", [pod], ports=ports, labels={"confman/port": "metrics"}),
            endpoint_slice("typo", "d", [pod], labels={"confman/port": "htp"}),
            endpoint_slice("bare", "e", ["0.0.0.0", "10.0.0.3"], ports=None))
        rest = self.node.rest
        self.sync.wait(lambda: "confman-sync" in rest.get("services"), "the last registration")
        self.assertEqual(hosts(rest, "shop-bare"), ["10.0.0.3"])
        web, = rest.get("services/shop-web")
        self.assertEqual((web["port"], web["zone"], web["tags"]), (80, "z1", ["sync-east"]))
        self.assertEqual(web["metadata"], {
            "kubernetes-namespace": "shop", "kubernetes-service": "web", "kubernetes-pod": "p",
            "port-http": "80", "port-metrics": "9090"})
        self.assertEqual([i["port"] for i in rest.get("services/shop-stats")], [9090])
        self.assertEqual(rest.get("services"),
                         ["confman-sync", "shop-bare", "shop-stats", "shop-web"])
        own, = rest.get("services/confman-sync:explain")
        self.assertEqual([check["ttl_s"] for check in own["checks"]], [120])
        self.assertIn("no port named htp", self.sync.log)
        self.assertIn("refuses a change of the service shop-bare", self.sync.log)

        watch = self.api.next().begin()
        watch.event("MODIFIED", endpoint_slice("stats", "c", [dict(pod, zone="z2")], ports=ports,
                                               labels={"confman/port": "metrics"}), "2")
        self.sync.wait(lambda: [i["zone"] for i in rest.get("services/shop-stats")] == ["z2"],
                       "the instance is updated")

    def wait_for_syncs_down(self, count):
        wait_until(lambda: self.node.rest.metric("confman_syncs_down") == count, SECONDS, "count")

    @pytest.mark.check
    def test_members_count_a_sync_that_is_not_current(self):
        rest = self.node.rest
        own = rest.post("register", {  # An earlier process has left it.
            "service": "confman-sync", "id": "east:confman-sync:process", "host": "10.0.0.9",
            "port": 0, "ttl_s": 3600, "tags": ["sync-east"]})["instance_id"]
        rest.post("heartbeat", {"instance_id": own, "status": "critical"})
        self.wait_for_syncs_down(1)
        self.start()
        self.api.next().answer(503, {})
        again = self.api.next()
        self.assertEqual(hosts(rest, "confman-sync"), [])
        again.page(endpoint_slice("web", "a", ["10.0.0.1"]))
        self.wait_for_syncs_down(0)
        self.assertEqual([i["id"] for i in rest.get("services/confman-sync?health=any")], [own])
        self.api.next().begin().event("ADDED", endpoint_slice("bad", "b", ["0.0.0.0"]), "2")
        self.sync.wait(lambda: "refuses a change of bad-shop" in self.node.cli.run(
            "service", "explain", "confman-sync").stdout, "the warning")
        self.wait_for_syncs_down(1)
        self.sync.__exit__()
        self.node.cli.must("sync", "remove", "east")
        self.wait_for_syncs_down(0)

    def test_a_key_for_some_services(self):
        cli = self.node.cli
        cli.must("role", "grant", "sync", "k-a", "--services", "default", "--verbs", "read,write")
        cli.must("service-account", "set", "sync", "--roles", "sync")
        key = cli.must("service-account", "key", "add", "sync").strip()
        cli.must("user", "add", "root:pw")
        cli.must("user", "grant-role", "root", "root")
        cli.must("auth", "enable")
        self.start("--token", key, "--service-name", "k-{service}")
        self.api.next().page(*(endpoint_slice(name, name, ["10.0.0.1"]) for name in "ba"))
        self.sync.wait_for_log("k-a: 1 registered")
        self.assertIn("refuses a change of the service k-b", self.sync.log)
        cli.must("service-account", "delete", "sync", user="root:pw")
        self.api.next().begin().event("MODIFIED", endpoint_slice("a", "a", []), "2")
        self.assertEqual(self.sync.process.wait(SECONDS), 1, self.sync.log)
        self.assertIn("no longer accepts the credential", self.sync.log)

    def test_it_verifies_the_server(self):
        self.write_config("token: t", "insecure-skip-tls-verify: false")
        self.start()
        self.sync.wait_for_log("certificate")
        self.assertTrue(self.api.requests.empty())

    def test_mistakes_are_named(self):
        def refusal(*words):
            return self.node.cli.expect(2, "sync", "kubernetes", "east", "--kubeconfig",
                                        self.config, *words).stderr
        self.assertIn("{service}", refusal("--service-name", "{name}"))
        self.assertIn("one namespace", refusal("--from-namespace", "a,b"))
        self.assertIn('no context "other"', refusal("--kube-context", "other"))
        for user, text in (("exec: {command: aws}", "exec is not supported"),
                           ("tokenFile: none", "cannot be read"), ('token: "a\\nb"', "one word")):
            self.write_config(user)
            self.assertIn(text, refusal())
