"""A server with the Consul API and DNS, for tests of service discovery."""
import json
import unittest

from lib.consul import consul_node
from lib.dns_client import free_both
from lib.http_client import Http, b64
from lib.node import confman_only, wait_until

SECONDS = 60


@confman_only
class DiscoveryTest(unittest.TestCase):
    """Each test has its own server. Requests are made as root once authentication is enabled."""
    args: tuple[str, ...] = ()

    def setUp(self):
        self.root = None
        self.dns_port = free_both()
        self.node = consul_node(args=["--listen-dns", "127.0.0.1:%d" % self.dns_port,
                                      "--bcrypt-cost", "4", *self.args])
        self.addCleanup(self.node.close)
        self.node.start()

    def send(self, method, path, body=None, token=None):
        """Paths that begin with a slash go to the REST API, others to the Consul API."""
        port = self.node.port if path.startswith("/") else self.node.consul_port
        return Http(port).send(method, path, body, token=token or self.root)

    def call(self, method, path, body=None, token=None):
        return self.send(method, path, body, token).result()

    def must(self, method, path, body=None, token=None):
        status, answer = self.call(method, path, body, token)
        self.assertLess(status, 300, (method, path, answer))
        return answer

    def put_raw(self, records):
        """Writes {key: bytes or JSON} through etcd's API, which checks only configs and flags."""
        puts = [{"request_put": {"key": b64(key), "value": b64(
            value if isinstance(value, bytes) else json.dumps(value))}}
            for key, value in records.items()]
        for start in range(0, len(puts), 100):
            self.must("POST", "/v3/kv/txn", {"success": puts[start:start + 100]})

    def login(self, user):
        return self.must("POST", "/v1/login", {"user": user, "password": "pw"})["token"]

    def enable_auth(self):
        self.must("POST", "/v3/auth/user/add", {"name": "root", "password": "pw"})
        self.must("POST", "/v3/auth/role/add", {"name": "root"})
        self.must("POST", "/v3/auth/user/grant", {"user": "root", "role": "root"})
        self.must("POST", "/v3/auth/enable", {})
        self.root = self.login("root")

    def add_reader(self, name, *prefixes):
        """Adds a user and a role of this name that may read the prefixes. Returns a token."""
        self.must("PUT", "/v1/roles/" + name,
                  {"permissions": [{"right": "read", "prefix": p} for p in prefixes]})
        self.must("PUT", "/v1/users/" + name, {"roles": [name]})
        self.must("POST", "/v1/users/%s?action=password" % name, {"password": "pw"})
        return self.login(name)

    def metric(self, name):
        return self.node.rest.using(token=self.root).metric(name)

    def block(self, paths, token=None):
        """Starts a blocking query for each path, and returns them once the server has them all."""
        targets = []
        for path in paths:
            first = self.send("GET", path, token=token).read()
            targets.append("%s%sindex=%s" % (path, "&" if "?" in path else "?",
                                             first.headers["x-consul-index"]))
        before = self.metric("confman_calls")
        queries = [self.send("GET", target, token=token) for target in targets]
        wait_until(lambda: self.metric("confman_calls") >= before + len(paths), SECONDS,
                   "the queries wait")
        return queries
