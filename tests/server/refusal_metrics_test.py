"""The metrics of logins and refusals count each request once, whichever protocol it uses."""
import contextlib
import unittest

from lib.node import Node, confman_only
from lib.protocols import Exchange, add_listeners, b64
from lib.route_client import SECONDS, Client
from lib.seal import make_key


@confman_only
class RefusalMetrics(unittest.TestCase):
    client: Client

    @classmethod
    def setUpClass(cls):
        node = Node(args=["--bcrypt-cost", "4"])
        node.args += ["--seal-key-file", make_key(node.folder)]
        add_listeners(node)
        cls.enterClassContext(node)
        client = cls.client = cls.enterClassContext(contextlib.closing(Client(node, {})))
        client.root("PUT", "/v1/users/root", dict(roles=["root"]))
        for name, roles in dict(none=[], root=["root"]).items():
            path = "/v1/service-accounts/" + name
            client.root("PUT", path, dict(roles=roles))
            client.keys[name] = client.root("POST", path + "?action=key", {})["key"]
        client.keys["wrong"] = client.keys["none"][:-8] + "A" * 8
        client.root("POST", "/v3/auth/enable", {})

    def counters(self, names):
        lines = self.client.http("root", "GET", "/metrics").read().text.splitlines()
        values = dict(line.rsplit(" ", 1) for line in lines if line.startswith("confman_"))
        return {name: float(values["confman_%s_total" % name]) for name in names}

    @contextlib.contextmanager
    def counts(self, **increases):
        before = self.counters(increases)
        yield
        after = self.counters(increases)
        self.assertEqual({name: after[name] - before[name] for name in after}, increases)

    def expect(self, status, *request, **increases):
        with self.counts(**increases):
            answer = self.client.http(*request).read()
            self.assertEqual(answer.status, status, answer.text)

    def test_an_invalid_credential(self):
        for path in ("/ofrep/v1/evaluate/flags", "/v3/maintenance/snapshot"):
            with self.counts(tokens_refused=1, service_keys_refused=1):
                self.client.http("wrong", "POST", path, {}).read()

    def test_a_wrong_password(self):
        with self.counts(requests_denied=1, logins_failed=1):
            Exchange(self.client.ports["rest"], "GET", "/v1/keys/a", None,
                     dict(Authorization="Basic " + b64("ann:no")), SECONDS).read()
