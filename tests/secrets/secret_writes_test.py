"""Writes of secrets and transactions: concurrent ones, and those with options that do not exist."""
import contextlib
import unittest

import grpc

from lib.grpc_client import pb
from lib.node import confman_only
from lib.protocols import Exchange
from lib.vault import vault_node

SECONDS = 60
WRITERS = 40


@confman_only
class SecretWrites(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = cls.enterClassContext(vault_node())

    def send(self, method, path, body=None, vault=False, **headers):
        port = self.node.vault_port if vault else self.node.port
        return Exchange(port, method, path, body, headers, SECONDS)

    def request(self, *arguments, **options):
        return self.send(*arguments, **options).read()

    def revision(self):
        return self.request("GET", "/v1/status").json["revision"]

    @contextlib.contextmanager
    def nothing_is_written(self):
        before = self.revision()
        yield
        self.assertEqual(self.revision(), before)

    def test_unconditional_writes_do_not_conflict(self):
        for method, path, body, vault in (
                ("PUT", "/v1/secrets/race", lambda n: dict(data=dict(n=n)), False),
                ("POST", "/v1/secret/data/race", lambda n: dict(data=dict(n=n)), True),
                ("POST", "/v1/txn", lambda n: dict(changes=[dict(key="race", value=n)]), False),
                ("PUT", "/v1/service-accounts/race", lambda n: dict(roles=[]), False)):
            with self.subTest(path):
                sent = [self.send(method, path, body(n), vault) for n in range(WRITERS)]
                self.assertEqual([one.read().status for one in sent], [200] * WRITERS)
        metadata = self.request("GET", "/v1/secrets/race?metadata=true").json
        self.assertEqual(metadata["current_version"], 2 * WRITERS)

    def test_a_transaction_counts_once_for_a_rate(self):
        self.assertEqual(self.request("PUT", "/v1/config/once", dict(value=0)).status, 201)
        revision = self.revision()
        for path, body in (("/v1/txn", dict(changes=[dict(key="once", value=1)])),
                           ("/v1/rollback", dict(key="once", revision=revision))):
            for quota in ("user/", "prefix/confman/config/default/once"):
                with self.subTest(path=path, quota=quota):
                    self.request("PUT", "/v1/config/once", dict(value=2))
                    limit = self.request("PUT", "/v1/quotas/" + quota, dict(rate=1, burst=1))
                    answer = self.request("POST", path, body)
                    self.request("DELETE", "/v1/quotas/" + quota)
                    self.assertEqual((limit.status, answer.status), (200, 200), answer.body)

    def test_an_import_counts_for_the_prefixes_that_it_writes(self):
        quota = "/v1/quotas/prefix/confman/config/default/imported"
        self.request("PUT", quota, dict(rate=1, burst=1))
        sent = [self.send("POST", "/v1/import?format=json", {"imported%d" % n: n})
                for n in range(WRITERS)]
        self.assertEqual({one.read().status for one in sent}, {200, 429})

    def test_unknown_settings_are_refused(self):
        self.request("PUT", "/v1/secrets/s", dict(data={}))
        for path, name in (("/s", "max_version"), ("/s", "reason_required"), ("", "custom")):
            with self.subTest(name), self.nothing_is_written():
                answer = self.request("POST", "/v1/secrets%s?action=configure" % path,
                                      {"max_versions": 3, name: True})
                self.assertEqual(answer.status, 400)
                self.assertIn(name + " is not a setting", answer.json["detail"])

    def test_vault_refuses_a_dry_run(self):
        path, data = "/v1/secret/data/dry", dict(data=dict(a="b"))
        self.assertEqual(self.request("POST", path + "?dry_run=false", data, True).status, 200)
        for method, query, body, headers in (
                ("POST", "?dry_run=true", data, {}), ("POST", "", dict(data, dry_run=True), {}),
                ("POST", "", data, {"dry-run": "1"}), ("DELETE", "?dry_run", None, {}),
                ("DELETE", "", dict(dry_run=True), {})):
            with self.subTest(method=method, query=query, body=body), self.nothing_is_written():
                answer = self.request(method, path + query, body, True, **headers)
                self.assertEqual(answer.status, 400)
                self.assertIn(b"dry_run", answer.body)

    def test_mcp_refuses_a_dry_run(self):
        change = dict(key="k", value=1)
        arguments = dict(title="t", changes=[change])
        for query, params in (
                ("?dry_run=true", dict(arguments=arguments)),
                ("", dict(arguments=arguments, dry_run=True)),
                ("", dict(arguments=dict(arguments, dry_run=True))),
                ("", dict(arguments=dict(arguments, changes=[dict(change, dry_run=True)])))):
            with self.subTest(query=query, params=params), self.nothing_is_written():
                answer = self.request("POST", "/mcp" + query, dict(
                    jsonrpc="2.0", id=1, method="tools/call",
                    params=dict(params, name="propose_change")))
                self.assertTrue("error" in answer.json or answer.json["result"]["isError"])

    def test_grpc_refuses_a_dry_run(self):
        request = pb.SetSecretRequest(path="dry", data='{"a": "b"}').SerializeToString()
        with grpc.insecure_channel(self.node.endpoint) as channel, self.nothing_is_written(), \
                self.assertRaises(grpc.RpcError) as refusal:
            channel.unary_unary("/confman.v1.Secrets/Set")(request, timeout=SECONDS,
                                                           metadata=[("dry_run", "true")])
        self.assertEqual(refusal.exception.code(), grpc.StatusCode.INVALID_ARGUMENT)
