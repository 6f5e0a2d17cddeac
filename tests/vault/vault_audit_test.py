"""Whom the audit log and the rate limits hold responsible for requests to Vault's API."""
import itertools
import json
import os
import tempfile
import unittest
from typing import Any

from lib.node import confman_only, wait_until
from lib.pipelined import pipelined
from lib.vault_servers import Client, Confman

POLICY = '''path "secret/data/app" { capabilities = ["read"] }
path "auth/token/create*" { capabilities = ["update", "sudo"] }'''
LOGIN = "vault:approle:ci"


@confman_only
class VaultAuditTest(unittest.TestCase):
    def setUp(self) -> None:
        self.log = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "audit.log")
        self.root = Confman(args=["--audit-log", self.log])
        self.addCleanup(self.root.close)
        self.nobody, self.marks = Client(self.root.port), itertools.count()
        self.root.write("secret/data/app", data={"a": "1"})
        self.root.write("sys/policy/app", policy=POLICY)
        self.ci = self.nobody.login("approle/login", **self.root.approle("ci", policies="app"))
        self.seen = 0
        self.new_records()

    def new_records(self, *fields: str) -> list[tuple[Any, ...]]:
        """The fields of the records since the last call. A write marks the end of the log."""
        mark = "mark%d" % next(self.marks)
        self.root.native("PUT", "config/" + mark, value=1)

        def lines() -> list[str]:
            with open(self.log, encoding="utf-8") as f:
                return f.readlines()
        wait_until(lambda: lines() and mark + '"]}\n' in lines()[-1], 30, "the log is written")
        new = lines()[self.seen:]
        self.seen += len(new)
        return [tuple(map(json.loads(line).get, fields)) for line in new[:-1]]

    def test_an_oversized_secret_is_logged_as_too_large(self) -> None:
        self.root.ask("POST", "secret/data/big", {"data": {"a": "x" * 70000}})
        self.assertEqual(self.new_records("result"), [("body_too_large",)])

    def test_destroying_another_roles_secret_id_is_no_success(self) -> None:
        self.root.approle("other")
        accessor = self.root.write("auth/approle/role/ci/secret-id")["secret_id_accessor"]
        self.new_records()
        for role, status in ("other", 500), ("ci", 204), ("ci", 204):
            path = "auth/approle/role/%s/secret-id-accessor/destroy" % role
            self.assertEqual(self.root.ask("POST", path, {"secret_id_accessor": accessor})[0],
                             status)
        self.assertEqual(self.new_records("result")[:2], [("bad_request",), ("ok",)])

    def test_orphans_belong_to_the_login_that_they_descend_from(self) -> None:
        orphan = self.ci.login("token/create-orphan", display_name="a")
        child = orphan.login("token/create", display_name="b")
        second = child.login("token/create-orphan", display_name="c")
        parent = self.ci.login("token/create")
        left = parent.login("token/create", display_name="d")
        self.root.write("auth/token/revoke-orphan", token=parent.token)
        self.ci.write("auth/token/revoke-self")
        self.new_records()
        tokens = (orphan, child, second, left)
        for token in tokens:
            token.read("secret/data/app")
        self.assertEqual(self.new_records("user", "token_owner"),
                         [("vault:token-%s:" % name, LOGIN) for name in "abcd"])
        self.root.native("PUT", "quotas/user/" + LOGIN, rate=1, burst=1)
        for token in tokens:
            wait_until(lambda t=token: t.status("secret/data/app") == 429, 30, "it is limited")

    def test_unwrapping_names_the_caller_or_the_wrapping_token(self) -> None:
        def wrap(client: Client) -> str:
            answer = client.ask("GET", "secret/data/app", headers={"X-Vault-Wrap-TTL": "60"})[1]
            return str(answer["wrap_info"]["token"])
        of_ci, of_root, third = wrap(self.ci), wrap(self.root), wrap(self.root)
        rewrapped = self.root.write("sys/wrapping/rewrap", token=wrap(self.ci))["wrap_info"]
        self.new_records()
        for token in (of_ci, rewrapped["token"]):
            Client(self.root.port, token).write("sys/wrapping/unwrap")
        self.nobody.write("sys/wrapping/unwrap", token=of_root)
        self.ci.write("sys/wrapping/unwrap", token=third)
        self.assertEqual(self.new_records("user", "token_owner"),
                         [("vault:wrapping:", LOGIN), ("vault:wrapping:", LOGIN),
                          ("vault:wrapping:root", "root"), (LOGIN, LOGIN)])

    def test_a_denied_read_over_the_rate_limit_is_still_logged(self) -> None:
        self.root.native("PUT", "quotas/user/" + LOGIN, rate=1, burst=1)
        wait_until(lambda: self.ci.status("secret/data/app") == 429, 30, "it is limited")
        self.new_records()
        self.assertEqual(self.ci.status("secret/data/other"), 403)
        self.assertEqual(self.new_records("request", "result"),
                         [("secret_read", "permission_denied")])

    def test_a_search_by_key_finds_every_access_to_a_secret(self) -> None:
        rest, body = Client(self.root.node.port), {"data": {"a": "1"}}
        self.root.native("PUT", "service-accounts/none", roles=[])
        key = self.root.native("POST", "service-accounts/none?action=key")["key"]
        self.root.read("secret/data/app")
        self.new_records()
        for token in self.root.token, key:
            for client, path in (rest, "secrets/b/s"), (self.nobody, "secret/data/b/s"):
                for method in "PUT", "GET", "DELETE":
                    client.ask(method, path, body if method == "PUT" else None,
                               {"Authorization": "Bearer " + token})
        self.root.ask("PUT", "secret/data/b/s", dict(body, options={"cas": 9}))
        logged = self.new_records("request_id")
        self.assertEqual(len(logged), 13)
        for prefix in "b/", "b/s":
            found = self.root.native("GET", "audit?prefix=confman/secret/secret/" + prefix)
            self.assertEqual([(r["request_id"],) for r in reversed(found["items"])], logged)

    def test_sealing_and_unsealing(self) -> None:
        self.root.write("sys/seal")
        self.nobody.ask("PUT", "sys/unseal", {})
        self.root.write("sys/unseal")
        self.root.native("POST", "seal/seal")
        self.root.native("POST", "seal/unseal")
        self.assertEqual(self.new_records("door", "user", "request", "result"),
                         [("vault", "root", "seal", "ok"),
                          ("vault", "", "unseal", "permission_denied"),
                          ("vault", "root", "unseal", "ok"),
                          ("rest", "root", "seal", "ok"), ("rest", "root", "unseal", "ok")])
        status = Client(self.root.node.port).ask(
            "POST", "seal/export", {}, {"Authorization": "Bearer " + self.root.token})[0]
        self.assertEqual([(request, result == "ok")
                          for request, result in self.new_records("request", "result")],
                         [("seal_export", status == 200)])

    def test_anonymous_unseal_requests_cannot_flood_the_log(self) -> None:
        self.root.native("POST", "seal/init", shares=1, threshold=1, renew=True)

        def dropped() -> bool:
            answers = pipelined(self.root, *[("PUT", "/v1/sys/unseal", {})] * 200)
            self.assertEqual({status for status, _ in answers}, {200})
            return 0 < len(self.new_records()) < 200
        wait_until(dropped, 60, "records are dropped")
