"""The metrics of logins, refusals and forwarded writes count each request once, whichever protocol
it uses."""
import contextlib
import unittest

import pytest

from lib.cluster import Cluster
from lib.etcd_api import pb
from lib.http_client import Http, b64
from lib.node import Node, confman_only
from lib.protocols import add_listeners
from lib.route_client import Client, GrpcCall
from lib.seal import make_key

FAILED = "etcd_server_proposals_failed_total"


@confman_only
class RefusalMetrics(unittest.TestCase):
    """The metrics of logins and refusals count each request once, whichever protocol it uses."""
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

    def test_a_health_status_is_not_a_refusal(self):
        self.expect(429, "root", "GET", "/v1/sys/health?activecode=429", None, "vault",
                    requests_refused=0)
        self.expect(404, "root", "GET", "/v1/secret/data/none", None, "vault", requests_refused=1)

    def test_a_wrong_password(self):
        for protocol, path in dict(rest="/v1/keys/a", vault="/v1/secret/data/a").items():
            with self.counts(requests_denied=1, logins_failed=1, tokens_refused=1):
                Http(self.client.ports[protocol]).ask(
                    "GET", path, headers=dict(Authorization="Basic " + b64(protocol + ":no")))

    def test_a_user_name_that_is_too_long(self):
        name = "a" * 2000
        self.expect(401, None, "POST", "/v1/login", dict(user=name, password="x"), logins_failed=1)
        with self.counts(logins_failed=1):
            Http(self.client.ports["rest"]).ask(
                "GET", "keys/a", headers=dict(Authorization="Basic " + b64(name + ":no")))

    def test_rejected_vault_logins(self):
        for kind in ("jwt", "kubernetes"):
            self.client.root("POST", "/v1/sys/auth/" + kind, dict(type=kind), "vault")
        self.client.root("POST", "/v1/auth/kubernetes/config", dict(
            kubernetes_host="http://127.0.0.1:%d" % self.client.ports["rest"],
            disable_local_ca_jwt=True), "vault")
        for kind in ("approle", "jwt", "kubernetes"):
            self.expect(400, None, "POST", "/v1/auth/%s/login" % kind, dict(role="r", jwt="x"),
                        "vault", logins_failed=1, logins=0)

    def test_a_vault_login_counts_when_its_token_is_stored(self):
        role, login = "/v1/auth/approle/role/r", "/v1/auth/approle/login"
        self.client.root("POST", role, dict(role_id="r", token_policies="default",
                                            secret_id_num_uses=0), "vault")
        made = self.client.root("POST", role + "/secret-id", {}, "vault")
        body = dict(role_id="r", secret_id=made["data"]["secret_id"])
        for headers in ({}, {"X-Vault-Wrap-TTL": "60"}):
            with self.counts(logins=1, logins_failed=0):
                Http(self.client.ports["vault"]).ask("POST", login, body, headers=headers)
        alarm = dict(alarm="CORRUPT", memberID="1")
        self.client.root("POST", "/v3/maintenance/alarm", dict(alarm, action="ACTIVATE"))
        self.addCleanup(self.client.root, "POST", "/v3/maintenance/alarm",
                        dict(alarm, action="DEACTIVATE"))
        with self.counts(logins=0, logins_failed=0, requests_refused=1):
            self.client.http(None, "POST", login, body, "vault").read()

    def test_failed_secret_requests(self):
        data = dict(data=dict(a="b"))
        for protocol, path in dict(rest="/v1/secrets/s?namespace=team",
                                   vault="/v1/team/data/s").items():
            self.client.root("PUT", path, data, protocol)
            self.expect(200, "root", "GET", path, None, protocol, secrets_refused=0, secrets_read=1)
            self.expect(403, "none", "GET", path, None, protocol, secrets_refused=1)
            self.expect(403, "none", "PUT", path, data, protocol, secrets_refused=1)
            self.client.root("DELETE", path, None, protocol)
            self.expect(404, "root", "GET", path, None, protocol, secrets_refused=1)
        self.expect(404, "root", "GET", "/v1/team/data/no", None, "vault", secrets_refused=1)
        self.expect(204, "root", "DELETE", "/v1/team/data/no", None, "vault", secrets_refused=0)

    def test_schema_violations(self):
        path, bad = "/v1/config/port", dict(value=1.5)
        self.client.root("PUT", path, dict(value=1))
        self.client.root("PUT", "/v1/schemas/port", dict(type="integer"))
        self.expect(422, "root", "PUT", path, bad, checks_refused=1)
        for route in ("txn", "drafts", "rollouts"):
            self.expect(422, "root", "POST", "/v1/" + route, dict(changes=[dict(bad, key="port")]),
                        checks_refused=1)
        self.expect(422, "root", "PUT", path + "?dry_run=true", bad, checks_refused=0)
        self.expect(403, "none", "PUT", path, bad, checks_refused=0)

    def test_a_dry_run_bypasses_no_guard(self):
        self.client.root("PUT", "/v1/guards/strict", dict(refuse_raw=True))
        put = pb.PutRequest(key=b"confman/config/default/strict", value=b"1").SerializeToString()
        for prefix, count in (("", 1), ("/dry-run", 0)):
            with self.counts(guard_raw_overridden=count):
                GrpcCall(self.client.channel, prefix + "/etcdserverpb.KV/Put", put,
                         self.client.keys["root"]).read()


@pytest.mark.cluster
@confman_only
class FollowerMetricsTest(unittest.TestCase):
    """What a follower counts of the writes that it forwards."""

    def test_a_forwarded_write_is_not_counted_as_failed(self):
        with Cluster(2, args=["--election-timeout-ms", "2000"]) as cluster:
            follower = cluster.followers()[0]
            before = follower.metrics()[FAILED]
            with contextlib.closing(follower.api()) as api:
                for _ in range(10):
                    api.Put(pb.PutRequest(key=b"k", value=b"v"), timeout=60)
            self.assertEqual(follower.metrics()[FAILED], before)
