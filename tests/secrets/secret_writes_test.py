"""Writes of secrets: concurrency, options, the audited reason, and which versions are kept."""
import contextlib
import json
import unittest
from pathlib import Path
from typing import Any

import grpc
import pytest

from lib.grpc_client import Service, pb
from lib.http_client import Http
from lib.node import confman_only
from lib.vault import vault_node
from lib.vault_servers import Confman
from lib.web import curl

SECONDS = 60
WRITERS = 40


@confman_only
class SecretWrites(unittest.TestCase):
    """Writes of secrets and transactions: concurrent ones, and those with options that do not
    exist."""

    @classmethod
    def setUpClass(cls):
        cls.node = cls.enterClassContext(vault_node())

    def send(self, method, path, body=None, vault=False, **headers):
        port = self.node.vault_port if vault else self.node.port
        return Http(port).send(method, path, body, headers=headers)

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


# The audit log has the reason for a change to a secret, in every protocol.


@confman_only
def test_reasons_of_writes(tmp_path: Path) -> None:
    log = tmp_path / "audit.log"
    with (vault_node(args=["--audit-log", str(log)]) as node,
          grpc.insecure_channel(node.endpoint) as channel):
        secrets: Any = Service(channel, "Secrets")
        secrets.Set(path="a", data="{}")
        secrets.Set(path="a", data="{}", reason="set")
        with pytest.raises(grpc.RpcError):
            secrets.Set(path="a", data="{}", if_version=7, reason="refused")
        for reason, url in (("rest", node.url + "/v1/secrets/a"),
                            ("vault", node.vault + "/v1/secret/data/a")):
            curl(url, "-X", "PUT", "-H", "content-type: application/json",
                 "-H", "X-Confman-Reason: " + reason, body=b'{"data": {"a": "b"}}')
        secrets.Delete(path="a", reason="delete")
        secrets.Delete(path="a", all=True, reason="remove")
        node.stop()
    records = [json.loads(line) for line in log.read_text().splitlines()]
    assert [r["namespace"] for r in records if r.get("reason") == "refused"] == ["secret"]
    assert {r["reason"]: r["result"] == "ok" for r in records if "reason" in r} == dict(
        set=True, refused=False, rest=True, vault=True, delete=True, remove=True)


def logged_reasons(log: Path) -> list[str]:
    return [r["reason"] for r in map(json.loads, log.read_text().splitlines()) if "reason" in r]


@confman_only
def test_a_reason_in_grpc_metadata(tmp_path: Path) -> None:
    log = tmp_path / "audit.log"
    with (vault_node(args=["--audit-log", str(log)]) as node,
          grpc.insecure_channel(node.endpoint) as channel):
        secrets: Any = Service(channel, "Secrets")
        secrets.Set(path="a", data="{}", headers=[("x-confman-reason", "ticket 7")])
    assert set(logged_reasons(log)) == {"ticket 7"}


@confman_only
@pytest.mark.parametrize("api", ["rest", "vault"])
def test_a_long_reason_is_cut_between_characters(tmp_path: Path, api: str) -> None:
    log, kept = tmp_path / "audit.log", "a" * 1023
    with vault_node(args=["--audit-log", str(log)]) as node:
        curl(node.url + "/v1/secrets/a" if api == "rest" else node.vault + "/v1/secret/data/a",
             "-X", "PUT", "-H", "content-type: application/json",
             "-H", "X-Confman-Reason: %s\u00e4" % kept, body=b'{"data": {"a": "b"}}')
    assert logged_reasons(log)[-1] == kept


@confman_only
class RetentionTest(unittest.TestCase):
    """Which versions of a secret are kept when it and its mount both have max_versions."""

    @classmethod
    def setUpClass(cls):
        cls.root = Confman()
        cls.addClassCleanup(cls.root.close)
        cls.root.write("secret/config", max_versions=20)

    def kept(self, path):
        return sorted(map(int, self.root.read("secret/metadata/" + path)["versions"]))

    def write(self, path, own_max, times, value="x"):
        self.root.write("secret/metadata/" + path, max_versions=own_max)
        for _ in range(times):
            self.root.write("secret/data/" + path, data=dict(a=value))

    def test_the_larger_maximum_applies(self):
        self.write("smaller", 2, 22)
        self.assertEqual(self.kept("smaller"), list(range(3, 23)))
        self.write("larger", 21, 22)
        self.assertEqual(self.kept("larger"), list(range(2, 23)))

    def test_metadata_removes_no_version(self):
        self.write("meta", 0, 3)
        self.root.write("secret/metadata/meta", max_versions=1)
        self.root.native("POST", "secrets/meta?action=configure", custom=dict(owner="red"))
        self.assertEqual(self.kept("meta"), [1, 2, 3])

    def test_further_versions_give_way_to_a_write(self):
        self.write("large", 2, 19, "x" * 60000)
        self.assertEqual(self.kept("large"), list(range(3, 20)))

    def test_the_native_api_follows_vault(self):
        versions = {str(i): dict(data=dict(a=i)) for i in (1, 2, 3)}
        self.root.write("sys/import/secret", secrets=dict(
            imported=dict(max_versions=2, current_version=3, versions=versions)))
        self.write("native", 2, 3)
        for path in "imported", "native":
            self.root.native("PUT", "secrets/" + path, data=dict(a=4))
            self.assertEqual(self.kept(path), [1, 2, 3, 4])
