"""Permissions and lookups agree on names that have capitals or need escaping."""
import contextlib
import socket

from lib.command import run
from lib.discovery import SECONDS, DiscoveryTest
from lib.node import confman_only, wait_until
from lib.vault_servers import Confman

USERS = "auth/userpass/users/"
POLICY = """path "auth/userpass/users/*" { capabilities = ["create", "read", "update"] }
path "auth/userpass/users/Admin*" { capabilities = ["deny"] }
path "auth/userpass/users/Bob" { capabilities = ["read", "delete"] }"""


@confman_only
def test_a_vault_rule_with_capitals_restricts_access():
    with contextlib.closing(Confman()) as root:
        root.write("sys/policies/acl/desk", policy=POLICY)
        root.native("PUT", "users/Alice", roles=[])
        desk = root.login("token/create", policies=["desk"])
        expected = {"Admin": 403, "admin": 403, "Bob": 403, "Carl": 204, "Alice": 400}
        assert {name: desk.ask("POST", USERS + name, dict(password="pw"))[0]
                for name in expected} == expected
        for name, capabilities in ("ADMIN", ["deny"]), ("Bob", ["read"]):
            answer = desk.must("POST", "sys/capabilities-self", dict(path=USERS + name))
            assert answer["capabilities"] == capabilities


class GrantTest(DiscoveryTest):
    def test_a_grant_is_revoked_by_the_name_that_is_shown(self):
        def role(verb, name):
            done = run(self.node.endpoint, self.node.folder, "role", verb, "r", name,
                       "--services", "Team:A", "--verbs", "read")
            self.assertNotIn("no grant", done.stderr)
            return self.must("GET", "/v1/roles/r")["grants"]

        grant, = role("grant", "Orders:v2/")
        self.assertEqual((grant["services"], grant["prefix"]), ("team:a", "orders:v2/"))
        self.assertEqual(role("revoke", grant["prefix"]), [])

    def test_writing_a_role_back_does_not_widen_it(self):
        self.must("PUT", "/v1/roles/r",
                  {"permissions": [{"right": "readwrite", "prefix": "confman/config/prod/app"}]})
        before = self.must("GET", "/v1/roles/r")
        self.must("PUT", "/v1/roles/r", before)
        self.assertEqual(self.must("GET", "/v1/roles/r"), before)


class TransactionTest(DiscoveryTest):
    def register(self, *namespaces, **fields):
        return self.call("POST", "/v1/txn", {"changes": [
            dict(kind="register", service="web", ns=ns, port=80, ttl_s=0, **fields)
            for ns in namespaces]})

    def test_a_registration_keeps_check_results_in_an_escaped_namespace(self):
        application = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        checks = [dict(tcp="%s:%d" % application.getsockname(), interval_s=1)]
        self.assertEqual(self.register("team:a", checks=checks)[0], 200)
        wait_until(lambda: self.must("GET", "/v1/services/web?ns=team:a"), SECONDS,
                   "the check passes")
        self.assertFalse(self.register("team:a", checks=checks)[1]["services"][0]["changed"])

    def test_two_spellings_of_a_namespace_name_one_instance(self):
        self.assertIn("this instance is changed twice", str(self.register("Team", "team")))
