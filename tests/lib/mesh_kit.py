"""What the tests of the mesh share: its REST API, and an xDS client that shows each response."""
import http.client
import json
import os
import queue
import ssl
import subprocess

from lib.node import confman_bin

ADS = "/envoy.service.discovery.v3.AggregatedDiscoveryService/"
CLUSTERS = "type.googleapis.com/envoy.config.cluster.v3.Cluster"
ENDPOINTS = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"
LISTENERS = "type.googleapis.com/envoy.config.listener.v3.Listener"
ROUTES = "type.googleapis.com/envoy.config.route.v3.RouteConfiguration"
PATIENCE = 60

# Accepts every configuration, and answers 200 on the admin socket and the mesh port.
FAKE_ENVOY = """#!%s
import http.server, socketserver, sys, threading
class Ready(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b"HTTP/1.1 200 OK\\r\\nContent-Length: 0\\r\\n\\r\\n")
    do_POST = do_GET
if "serve" in sys.argv:
    mesh = http.server.HTTPServer(("127.0.0.1", %d), Ready)
    threading.Thread(target=mesh.serve_forever).start()
    socketserver.UnixStreamServer("admin.sock", Ready).serve_forever()
"""


def seal_options(folder):
    path = os.path.join(folder, "seal.key")
    with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "w") as f:
        f.write(os.urandom(32).hex())
    return ["--seal-key-file", path]


class Api:
    """identity: the files of a certificate and its key."""

    def __init__(self, node, token=None, identity=None):
        self.node, self.token, self.identity = node, token, identity

    def connect(self):
        if not self.node.cert:
            return http.client.HTTPConnection(self.node.endpoint, timeout=PATIENCE)
        context = ssl.create_default_context(cafile=self.node.cert)
        if self.identity:
            context.load_cert_chain(*self.identity)
        return http.client.HTTPSConnection(self.node.endpoint, timeout=PATIENCE, context=context)

    def ask(self, method, path, body=None):
        link = self.connect()
        try:
            link.request(method, path, None if body is None else json.dumps(body),
                         {"Authorization": "Bearer " + self.token} if self.token else {})
            answer = link.getresponse()
            return answer.status, json.loads(answer.read() or "{}")
        finally:
            link.close()

    def must(self, method, path, body=None):
        status, answer = self.ask(method, path, body)
        assert status < 300, (path, status, answer)
        return answer

    def post(self, path, **body):
        return self.must("POST", path, body)

    def overview(self):
        return self.must("GET", "/v1/mesh")

    def register(self, service, port, **more):
        fields = dict(dict(host="127.0.0.1", ttl_s=0), **more)
        return self.post("/v1/register", service=service, port=port, **fields)["instance_id"]

    def configure(self, kind, service, **value):
        return self.must("PUT", f"/v1/config/mesh/{kind}/default/{service}?environment=mesh",
                         dict(value=value))

    def cli(self, *words, **more):
        options = ["--endpoint", self.node.url, "--timeout", str(PATIENCE)]
        options += ["--cacert", self.node.cert] if self.node.cert else []
        options += ["--token", self.token] if self.token else []
        return subprocess.run([confman_bin(), *words, *options], capture_output=True, text=True,
                              timeout=2 * PATIENCE, **more)

    def enable_auth(self):
        """Goes on as root, with a key that outlives restarts."""
        self.post("/v3/auth/user/add", name="root", password="secret")
        self.post("/v3/auth/role/add", name="root")
        self.post("/v3/auth/user/grant", user="root", role="root")
        self.must("PUT", "/v1/service-accounts/operator", dict(roles=["root"]))
        made = self.cli("service-account", "key", "add", "operator", "--output", "json")
        self.post("/v3/auth/enable")
        self.token = json.loads(made.stdout)["key"]


def field(number, *parts):
    body = b"".join(p.encode() if isinstance(p, str) else p for p in parts)
    head, n = [number << 3 | 2], len(body)
    while n >= 128:
        head.append(n & 127 | 128)
        n >>= 7
    return bytes(head + [n]) + body


def read_varint(data, at):
    end = next(i for i in range(at, len(data)) if data[i] < 128) + 1
    return sum((b & 127) << 7 * i for i, b in enumerate(data[at:end])), end


def values(data, number, *deeper):
    """The numbers or bytes at a path of field numbers."""
    found, at = [], 0
    while at < len(data):
        tag, at = read_varint(data, at)
        value, at = read_varint(data, at)
        if tag & 7 == 2:
            value, at = data[at:at + value], at + value
        if tag >> 3 == number:
            found += values(value, *deeper) if deeper else [value]
    return found


def struct(members):
    return b"".join(field(1, field(1, name),
                          field(2, field(5, struct(v)) if isinstance(v, dict)
                                else b"\x20\x01" if v is True else field(3, v)))
                    for name, v in members.items())


class Stream:
    """One ADS stream that speaks as Envoy does."""

    def __init__(self, channel, upstreams=(), delta=False, zone="", metadata=(), **more):
        self.delta, self.requests, self.names, self.nonces = delta, queue.Queue(), {}, {}
        settings = dict(confman=dict(upstreams=dict.fromkeys(upstreams, "127.0.0.1:9001"), **more))
        self.node = (field(1, "test-1") + field(2, "tester") + field(3, struct(settings))
                     + field(4, field(2, zone)))
        method = ADS + ("Delta" if delta else "Stream") + "AggregatedResources"
        self.call = channel.stream_stream(method)(iter(self.requests.get, None),
                                                  timeout=PATIENCE, metadata=metadata)

    def send(self, kind, *names, error=None, more=b""):
        node, url, nonce, detail = (1, 2, 6, 7) if self.delta else (2, 4, 5, 6)
        if not self.delta:
            names = self.names[kind] = names or self.names.get(kind, ())
        self.requests.put(field(node, self.node) + field(url, kind) + more
                          + b"".join(field(3, n) for n in names)
                          + field(nonce, self.nonces.get(kind, ""))
                          + (field(detail, field(2, error)) if error else b""))

    def take(self, kind, acknowledge=True):
        """The next response must be of this type: its resources by name."""
        self.last = next(self.call)
        assert values(self.last, 4) == [kind.encode()], values(self.last, 4)
        self.nonces[kind] = values(self.last, 5)[0]
        if acknowledge:
            self.send(kind)
        resources = values(self.last, *[2] * (3 if self.delta else 2))
        return {values(r, 1)[0].decode(): r for r in resources}

    def fetch(self, kind, *names):
        self.send(kind, *names)
        return self.take(kind)

    def close(self):
        self.call.cancel()
        self.requests.put(None)
