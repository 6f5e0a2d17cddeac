"""The mesh without Envoy: xDS with gRPC's own client and on the wire, its configs, its authority.
tests/mesh has the stories with Envoy."""
import base64
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import select
import signal
import socket
import socketserver
import ssl
import subprocess
import sys
import threading
import time
import unittest
import urllib.request

import grpc
import jwt
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from lib.etcd_api import pb
from lib.http2 import DATA, END_HEADERS, END_STREAM, HEADERS, PREFACE, frame, literal
from lib.mesh_kit import (CLUSTERS, ENDPOINTS, FAKE_ENVOY, LISTENERS, PATIENCE, ROUTES, Api, Stream,
                          field, seal_options, values)
from lib.node import ROOT, Node, ServerTest, confman_bin, confman_only, free_port, wait_until
from lib.seal import sealed_node
from lib.protocols import add_listeners
from lib.upgrade import started_old, upgrade

PEM = serialization.Encoding.PEM
SUBSETS = dict(v1=dict(tag="v1"), v2=dict(tag="v2"))


def ports(assignment):
    return sorted(values(assignment, 2, 2, 1, 1, 1, 3))


def split(table):
    return {values(c, 1)[0].decode().partition("#")[2]: values(c, 2, 1)[0]
            for c in values(table, 2, 3, 2, 3, 1)}


@confman_only
class Xds(ServerTest):
    def setUp(self):
        self.api = Api(self.node)

    def stream(self, *upstreams, **more):
        stream = Stream(grpc.insecure_channel(self.node.endpoint), upstreams, **more)
        self.addCleanup(stream.close)
        return stream

    def test_grpc_finds_a_service(self):
        port, app = free_port(), [sys.executable, ROOT + "/tests/mesh/rpc.py"]
        self.api.register("found", port)
        bootstrap = dict(node=dict(id="a"), xds_servers=[dict(
            server_uri=self.node.endpoint, channel_creds=[dict(type="insecure")],
            server_features=["xds_v3"])])
        with subprocess.Popen(app + ["plain", "here", str(port)]) as server, subprocess.Popen(
                app + ["call", "found"], stdout=subprocess.PIPE, text=True,
                env=dict(GRPC_XDS_BOOTSTRAP_CONFIG=json.dumps(bootstrap))) as client:
            try:
                wait_until(lambda: client.stdout.readline() == "here\n", PATIENCE, "an answer")
            finally:
                server.kill()
                client.kill()

    def test_too_many_services_end_the_stream(self):
        self.api.register("zzz", 7)
        for delta in (False, True):
            s = self.stream(delta=delta)
            got = s.fetch(ENDPOINTS, *(f"default/s{i}" for i in range(8191)), "default/zzz")
            self.assertEqual(ports(got["default/zzz"]), [7])
            with self.assertRaises(grpc.RpcError) as caught:
                s.fetch(ROUTES, "default/one-more")
            self.assertEqual(caught.exception.code().name, "RESOURCE_EXHAUSTED")
        self.assertIn("at most 8192 services", self.node.log_tail())
        with urllib.request.urlopen(self.node.url + "/metrics") as metrics:
            self.assertRegex(metrics.read(), rb"confman_xds_streams_refused_total [1-9]")

    def test_make_before_break(self):
        for delta in (False, True):
            name = f"order{delta:d}"
            full = "default/" + name
            self.api.register(name, 1, tags=["v1"])
            self.api.register(name, 2, tags=["v2"])
            self.api.configure("traffic", name, subsets=SUBSETS, routes=[dict(to=dict(v1=100))])
            s = self.stream(name, delta=delta)
            self.assertEqual(set(s.fetch(CLUSTERS)), {full, full + "#v1"})
            self.assertEqual(set(s.fetch(LISTENERS)), {full})
            s.fetch(ROUTES, full)
            self.api.configure("traffic", name, subsets=SUBSETS, routes=[dict(to=dict(v2=100))])
            self.assertEqual(set(s.take(CLUSTERS, acknowledge=False)),
                             {full + "#v2"} if delta else {full, full + "#v1", full + "#v2"})
            self.assertEqual(ports(s.fetch(ENDPOINTS, full + "#v2")[full + "#v2"]), [2])
            s.send(CLUSTERS)
            self.assertIn(b"#v2", s.take(ROUTES)[full])
            self.assertEqual(set(s.take(CLUSTERS)), set() if delta else {full, full + "#v2"})
            self.assertEqual(values(s.last, 6), [full.encode() + b"#v1"] if delta else [])

    def test_endpoints_that_are_costly_to_select_come_in_parts(self):
        for port in range(1, 131):
            self.api.register("costly", port)
        names, s = {f"default/costly#v{i}@tls" for i in range(4000)}, self.stream(delta=True)
        first = set(s.fetch(ENDPOINTS, *names))
        self.assertLess(len(first), len(names))
        self.assertEqual(first | set(s.take(ENDPOINTS)), names)

    def test_only_news_travels(self):
        s = self.stream("one", "two", delta=True)
        s.fetch(CLUSTERS)
        has = b"".join(field(5, field(1, *values(r, 3)), field(2, *values(r, 1)))
                       for r in values(s.last, 2))
        self.assertEqual(len(s.fetch(ENDPOINTS, "default/one", "default/two", "no name")), 2)
        self.assertEqual(values(s.last, 6), [b"no name"])
        self.api.register("Two", 7)
        self.assertEqual(list(s.take(ENDPOINTS)), ["default/two"])
        again = self.stream("one", "two", "three", delta=True)
        again.send(CLUSTERS, more=has)
        self.assertEqual(list(again.take(CLUSTERS)), ["default/three"])

    def test_large_answers_come_in_parts(self):
        self.api.register("parts", 1)
        names = {f"default/parts#{i:0120}" for i in range(8000)}
        s = self.stream(delta=True)
        first = s.fetch(ENDPOINTS, *names)
        self.assertLess(len(first), len(names))
        self.assertEqual({*first, *s.take(ENDPOINTS)}, names)

    def test_zones(self):
        ids = [self.api.register("zoned", port, zone=zone, ttl_s=3600)
               for port, zone in ((1, "a"), (2, "a"), (3, "b"))]
        self.api.register("zoned", 3, zone="b", id="twin")
        s = self.stream(zone="a")
        got = s.fetch(ENDPOINTS, "default/zoned")["default/zoned"]
        self.assertEqual((ports(got), values(got, 2, 5)), ([1, 2, 3], [0, 1]))
        self.api.post("/v1/heartbeat", instance_id=ids[0], status="critical")
        got = s.take(ENDPOINTS)["default/zoned"]
        home, away = values(got, 2, 3, 1)
        self.assertEqual((round(100 * home / (home + away)), values(got, 2, 5)), (70, [0, 0]))
        self.api.configure("traffic", "zoned", zones="only")
        self.assertEqual(ports(s.take(ENDPOINTS)["default/zoned"]), [2])

    def test_host_names(self):
        """All names are settled without asking a name server."""
        for port, host in ((1, "localhost"), (2, "127.0.0.1"), (3, "x" * 64)):
            self.api.register("named", port, host=host)
        self.api.register("named", 2, host="2130706433", id="twin")     # 127.0.0.1
        got = self.stream().fetch(ENDPOINTS, "default/named")["default/named"]
        self.assertEqual((ports(got), set(values(got, 2, 2, 1, 1, 1, 2))), ([1, 2], {b"127.0.0.1"}))
        with urllib.request.urlopen(self.node.url + "/metrics") as answer:
            self.assertIn(b"\nconfman_xds_unresolved_hosts 1\n", answer.read())

    def test_only_tls(self):
        self.api.register("closed", 1, metadata=dict(mesh_port="2"))
        s = self.stream()
        names = "default/closed", "default/closed@tls"
        self.assertEqual([ports(r) for r in s.fetch(ENDPOINTS, *names).values()], [[1], [2]])
        self.api.configure("traffic", "closed", tls="only")
        self.assertEqual({n: ports(r) for n, r in s.take(ENDPOINTS).items()}, {names[0]: []})

    def test_bad_configs_are_refused(self):
        def put(key, value, query=""):
            return self.api.ask("PUT", f"/v1/config/mesh/{key}?environment=mesh{query}",
                                dict(value=value))
        self.api.register("strict", 1, tags=["v1"])
        key = "traffic/default/strict"
        status, answer = put(key, dict(subsets=SUBSETS, pik=1,
                                       routes=[dict(to=dict(v1=90), timeout_ms=0), {}]))
        self.assertEqual((status, [e["pointer"] for e in answer["errors"]]),
                         (422, ["/pik", "/routes/0/timeout_ms", "/routes/0/to", "/routes/1"]))
        for to in ("v2", "nobody"):
            nowhere = dict(subsets=SUBSETS, routes=[dict(to={"v1": 90, to: 10})])
            self.assertEqual(put(key, nowhere)[1]["code"], "route_nowhere")
            self.assertLess(put(key, nowhere, "&force=true")[0], 300)
        self.assertEqual(put("traffic/strict", {})[0], 422)
        put(key, dict(protocol="tcp"))
        status, answer = put("callers/default/strict",
                             dict(allow=[{"from": ["web"], "paths": ["/a"]}]))
        self.assertIn("tcp", str(answer["errors"]))

    @pytest.mark.check
    def test_a_bad_config_past_the_checks(self):
        """Before cluster version 33, writes through etcd's API were not validated."""
        self.node = self.enterContext(started_old(Node()))
        self.api = Api(self.node)
        self.api.register("past", 1, tags=["v1"])
        v2 = self.api.register("past", 2, tags=["v2"])
        self.api.configure("traffic", "past", subsets=SUBSETS, routes=[dict(to=dict(v1=90, v2=10))])
        for kind in ("traffic", "callers"):
            self.api.cli("put", f"confman/config/mesh/mesh/{kind}/default/past", "{", check=True)
        upgrade(self.node)
        s = self.stream()
        self.assertEqual(split(s.fetch(ROUTES, "default/past")["default/past"]), dict(v1=90, v2=10))
        self.assertIn("INVALID   mesh/traffic/default/past version 2",
                      self.api.cli("mesh", "status").stdout)
        self.assertEqual(self.api.cli("mesh", "explain", "web", "past").returncode, 1)
        self.api.post("/v1/deregister", instance_id=v2)
        self.assertEqual(list(split(s.take(ROUTES)["default/past"])), ["v1"])

    def test_a_rejection_is_shown_with_its_config(self):
        s = self.stream("picky", "other")
        s.fetch(CLUSTERS)
        self.api.configure("traffic", "picky", pick="hash")
        s.take(CLUSTERS, acknowledge=False)
        s.send(CLUSTERS, error="no rings here")
        shown, = wait_until(lambda: self.api.overview()["rejections"], PATIENCE, "it is shown")
        self.assertEqual([shown[k] for k in ("config", "version", "client", "reason")],
                         ["mesh/traffic/default/picky", 1, "test-1", "no rings here"])
        self.assertIn("default/tester -> default/other", self.api.cli("mesh", "status").stdout)
        self.api.configure("traffic", "picky")
        s.take(CLUSTERS)
        wait_until(lambda: not self.api.overview()["rejections"], PATIENCE, "it is gone")

    def test_a_rejection_does_not_blame_a_shorter_name(self):
        s = self.stream("cart", "cart-api")
        s.fetch(CLUSTERS)
        self.api.configure("traffic", "cart-api", pick="hash")
        s.take(CLUSTERS, acknowledge=False)
        s.send(CLUSTERS, error="Error adding/updating cluster(s) default/cart-api: no rings")
        shown = wait_until(lambda: self.api.overview()["rejections"], PATIENCE, "it is shown")
        self.assertEqual([one["config"] for one in shown], ["mesh/traffic/default/cart-api"])
        self.api.configure("traffic", "cart-api")
        s.take(CLUSTERS)
        wait_until(lambda: not self.api.overview()["rejections"], PATIENCE, "it is gone")

    def test_bad_requests_end_the_stream(self):
        for upstreams, names, why in ((["a b"], [], "upstreams must"), ([], ["x" * 513], "512"),
                                      (map(str, range(1025)), [], "1024"),
                                      ([], map(str, range(8193)), "8192")):
            with self.assertRaisesRegex(grpc.RpcError, why):
                self.stream(*upstreams).fetch(ENDPOINTS, *names)

    def test_options_of_the_sidecar_are_not_dropped(self):
        register = ["service", "register", "direct", "0"]
        self.assertEqual(self.api.cli(*register, "--mesh-port", "9").returncode, 2)
        self.api.cli(*register, "--metadata", "mesh_port=9", check=True)

    def test_explain(self):
        for key, value in (("shop/*", dict(allow=[{"from": ["web"], "paths": ["/v1/*"]}])),
                           ("shop/pay", {"try": []})):
            self.api.must("PUT", f"/v1/config/mesh/callers/{key}?environment=mesh",
                          dict(value=value))
        self.assertEqual(self.api.cli("mesh", "explain", "web", "shop/pay", "GET", "/v1/x").stdout,
                         "allowed by rule 0 of mesh/callers/shop/*, version 1\n"
                         "try: refused: no rule of mesh/callers/shop/pay, version 1, matches\n")


def new_request(curve=ec.SECP256R1):
    key = ec.generate_private_key(curve())
    wish = x509.SubjectAlternativeName([x509.DNSName("wished.svc")])
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    request = request.add_extension(wish, False).sign(key, hashes.SHA256())
    return key, request.public_bytes(PEM).decode()


@confman_only
class EarlyConnections(unittest.TestCase):
    """A restarted member accepts connections before its log has replayed the creation of the CA.
    Deleting and restoring the CA's record gives the same order without a race."""

    def test_clients_reconnect_to_show_their_certificate(self):
        for threads in "0", "2":
            with self.subTest(threads=threads):
                node = Node(tls=True)
                self.addCleanup(node.close)
                node.args = seal_options(node.folder) + ["--network-threads", threads]
                self.check(node.start())

    def test_public_requests_are_answered(self):
        def connect(api):
            link = http.client.HTTPSConnection("127.0.0.1", node.ports[api], timeout=PATIENCE,
                                               context=context)
            self.addCleanup(link.close)
            link.connect()
            return link

        def status(link, path, body):
            link.request("POST" if body else "GET", path, body,
                         {"Content-Type": "application/json"})
            with link.getresponse() as answer:
                return answer.status
        node = Node(tls=True)
        self.addCleanup(node.close)
        node.args = seal_options(node.folder)
        add_listeners(node)
        root, context = Api(node.start()), ssl.create_default_context(cafile=node.cert)
        root.enable_auth()
        requests = [("rest", "/v1/seal/unseal", '{"share": "AAAA"}'), ("rest", "/v1/me", None),
                    ("rest", "/v3/auth/status", "{}"), ("rest", "/v3/kv/range", '{"key": "YQ=="}'),
                    ("consul", "/v1/status/leader", None), ("consul", "/v1/status/peers", None),
                    ("consul", "/v1/status/leader?token=wrong", None),
                    ("consul", "/v1/catalog/datacenters", None)]
        early = [(connect(api), path, body) for api, path, body in requests]
        filtered = connect("consul")
        root.post("/v1/mesh/init")
        self.assertEqual([status(*request) for request in early],
                         [status(connect(api), path, body) for api, path, body in requests])
        self.assertEqual(status(filtered, "/v1/catalog/services", None), 500)

    def check(self, node):
        def status(link, method="GET", path="/v1/services/web", body=None, **headers):
            link.request(method, path, body, headers)
            with link.getresponse() as answer:
                answer.read()
                return answer.status

        def grpc_status():
            return channel.unary_unary("/etcdserverpb.KV/Range").future(
                field(1, "private"), timeout=PATIENCE).code().name
        root, folder = Api(node), pathlib.Path(node.folder, "web")
        root.enable_auth()
        root.post("/v1/mesh/init")
        root.post("/v1/mesh/admit", service="web")
        root.cli("service", "certificate", "--service=web", "--once", "--dir", folder, check=True)
        chain, key = folder / "now/identity.pem", folder / "now/identity.key"
        [ca] = root.post("/v3/kv/deleterange", prev_kv=True,
                         key=base64.b64encode(b"confman/mesh/root").decode())["prev_kvs"]
        web, operator, person = Api(node, None, (chain, key)).connect(), root.connect(), \
            root.connect()
        for link in web, operator, person:
            self.addCleanup(link.close)
            self.assertEqual(status(link), 401)
        channel = self.enterContext(grpc.secure_channel(node.endpoint, grpc.ssl_channel_credentials(
            pathlib.Path(node.cert).read_bytes(), key.read_bytes(), chain.read_bytes())))
        self.assertEqual(grpc_status(), "INVALID_ARGUMENT")
        context, session = web.sock.context, web.sock.session
        root.post("/v3/kv/put", key=ca["key"], value=ca["value"])

        self.assertEqual(status(web), 503)
        self.assertIsNone(web.sock)
        web.sock = context.wrap_socket(socket.create_connection(("127.0.0.1", node.port), PATIENCE),
                                       server_hostname="127.0.0.1", session=session)
        self.assertEqual(status(web), 200)
        self.assertEqual(grpc_status(), "UNAVAILABLE")
        wait_until(lambda: grpc_status() == "PERMISSION_DENIED", PATIENCE, "gRPC has a user")
        self.assertEqual(status(operator, Authorization="Bearer " + root.token), 200)
        self.assertIsNotNone(operator.sock)
        self.assertEqual(status(person, "POST", "/v3/auth/authenticate",
                                json.dumps(dict(name="root", password="secret"))), 200)


@confman_only
class Authority(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = Node(tls=True)
        cls.folder = pathlib.Path(cls.node.folder)
        cls.kubernetes = ec.generate_private_key(ec.SECP256R1())
        (cls.folder / "sa.pub").write_bytes(cls.kubernetes.public_key().public_bytes(
            PEM, serialization.PublicFormat.SubjectPublicKeyInfo))
        cls.node.args = seal_options(cls.folder) + ["--mesh-kubernetes-keys", cls.folder / "sa.pub"]
        cls.addClassCleanup(cls.node.close)
        cls.root, cls.nobody = Api(cls.node.start()), Api(cls.node)
        cls.root.enable_auth()
        cls.root.post("/v1/mesh/init", domain="test.confman")

    def admit(self, service, **more):
        return self.root.post("/v1/mesh/admit", service=service, **more)["token"]

    def certify(self, service, *more):
        return self.nobody.cli("service", "certificate", "--service", service, "--once",
                               "--dir", self.folder / service, *more)

    def join(self, service, **more):
        (self.folder / "token").write_text(self.admit(service, **more) + "\r\n", "utf-16")
        done = self.certify(service, "--join-file", self.folder / "token")
        self.assertEqual(done.returncode, 0, done.stderr)
        now = self.folder / service / "now"
        return Api(self.node, identity=(now / "identity.pem", now / "identity.key"))

    def refused(self, why, api=None, **body):
        status, answer = (api or self.nobody).ask("POST", "/v1/mesh/certificate",
                                                  dict(dict(csr=new_request()[1]), **body))
        self.assertIn(why, answer.get("detail", ""))
        return status

    def verify(self, chain, trust):
        """What OpenSSL says of it."""
        (self.folder / "trust.pem").write_text(trust["roots"] + trust["crl"])
        return subprocess.run(["openssl", "verify", "-crl_check", "-x509_strict", "-CAfile",
                               self.folder / "trust.pem", "-untrusted", chain, chain], text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT).stdout

    def trust(self):
        return self.nobody.must("GET", "/v1/mesh/trust")

    def test_a_renewal_does_not_need_the_password(self):
        with sealed_node() as node:
            def cli(line):
                subprocess.run([confman_bin(), *line.split(), "--endpoint", node.endpoint],
                               cwd=node.folder, check=True, capture_output=True)

            for line in ("user add root:pw", "user grant-role root root", "auth enable"):
                cli(line)
            cli("mesh init --user root:pw")
            cli("mesh admit web --user root:pw")
            chains = set()
            for password in "pw", "outdated":
                cli("service certificate --service web --once --dir web --user root:" + password)
                chains.add(pathlib.Path(node.folder, "web/now/identity.pem").read_text())
            self.assertEqual(len(chains), 2)

    def test_an_error_after_the_admission_says_so_and_can_be_retried(self):
        alarm = dict(alarm="NOSPACE", memberID="5")
        self.root.post("/v3/maintenance/alarm", action="ACTIVATE", **alarm)
        _, problem = self.root.ask("POST", "/v1/mesh/admit", dict(service="partial"))
        self.root.post("/v3/maintenance/alarm", action="DEACTIVATE", **alarm)
        role = self.root.must("GET", "/v1/roles/mesh:default%2Fpartial")
        self.assertIn("the service is admitted", str(problem))
        self.join("partial")
        self.assertEqual(self.root.must("GET", "/v1/roles/mesh:default%2Fpartial"), role)

    def test_proofs(self):
        late = self.admit("payments", ttl_s=1, uses=1000)
        token, (key, csr) = self.admit("web"), new_request()
        self.assertEqual(self.refused("another service", service="payments", token=token), 403)
        self.refused("P-256", service="web", token=token, csr=new_request(ec.SECP384R1)[1])
        self.refused("unknown", service="web", token="cmj_x")
        self.refused("join token", service="web")
        self.refused("not admitted", self.root, service="stranger")
        for _ in "the answer may be lost", "and asked for again":
            got = self.nobody.post("/v1/mesh/certificate", service="web", token=token, csr=csr)
        self.refused("used up", service="web", token=token)
        names = x509.load_pem_x509_certificate(got["chain"].encode()).extensions
        self.assertEqual(
            [n.value for n in names.get_extension_for_class(x509.SubjectAlternativeName).value],
            ["spiffe://test.confman/ns/default/svc/web", "web.svc"])
        signature = key.sign(csr.encode(), ec.ECDSA(hashes.SHA256()))
        old = dict(chain=got["chain"], signature=base64.b64encode(signature).decode())
        self.nobody.post("/v1/mesh/certificate", service="web", old=old, csr=csr)
        self.refused("not signed", service="web", old=old)
        self.refused("another service", service="payments", old=old, csr=csr)
        self.root.cli("mesh", "remove", "web", check=True)
        self.refused("not admitted", service="web", old=old, csr=csr)
        body = dict(service="payments", token=late, csr=csr)
        wait_until(lambda: "expired" in str(self.nobody.ask("POST", "/v1/mesh/certificate", body)),
                   PATIENCE, "the token expires")

    def test_tokens_of_pods(self):
        def token(key=self.kubernetes, **claims):
            usual = dict(sub="system:serviceaccount:shop:cart", aud=["test.confman"],
                         exp=int(time.time()) + 600)
            return dict(service="shop/cart", token=jwt.encode({**usual, **claims}, key, "ES256"))
        self.admit("shop/cart")
        self.nobody.post("/v1/mesh/certificate", csr=new_request()[1], **token())
        self.refused("signed", **token(new_request()[0]))
        self.refused("audience", **token(aud="other"))
        self.refused("expired", **token(exp=1000))
        self.refused("another", **token(sub="system:serviceaccount:default:cart"))

    def test_the_certificate_is_a_login(self):
        self.root.must("PUT", "/v1/environments/prod", {})
        mine = self.join("mine", environment="prod")
        for owner, status in (("mine", 200), ("mine2", 403)):
            path = f"/v1/config/{owner}/a?environment=prod"
            self.root.must("PUT", path, dict(value=1))
            self.root.cli("secret", "put", owner + "/db", "a=b", check=True)
            self.assertEqual(mine.ask("GET", path)[0], status)
            self.assertEqual(mine.ask("GET", f"/v1/secrets/{owner}/db")[0], status)
            self.assertEqual(mine.ask("POST", "/v1/register", dict(service=owner, port=1))[0] < 300,
                             status == 200)
        self.assertEqual(self.refused("right to write", mine, service="payments"), 403)

    def foreign(self, subject):
        files = self.folder / "foreign.pem", self.folder / "foreign.key"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", subject,
                        "-addext", "subjectAltName=URI:spiffe://test.confman/ns/default/svc/copied",
                        "-out", files[0], "-keyout", files[1]], check=True, capture_output=True)
        return Api(self.node, identity=files)

    def test_a_forged_certificate_gets_no_request_through(self):
        """The core judges it after the handshake, when its first request has come already."""
        forged = self.foreign("/O=confman mesh/CN=root")
        forged.token = self.root.token
        with self.assertRaises(OSError):
            forged.ask("PUT", "/v1/config/forged", dict(value=1))
        self.assertEqual(self.root.ask("GET", "/v1/config/forged")[0], 404)
        self.assertIn("not from this mesh's authority", self.node.log_tail())

    def test_a_broken_record_does_not_skip_the_judgement(self):
        """One segment has the handshake's end, a request, and a record that cannot be read."""
        context = ssl.create_default_context(cafile=self.node.cert)
        context.load_cert_chain(*self.foreign("/O=confman mesh/CN=root").identity)
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = context.wrap_bio(incoming, outgoing, server_hostname="localhost")
        with socket.create_connection(("127.0.0.1", self.node.port), PATIENCE) as s:
            while not tls.version():
                try:
                    tls.do_handshake()
                except ssl.SSLWantReadError:
                    s.sendall(outgoing.read())
                    incoming.write(s.recv(65536))
            tls.write(b"PUT /v1/keys/unjudged HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n"
                      b"Authorization: Bearer %s\r\n\r\nv" % self.root.token.encode())
            s.sendall(outgoing.read() + b"\x17\x03\x03\x00\x20" + bytes(32))
            while s.recv(65536):
                pass
        self.root.must("PUT", "/v1/config/behind-it", dict(value=1))
        self.assertEqual(self.root.ask("GET", "/v1/keys/unjudged")[0], 404)

    def test_handshakes_beside_requests(self):
        """Handshakes have other threads, which must not touch the mesh's state: see make race."""
        mine = self.join("busy")
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            told = pool.map(lambda _: mine.ask("GET", "/v1/mesh")[0], range(64))
            self.assertEqual(set(told), {200})

    def test_other_authorities_name_no_service(self):
        own = self.join("copied")
        with self.assertRaises(OSError):
            self.foreign("/O=confman mesh/CN=root").overview()
        self.assertEqual(self.foreign("/CN=root").ask("GET", "/v1/mesh")[0], 401)
        other, before = self.foreign("/CN=mesh:default\\/copied"), self.node.args
        self.node.stop()
        try:
            self.node.args = before + ["--client-cert-auth", "--trusted-ca-file", other.identity[0]]
            self.node.ready = lambda: self.certify("copied").returncode == 0
            self.node.start()
            self.assertEqual([a.ask("GET", "/v1/mesh")[0] for a in (own, other)], [200, 401])
        finally:
            self.node.stop()
            self.node.args = before
            del self.node.ready
            self.node.start()

    def channel(self, identity):
        files = [pathlib.Path(self.node.cert), *reversed(identity)]
        login = grpc.ssl_channel_credentials(*[f.read_bytes() for f in files])
        return grpc.secure_channel(self.node.endpoint, login)

    def stream(self, identity=(), **more):
        stream = Stream(self.channel(identity), **more)
        self.addCleanup(stream.close)
        return stream

    def test_streams_follow_rights(self):
        with self.assertRaisesRegex(grpc.RpcError, "user name is empty"):
            self.stream().fetch(CLUSTERS)
        self.root.register("seen", 5)
        s, name = self.stream(self.join("viewer").identity), "mesh:default/viewer"
        self.assertEqual(ports(s.fetch(ENDPOINTS, "default/seen")["default/seen"]), [5])
        self.root.post("/v3/auth/user/revoke", name=name, role=name)
        self.assertEqual(ports(s.take(ENDPOINTS)["default/seen"]), [])
        self.assertEqual(self.root.overview()["denied"][0]["service"], "default/seen")
        self.root.post("/v1/mesh/remove", service="viewer")
        with self.assertRaisesRegex(grpc.RpcError, "permission denied"):
            s.take(ENDPOINTS)

    def test_revoking(self):
        api = self.join("stolen")
        s = self.stream(api.identity)
        s.fetch(CLUSTERS)
        self.assertIn("OK", self.verify(api.identity[0], self.trust()))
        serial = x509.load_pem_x509_certificate(api.identity[0].read_bytes()).serial_number
        self.root.cli("mesh", "revoke", f"{serial:X}", check=True)
        self.assertIn("not a region", self.root.cli("mesh", "revoke", "a" * 32, "--local").stderr)
        self.assertIn("revoked", self.verify(api.identity[0], self.trust()))
        self.assertRaises(OSError, api.overview)
        self.assertIn("was revoked", self.certify("stolen").stderr)
        with self.assertRaisesRegex(grpc.RpcError, "UNAVAILABLE|UNAUTHENTICATED"):
            s.take(CLUSTERS)

    def test_a_revoked_certificate_gets_no_later_change_or_lock(self):
        identity = self.join("waiter").identity
        self.root.post("/v3/auth/user/grant", user="mesh:default/waiter", role="root")
        for lease in 71, 72:
            self.root.post("/v3/lease/grant", ID=lease, TTL=600)
        held = self.root.post("/v3/lock/lock", name="bA==", lease=71)["key"]
        channel = self.enterContext(self.channel(identity))
        create = pb.WatchRequest(create_request=dict(key=b"l/", range_end=b"l0"))
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch",
                                      response_deserializer=pb.WatchResponse.FromString)(
            iter([create.SerializeToString()]), timeout=PATIENCE)
        self.assertTrue(next(watch).created)
        lock = channel.unary_unary("/v3lockpb.Lock/Lock").future(
            pb.LockRequest(name=b"l", lease=72).SerializeToString(), timeout=PATIENCE)
        self.assertTrue(next(watch).events)  # The waiter is in the queue.
        serial = x509.load_pem_x509_certificate(identity[0].read_bytes()).serial_number
        Api(self.node, identity=identity).post("/v1/mesh/revoke", serial=f"{serial:032x}")
        self.root.post("/v3/lock/unlock", key=held)
        with self.assertRaisesRegex(grpc.RpcError, "UNAVAILABLE"):
            for response in watch:
                self.assertFalse(response.events)
        self.assertIn(lock.code().name, ("UNAVAILABLE", "UNAUTHENTICATED"))

    def test_rotation_to_a_root_key_outside(self):
        chain, left = self.join("turning").identity[0], self.join("left")
        key = self.folder / "root.key"
        for begin in (["rotate", "--root-key-out", key], ["renew", "--root-key", key]):
            for step in (begin, ["rotate", "--force"], ["rotate", "--force"]):
                before = self.trust()
                self.root.cli("mesh", *step, check=True)
                self.assertIn("OK", self.verify(chain, self.trust()))
                self.certify("turning").check_returncode()
                self.assertIn("OK", self.verify(chain, before))
        self.assertEqual(self.trust()["roots"].count("BEGIN"), 1)
        self.assertRaises(OSError, left.overview)
        self.assertIn("kept outside", self.root.cli("mesh", "renew").stderr)
        self.assertIn("not the private key",
                      self.root.cli("mesh", "renew", "--root-key", self.node.key).stderr)

    def test_keys_outlive_a_rotation_of_the_seal(self):
        def seal():
            key = base64.b64encode(b"confman/seal").decode()
            return int(self.root.post("/v3/kv/range", key=key)["kvs"][0]["version"])
        before = seal()
        self.root.cli("seal", "rotate", check=True)
        wait_until(lambda: seal() == before + 2, PATIENCE, "the old key of the seal is gone")
        self.join("resealed")

    def test_a_sidecar_without_envoy(self):
        done = self.nobody.cli("service", "sidecar", "--service", "a", "--upstream", "b",
                               "--envoy", self.folder / "none",
                               env=dict(os.environ, XDG_STATE_HOME=self.folder))
        self.assertEqual(done.returncode, 127)
        self.assertIn("envoyproxy.io", done.stderr)


@confman_only
def test_the_audit_log_names_xds(tmp_path):
    log = tmp_path / "audit.log"
    with (Node(args=["--audit-log", log]) as node, grpc.insecure_channel(node.endpoint) as channel,
          contextlib.closing(Stream(channel)) as stream, pytest.raises(grpc.RpcError)):
        stream.fetch(CLUSTERS, "a" * (5 << 20))
    assert [json.loads(line)["door"] for line in log.read_text().splitlines()] == ["xds"]


class RefusingProxy(socketserver.BaseRequestHandler):
    """Passes HTTP/2 frames on to a member, but answers heartbeats with the status `refusal`.
    With 429, also refuses the first deregistration."""

    def read(self, count):
        return self.request.recv(count, socket.MSG_WAITALL) if count else b""

    def handle(self):
        with socket.create_connection(("127.0.0.1", self.server.member_port)) as member:
            member.sendall(self.read(len(PREFACE)))
            # Exchange SETTINGS first. A refusal that overtook the member's is a protocol error.
            head = self.read(9)
            member.sendall(head + self.read(int.from_bytes(head[:3], "big")))
            self.request.sendall(member.recv(1 << 20))
            while self.relay(member):
                pass

    def relay(self, member):
        if member in select.select([member, self.request], [], [])[0]:
            self.request.sendall(data := member.recv(1 << 20))
            return data
        head = self.read(9)
        payload = self.read(int.from_bytes(head[:3], "big"))
        if b'"instance_id"' in payload and b'"status"' in payload:
            self.request.sendall(
                frame(HEADERS, END_HEADERS | END_STREAM, int.from_bytes(head[5:], "big"),
                      literal(b":status", b"%d" % self.server.refusal)))
            self.server.refused = True
        elif payload.startswith(b'{"instance_id"') and self.server.limits_deregistration:
            stream = int.from_bytes(head[5:], "big")
            self.server.limits_deregistration = False
            self.request.sendall(frame(HEADERS, END_HEADERS, stream, literal(b":status", b"429"))
                                 + frame(DATA, END_STREAM, stream, b'{"code":"rate_limited"}'))
        else:
            member.sendall(head + payload)
        return head


@confman_only
@pytest.mark.parametrize("refusal", [429, 502])
def test_a_sidecar_deregisters_after_a_temporary_refusal(tmp_path, refusal):
    with contextlib.ExitStack() as stack:
        api = Api(stack.enter_context(Node(args=seal_options(tmp_path))))
        api.post("/v1/mesh/init", domain="test.confman")
        api.post("/v1/mesh/admit", service="web")
        proxy = stack.enter_context(
            socketserver.ThreadingTCPServer(("127.0.0.1", 0), RefusingProxy))
        proxy.member_port, proxy.refusal, proxy.refused = api.node.port, refusal, False
        proxy.limits_deregistration = refusal == 429
        threading.Thread(target=proxy.serve_forever, args=(0.05,), daemon=True).start()
        stack.callback(proxy.shutdown)
        application = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        envoy, mesh_port = tmp_path / "envoy", free_port()
        envoy.write_text(FAKE_ENVOY % (sys.executable, mesh_port))
        envoy.chmod(0o700)
        sidecar = stack.enter_context(subprocess.Popen(
            [confman_bin(), "service", "sidecar", "--service", "web", "--host", "127.0.0.1",
             "--port", str(application.getsockname()[1]), "--mesh-port", str(mesh_port),
             "--envoy", envoy, "--dir", tmp_path / "web",
             "--endpoint", "%s:%d" % proxy.server_address]))
        stack.callback(sidecar.terminate)
        wait_until(lambda: proxy.refused, PATIENCE, "a heartbeat")
        sidecar.terminate()
        sidecar.send_signal(signal.SIGINT)  # A second signal skips the drain.
        sidecar.wait(PATIENCE)
        assert not proxy.limits_deregistration
        assert api.must("GET", "/v1/services/web?health=any") == []
