"""Logouts, revoked tokens and disabled or busy accounts, at one member and at the others."""
import http.client
import json
import pathlib
import re
import select
import subprocess
import tempfile
import time
import unittest
import urllib.request

import pytest

from lib.fleet import QUICK, SECONDS, ask
from lib.hung_disk import hung_disk
from lib.machines import Site
from lib.node import Node, confman_bin, confman_only, wait_until
from lib.seal import write_private
from lib.sink_targets import cli
from lib.vault_servers import Client, Confman
from lib.web import curl

SELF = "auth/token/lookup-self"


@confman_only
class RevocationTest(unittest.TestCase):
    """A revocation that was answered with success holds at once and for good."""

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


# A logout revokes one signed token, not the user's other tokens.


@confman_only
def test_logins_within_one_second_are_independent(tmp_path):
    key = tmp_path / "key"
    key.write_text("k" * 32)
    with Node(args=["--bcrypt-cost", "4",
                    "--auth-token", "jwt,sign-method=HS256,priv-key=%s" % key]) as node:
        cli(node, "user", "add", "root:pw")
        cli(node, "user", "grant-role", "root", "root")
        cli(node, "auth", "enable")

        def login():
            answer = curl(node.url + "/v1/login", "--json", '{"user":"root","password":"pw"}')
            return "-H", "Authorization: Bearer " + json.loads(answer.body)["token"]
        for _ in range(3):
            ended, other = login(), login()
            assert curl(node.url + "/v1/logout", "-X", "POST", *ended).status < 300
            assert [curl(node.url + "/v1/config", *header).status
                    for header in (ended, other, login())] == [401, 200, 200]


# A stored login at the members that did not issue it.

TTL_S = 6


@pytest.mark.cluster
@pytest.mark.check
def test_a_login_at_another_member() -> None:
    with Site() as site:
        a, b = map(site.machine, "ab")
        ttl = ("--auth-token-ttl", str(TTL_S))
        token = a.init()
        a.start(*ttl).root("login")
        # With the password file that init may have stored, an expired login would renew itself.
        contexts = next(pathlib.Path(a.home).rglob("contexts"))
        stored = json.loads(contexts.read_text())
        stored["contexts"]["a"].pop("password_file", None)
        contexts.write_text(json.dumps(stored))
        b.join(token)
        b.start(*ttl)
        wait_until(lambda: "ready to serve" in b.log(), 30, "b has published its address")
        for endpoint in (b.endpoint, b.endpoint.removeprefix("https://")):
            refused = a.run("whoami", "--endpoint", endpoint, status=3)
            assert "context a does not list this endpoint" in refused.stderr
        time.sleep(TTL_S + 1)  # The login expires only while no request uses it.
        at_b = ("whoami", "--endpoint", b.endpoint, "--context", "a")
        assert "your login is still valid" in a.run(*at_b, status=2).stderr
        a.root(*at_b)

        # Only a gets requests until the idle time has passed.
        a.root("login")
        end = time.monotonic() + TTL_S + 1
        while time.monotonic() < end:
            a.run("whoami")
            time.sleep(0.3)
        a.run("audit")


OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


@confman_only
class AccountLimitsTest(unittest.TestCase):
    """What a disabled service account and a busy user can no longer do, and what the command line
    says about users, environments and guards."""

    @classmethod
    def setUpClass(cls):
        cls.node = Node(args=[*QUICK, "--bcrypt-cost", "4"])
        cls.node.start()
        cls.addClassCleanup(cls.node.close)
        grants = [{"environment": "default", "prefix": "", "verbs": ["write"]}]
        ask(cls.node.endpoint, "PUT", "/v1/roles/dev", {"grants": grants})
        for user in ("root", "dev"):
            ask(cls.node.endpoint, "PUT", "/v1/users/" + user, {"roles": [user]})
            ask(cls.node.endpoint, "POST", f"/v1/users/{user}?action=password", {"password": "pw"})
        assert ask(cls.node.endpoint, "POST", "/v3/auth/enable", {})[0] == 200
        cls.cli = cls.node.cli.using(user="root:pw")

    def call(self, method, path, body=None, code=None, user="root", **headers):
        status, answer, _ = ask(self.node.endpoint, method, "/v1/" + path, body, user=user,
                                **headers)
        self.assertEqual(answer["code"] if status >= 400 else None, code, answer)
        return answer

    def login(self, user):
        token = self.call("POST", "login", {"user": user, "password": "pw"}, user=None)["token"]
        return {"authorization": "Bearer " + token}

    def account(self, name):
        """Returns the arguments of `call` that authenticate as a new account, by password."""
        self.call("PUT", "service-accounts/" + name, {"roles": ["dev"]})
        self.call("POST", f"users/service:{name}?action=password", {"password": "pw"})
        return dict(self.login("service:" + name), user=None)

    def disable(self, name, disabled=True):
        self.call("PUT", "service-accounts/" + name, {"roles": ["dev"], "disabled": disabled})

    def test_a_disabled_account_with_another_credential(self):
        account = self.account("ci")
        self.disable("ci")
        self.call("PUT", "config/a", {"value": 1}, "permission_denied", **account)
        self.call("GET", "config", None, "permission_denied", **account)
        self.assertEqual(ask(self.node.endpoint, "POST", "/v3/lease/grant", {"TTL": 9},
                             **account)[0], 403)
        self.disable("ci", False)
        self.call("PUT", "config/a", {"value": 1}, **account)

    def test_the_rollout_of_a_disabled_account(self):
        account = self.account("deploy")
        self.call("PUT", "flags/beta", OFF)
        plan = {"changes": [{"kind": "flag", "key": "beta", "value": dict(OFF, kill=False)}],
                "waves": [{}], "bake_s": 0, "gates": [{"person": 1}]}
        path = "rollouts/%d" % self.call("POST", "rollouts", plan, **account)["id"]
        self.disable("deploy")
        self.call("POST", path + ":approve", {})
        wait_until(lambda: "may no longer write" in self.call("GET", path).get("why", ""), SECONDS,
                   "the rollout is held")
        self.disable("deploy", False)
        wait_until(lambda: self.call("GET", path)["state"] == "done", SECONDS, "its end")

    @pytest.mark.check
    def test_the_large_import_of_a_disabled_account(self):
        account = self.account("loader")
        values = {f"k{n}": n for n in range(10000)}
        loader = self.node.rest.using(headers={"authorization": account["authorization"]})
        sent = loader.send("POST", "import?format=json&prefix=b/", values)
        self.call("PUT", "service-accounts/loader", {"roles": ["dev"], "disabled": True})
        stored = len(self.call("GET", "export?format=json&prefix=b/"))
        self.assertIn((sent.read().status, stored), ((200, 10000), (401, 0), (403, 0)))

    def test_one_user_gets_half_of_the_imports(self):
        links = []
        for headers in [self.login("dev")] * 12 + [self.login("root")]:
            link = http.client.HTTPConnection(self.node.endpoint, timeout=SECONDS)
            self.addCleanup(link.close)
            link.request("GET", "/v1/me", headers=headers)
            link.getresponse().read()
            links.append((link, headers))
        body = json.dumps({f"k{n}": n for n in range(130)})

        def begun():
            metrics = urllib.request.urlopen(urllib.request.Request(
                self.node.url + "/metrics", headers=links[-1][1]), timeout=SECONDS).read()
            return int(re.search(rb"^confman_large_changes_total (\d+)", metrics, re.M)[1])

        def send(n):
            links[n][0].request("POST", f"/v1/import?format=json&prefix=i{n}/", body, links[n][1])

        before = begun()
        with hung_disk(self.node):      # No import can end, and so make room.
            for n in range(12):
                send(n)
            sockets = [link.sock for link, _ in links]
            wait_until(lambda: len(select.select(sockets, [], [], 0)[0]) == 4, SECONDS, "refusals")
            send(12)
            wait_until(lambda: begun() == before + 9, SECONDS, "root's import begins")
        statuses = [link.getresponse().status for link, _ in links]
        self.assertEqual((sorted(statuses[:12]), statuses[12]), ([200] * 8 + [429] * 4, 200))

    def test_no_password_excludes_a_password_file(self):
        path = self.node.folder + "/new-password"
        write_private(path, "pw")
        self.assertIn(
            "--no-password",
            self.cli.expect(2, "user", "add", "both", "--no-password", "--new-password-file",
                            path).stderr)

    def test_a_password_that_cannot_be_stored(self):
        self.cli.must("user", "add", "cert", "--no-password")
        self.assertIn("cannot get one", self.cli.expect(1, "user", "passwd", "cert:pw").stderr)
        self.call("POST", "users/cert?action=password", {"password": "pw"}, "permission_denied",
                  user="dev")
        status, answer, _ = ask(self.node.endpoint, "POST", "/v3/auth/user/changepw",
                                {"name": "cert", "password": "pw"}, **self.login("root"))
        self.assertEqual((status, "cannot get one" in answer["message"]), (400, True), answer)

    def test_a_name_with_a_colon(self):
        self.cli.must("user", "add", "service:pw")
        self.call("PUT", "service-accounts/web", {"roles": ["dev"]})
        self.cli.must("user", "passwd", "service:web:a:b")
        self.call("POST", "login", {"user": "service:web", "password": "a:b"}, user=None)
        self.cli.expect(2, "user", "passwd", "service:web")     # There is no terminal to ask on.
        self.login("service")

    def test_a_wrong_password_is_reported_once(self):
        said = self.cli.expect(1, "config", "set", "a", "1", user="dev:wrong").stderr
        self.assertEqual(said.count("authentication failed"), 1, said)

    def test_deleting_a_parent_by_force(self):
        self.cli.must("environment", "set", "mid", "--parent", "default")
        self.cli.must("environment", "set", "leaf", "--parent", "mid")
        self.assertIn("--force", self.cli.expect(1, "environment", "delete", "mid").stderr)
        self.cli.must("environment", "delete", "mid", "--force")

    def test_mistyped_names(self):
        self.cli.must("environment", "set", "base")
        self.cli.must("environment", "set", "prod", "--parent", "base")
        for name, unknown in (("prod", False), ("base", False), ("prd", True)):
            said = self.cli.expect(0, "role", "grant", "qa", "-e", name, "--verbs", "read").stderr
            self.assertEqual(f"environment {name} does not exist" in said, unknown, said)
            said = self.cli.expect(int(unknown), "guard", "set", "pay/",
                                   stdin='{"environments": ["%s"]}' % name).stderr
            self.assertEqual(f"there is no environment {name};" in said, unknown, said)
        self.assertIn("this guard covers only pay;",
                      self.cli.expect(0, "guard", "set", "pay", stdin="{}").stderr)
