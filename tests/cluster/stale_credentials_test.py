"""A follower that has not yet applied a password change must not act on the old credentials."""
import base64
import unittest

from lib.cluster import Cluster
from lib.discovery import SECONDS, Request, b64
from lib.node import free_port, wait_until


class StaleCredentialsTest(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster(3, proxied=True,
                               args=["--bcrypt-cost", "4", "--election-timeout-ms", "2000"])
        for member in self.cluster.members.values():
            member.consul_port = free_port()
            member.args = [*member.args, "--listen-consul", "127.0.0.1:%d" % member.consul_port]
        self.enterContext(self.cluster)
        self.leader, self.follower = self.cluster.leader(), self.cluster.followers()[0]
        self.root = None
        self.must("POST", "/v3/auth/role/add", {"name": "root"})
        for user in ("root", "app"):
            self.must("POST", "/v3/auth/user/add", {"name": user, "password": "pw"})
            self.must("POST", "/v3/auth/user/grant", {"user": user, "role": "root"})
        self.must("POST", "/v3/auth/enable", {})
        self.root = self.login("root", "pw")

    def must(self, method, path, body=None):
        status, answer = Request(self.leader.port, method, path, body, self.root).result()
        self.assertLess(status, 300, (path, answer))
        return answer

    def login(self, user, password):
        return self.must("POST", "/v1/login", {"user": user, "password": password})["token"]

    def send_all(self, token, value):
        rest, consul = self.follower.port, self.follower.consul_port
        return [Request(rest, "PUT", "/v1/config/a", {"value": value}, token),
                Request(consul, "PUT", "/v1/kv/a", value.encode(), token),
                Request(rest, "GET", "/v1/config/a?consistency=linearizable", None, token),
                Request(consul, "GET", "/v1/kv/a?consistent", None, token)]

    def wait_until_served(self, token):
        wait_until(lambda: max([r.result()[0] for r in self.send_all(token, "good")]) < 300,
                   SECONDS, "the follower serves the user")

    def test_a_token_of_the_old_password_is_refused(self):
        token = self.login("app", "pw")
        self.wait_until_served(token)
        self.cluster.cut([self.leader.number], [self.follower.number])
        self.must("POST", "/v1/users/app?action=password", {"password": "new"})
        requests = self.send_all(token, "stale")
        Request(self.follower.port, "GET", "/health/live").result()     # It has read them by now.
        self.cluster.proxy.tell("heal")
        self.assertEqual([r.result()[0] >= 400 for r in requests], [True] * len(requests))
        self.assertEqual(self.must("GET", "/v1/config/a")["value"], "good")
        stored = self.must("POST", "/v3/kv/range", {"key": b64("confman/kv/a")})["kvs"][0]
        self.assertEqual(base64.b64decode(stored["value"]), b"good")
        self.wait_until_served(self.login("app", "new"))
