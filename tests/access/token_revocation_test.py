"""A revocation that was answered with success holds at once and for good."""
import subprocess
import tempfile
import unittest

from lib.node import confman_bin, confman_only
from lib.vault_servers import Client, Confman

SELF = "auth/token/lookup-self"


@confman_only
class RevocationTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.root = Confman()
        cls.addClassCleanup(cls.root.close)
        cls.root.native("PUT", "roles/app", permissions=[dict(right="read", prefix="app/")])

    def approle_login(self, name, **fields):
        return self.root.login("approle/login", **self.root.approle(name, **fields))

    def userpass_login(self, name):
        self.root.write("auth/userpass/users/" + name, password="pw", token_policies="app")
        return self.root.login("userpass/login/" + name, password="pw")

    def add_user(self, name, password=None):
        self.root.native("PUT", "users/" + name, roles=["app"])
        if password:
            self.root.native("POST", f"users/{name}?action=password", password=password)

    def key(self, account):
        self.root.native("PUT", "service-accounts/" + account, roles=["app"])
        key = self.root.native("POST", f"service-accounts/{account}?action=key")["key"]
        return Client(self.root.port, key)

    def assert_status(self, status, *tokens):
        self.assertEqual([t.status(SELF) for t in tokens], [status] * len(tokens))

    def test_disabling_the_built_in_approle(self):
        self.add_user("billing")
        for prepare in (lambda: None,
                        lambda: self.root.write("sys/auth/approle", type="approle"),
                        lambda: self.root.write("sys/auth/approle/tune", max_lease_ttl="1h"),
                        lambda: [self.root.must("DELETE", "auth/approle/role/" + name)
                                 for name in ("shop", "billing")]):
            user = self.approle_login("billing")
            tokens = [self.approle_login("shop", token_policies="app"), user,
                      user.login("token/create")]
            prepare()
            self.assert_status(200, *tokens)
            self.root.must("DELETE", "sys/auth/approle")
            self.assert_status(403, *tokens)

    def test_disabling_the_built_in_userpass(self):
        token = self.userpass_login("bob")
        self.root.must("DELETE", "sys/auth/userpass")
        self.assert_status(403, token)
        self.assert_status(200, self.root, self.userpass_login("bob"))

    def test_a_tuned_mount_has_the_same_accessor_again(self):
        self.addCleanup(self.root.must, "DELETE", "sys/auth/userpass")
        self.root.write("sys/auth/userpass/tune", max_lease_ttl="1h")
        token = self.userpass_login("tim")
        self.root.must("DELETE", "sys/auth/userpass")
        self.root.write("sys/auth/userpass/tune", max_lease_ttl="1h")
        self.assert_status(403, token)

    def test_a_user_name_is_used_again(self):
        for restart in (False, True):
            self.add_user("again")
            token = self.approle_login("again")
            tokens = [token, token.login("token/create")]
            self.assert_status(200, *tokens)
            self.root.native("DELETE", "users/again")
            self.add_user("again")
            if restart:
                self.root.node.stop()
                self.root.node.start()
            self.assert_status(403, *tokens)
            self.assert_status(200, self.approle_login("again"))

    def test_an_account_is_enabled_again(self):
        key = self.key("ci")
        for _ in range(2):
            token = key.login("token/create")
            self.root.native("PUT", "service-accounts/ci", roles=["app"], disabled=False)
            self.assert_status(200, token)
            for disabled in (True, False):
                self.root.native("PUT", "service-accounts/ci", roles=["app"], disabled=disabled)
            self.assert_status(403, token)
            self.assert_status(200, key)
        self.root.native("DELETE", "service-accounts/ci")
        self.assert_status(200, self.key("ci").login("token/create"))

    def test_a_logout_says_what_it_does_not_revoke(self):
        key = self.key("leaver")
        for client, advice in (key, "key revoke"), (key.login("token/create"), "token revoke"):
            status, answer = Client(self.root.node.port).ask(
                "POST", "logout", {}, {"Authorization": "Bearer " + client.token})
            self.assertEqual((status, answer["logged_out"]), (200, False))
            self.assertIn(advice, answer["detail"])
            self.assert_status(200, client)
            with tempfile.TemporaryDirectory() as home:
                done = subprocess.run(
                    [confman_bin(), "logout", "--endpoint", self.root.node.endpoint],
                    env=dict(HOME=home, CONFMAN_TOKEN=client.token), capture_output=True, text=True)
            self.assertEqual(done.returncode, 1, done.stderr)
            self.assertIn(advice, done.stderr)

    def test_other_credentials_are_refused(self):
        self.add_user("eve", "pw")
        session = self.root.native("POST", "login", user="eve", password="pw")["token"]
        for token, advice in ((self.key("job").token, "key revoke"), (session, "logout")):
            for path in ("revoke", "revoke-orphan"):
                status, answer = self.root.ask("PUT", "auth/token/" + path, dict(token=token))
                self.assertEqual(status, 400)
                self.assertIn(advice, answer["errors"][0])
        for unknown in ("hvs.unknown", "s.unknown", "unknown"):
            self.root.write("auth/token/revoke", token=unknown)

    def test_deleting_a_confman_user_is_refused(self):
        self.add_user("Ann", "pw")
        status, answer = self.root.ask("DELETE", "auth/userpass/users/Ann")
        self.assertEqual(status, 400)
        self.assertIn("confman user delete", answer["errors"][0])
        self.root.must("DELETE", "auth/userpass/users/nobody")
