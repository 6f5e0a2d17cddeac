"""Groups that are stored in the cluster, disabled users, and the expiry of mapped roles."""
import contextlib
import http.client
import json
import os
import subprocess
import tempfile
import time
import unittest
from pathlib import Path
from typing import Any

import pytest

from lib.clock import fake_clock
from lib.http_client import b64
from lib.issuer import Issuer
from lib.node import confman_bin, confman_only, free_port, wait_until
from lib.oidc import ask, start
from lib.release import RELEASES
from lib.upgrade import at_version_32
from lib.web import curl

ROOT = ("-u", "root:root")


class People(unittest.TestCase):
    def setUp(self) -> None:
        self.issuer = self.enterContext(contextlib.closing(Issuer()))
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def start(self, *options: str) -> None:
        self.node = start(self.issuer, *options)
        self.addCleanup(self.node.close)
        self.cli("user", "add", "ann:pw")
        self.cli("project", "create", "shop", "--review", "prod", "--owner", "ann")

    def cli(self, *words: str, user: str = "root:root", status: int = 0) -> str:
        done = subprocess.run([confman_bin(), *words, "--endpoint", self.node.url, "--user", user],
                              capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, status, done)
        return done.stdout + done.stderr

    def root(self, method: str, path: str, body: Any = None) -> Any:
        answer = ask(self.node, method, path, body, args=ROOT)
        self.assertLess(answer.status, 300, answer)
        return answer.json

    def status(self, token: str, path: str = "me") -> int:
        return int(ask(self.node, "GET", path, token=token).status)

    def roles(self, token: str) -> list[str]:
        me = ask(self.node, "GET", "me", token=token, status=200).json
        return [role["name"] for role in me["roles"]]

    def add_group(self, group: str, role: str, *more: str) -> None:
        self.cli("project", "member", "add", "shop", "--group", group, "--as", role, *more,
                 user="ann:pw")

    def browser_login(self, **claims: Any) -> tuple[str, ...]:
        jar = str(self.folder / claims["sub"])
        self.issuer.claims = claims
        curl(self.node.url + "/v1/login/oidc", "-b", jar, "-c", jar, "-L", "--max-redirs", "3")
        return "-b", jar

    def approved_draft(self, token: str) -> str:
        change = {"key": "shop/a", "value": 1, "environment": "prod"}
        path = "drafts/%s" % self.root("POST", "drafts", {"title": "t", "changes": [change]})["id"]
        self.approve(path, token)
        self.assertEqual(self.approvals(path), 1)
        return path

    def approve(self, path: str, token: str) -> None:
        subprocess.run([confman_bin(), "draft", "approve", path.split("/")[1], "--endpoint",
                        self.node.url], env={**os.environ, "CONFMAN_TOKEN": token}, check=True,
                       capture_output=True)

    def approvals(self, path: str) -> int:
        return len(self.root("GET", path)["approvals"]["given"])

    def stream(self, path: str, authorization: str = "") -> http.client.HTTPResponse:
        connection = http.client.HTTPConnection(self.node.endpoint, timeout=60)
        self.addCleanup(connection.close)
        connection.request("GET", path,
                           headers={"authorization": authorization} if authorization else {})
        response = connection.getresponse()
        self.assertEqual(response.status, 200)
        return response


@confman_only
class Groups(People):
    def test_an_owner_adds_changes_and_removes_a_group(self) -> None:
        self.start()
        token = self.issuer.token(sub="bob", groups=["team", "other"])
        self.assertEqual(self.roles(token), [])
        self.add_group("team", "developer")
        self.assertEqual(self.roles(token), ["developer@shop", "group:oidc:team"])
        session = self.browser_login(sub="cyd", groups=["team"])
        write = ("PUT", "config/shop/a?environment=dev", {"value": 1})
        ask(self.node, *write, status=201, args=session)
        self.assertEqual(self.cli("project", "member", "list", "shop").split(),
                         ["ann", "owner", "group:oidc:team", "developer"])
        subjects = self.root("GET", "who-can?verb=read&resource=shop/a&environment=dev")["subjects"]
        self.assertLessEqual({("group", "group:oidc:team"), ("user", "oidc:cyd")},
                             {(s["type"], s["name"]) for s in subjects})
        self.assertIn("developer@shop", self.cli("auth", "can-i", "oidc:cyd", "write", "shop/a",
                                                 "-e", "dev"))
        self.assertIn("only through a group",
                      self.cli("project", "member", "remove", "shop", "oidc:cyd", status=1))
        self.add_group("team", "viewer")
        ask(self.node, *write, status=403, args=session)

        self.cli("project", "member", "add", "shop", "oidc:cyd", "--as", "viewer")
        stream = self.stream("/v1/watch?prefix=shop/&environment=dev", "Bearer " + token)
        self.cli("project", "member", "remove", "shop", "--group", "team", user="ann:pw")
        self.assertIn(b"event: denied", stream.read())
        self.assertEqual(self.roles(token), [])
        self.assertEqual(self.root("GET", "users/oidc:cyd")["roles"], ["viewer@shop"])
        self.assertNotIn("group:", self.cli("user", "list") + self.cli("role", "list"))

    def test_the_newest_token_with_the_claim_decides(self) -> None:
        self.start()
        self.add_group("team", "viewer")
        now = int(time.time())
        steps: list[tuple[int, Any, bool]] = [(9, ["team"], True), (8, None, True), (5, [], False),
                                              (7, ["team"], False), (3, "team", True)]
        for age, groups, member in steps:
            token = self.issuer.token(sub="bob", groups=groups, iat=now - age)
            self.assertEqual("viewer@shop" in self.roles(token), member, age)
        self.browser_login(sub="bob")
        self.assertEqual(self.root("GET", "users/oidc:bob")["roles"], [])

    @pytest.mark.check
    def test_groups_end_with_the_last_token_that_lists_them(self) -> None:
        """Keycloak and Entra ID omit the claim for a user who is in no group."""
        self.start("--oidc-role-ttl", "0")
        self.add_group("team", "viewer")
        now = int(time.time())
        for sub in "left", "stays":  # With the allowed clock skew, these last 10 seconds.
            self.assertIn("viewer@shop", self.roles(
                self.issuer.token(sub=sub, groups=["team"], iat=now - 300, exp=now - 50)))
        self.roles(self.issuer.token(sub="stays", groups=["team"]))
        token = self.issuer.token(sub="left", groups=None)
        wait_until(lambda: self.roles(token) == [], 30, "the user leaves the group")
        self.assertIn("viewer@shop", self.roles(self.issuer.token(sub="stays", groups=None)))

    def test_a_group_s_role_cannot_be_changed(self) -> None:
        """An owner who removes the group deletes the role, with whatever root has put into it."""
        self.start()
        self.add_group("team", "viewer")
        for words in (("add", "group:oidc:new"), ("delete", "group:oidc:team", "--yes"),
                      ("grant-permission", "group:oidc:team", "read", "a")):
            self.assertIn("grant-role --group", self.cli("role", *words, status=1))
        ask(self.node, "PUT", "roles/group:oidc:new", {"grants": []}, status=409, args=ROOT)
        self.cli("project", "member", "remove", "shop", "--group", "group:oidc:team")
        self.assertNotIn("group:", self.cli("role", "list"))

    def test_groups_stay_within_their_project_and_issuer(self) -> None:
        other = self.enterContext(contextlib.closing(Issuer()))
        issuers = self.folder / "issuers"
        issuers.write_text(json.dumps(
            {"ci": {"issuer": other.url, "audience": "confman", "groups-claim": "teams"}}))
        self.start("--oidc-issuers-file", str(issuers))
        self.add_group("team", "owner")
        self.assertEqual(self.roles(other.token(teams=["team"], groups=["team"])), [])
        self.add_group("team", "viewer", "--issuer", "ci")
        self.assertEqual(self.roles(other.token(teams=["team"])),
                         ["group:oidc-ci:team", "viewer@shop"])
        self.assertIn("no issuer", self.cli("project", "member", "add", "shop", "--group", "team",
                                            "--issuer", "cd", "--as", "viewer", status=1))
        self.cli("user", "grant-role", "--group", "team", "root", user="ann:pw", status=1)
        self.cli("project", "create", "pay")
        token = self.issuer.token(groups=["team"])
        member = {"user": "group:oidc:mine", "role": "viewer"}
        ask(self.node, "POST", "projects/pay/members", member, token, 403)
        ask(self.node, "POST", "projects/shop/members", member, token, 200)

        self.cli("user", "grant-role", "--group", "team", "root")
        self.assertEqual(self.status(token, "users"), 200)
        self.cli("user", "revoke-role", "--group", "team", "root")
        self.assertEqual(self.status(token, "users"), 403)
        self.cli("project", "delete", "shop", "--yes")
        self.cli("project", "create", "shop")
        self.assertEqual(self.roles(token), [])

    def test_a_directory_manages_groups(self) -> None:
        self.start()
        self.add_group("team", "viewer")
        tree = self.folder / "tree"
        self.cli("export", "--dir", str(tree))
        file, = (f for f in tree.rglob("*.yaml") if "group:oidc:team" in f.read_text())
        self.cli("plan", str(tree))
        file.write_text(file.read_text().replace("group:oidc:team", "group:oidc:crew"))
        self.cli("apply", str(tree), "--yes")
        self.assertEqual(self.roles(self.issuer.token(groups=["team", "crew"])),
                         ["group:oidc:crew", "viewer@shop"])

    def test_a_project_has_a_limited_number_of_groups(self) -> None:
        self.start()
        connection = self.enterContext(
            contextlib.closing(http.client.HTTPConnection(self.node.endpoint, timeout=60)))
        for i in range(101):
            connection.request(
                "POST", "/v1/projects/shop/members",
                json.dumps({"user": f"group:oidc:{i}", "role": "viewer"}),
                {"authorization": "Basic " + b64("ann:pw"), "content-type": "application/json"})
            with connection.getresponse() as response:
                self.assertEqual(response.status, 200 if i < 100 else 409, response.read())


@confman_only
class Disabled(People):
    def vault_token(self, token: str) -> str:
        made = curl(f"http://{self.vault}/v1/auth/token/create", "-H", "x-vault-token: " + token,
                    body=b"{}")
        return str(made.json["auth"]["client_token"])

    def check_credentials_end(self, *options: str) -> None:
        self.vault = f"127.0.0.1:{free_port()}"
        self.start("--vault-listen", self.vault, *options)
        self.cli("user", "grant-role", "ann", "ops")
        login = ("POST", "login", {"user": "ann", "password": "pw"})
        session = ask(self.node, *login, status=200).json["token"]
        tokens = [session, self.vault_token(session)]
        flags = curl(self.node.url + "/ofrep/v1/evaluate/flags", "-u", "ann:pw", "-H",
                     "content-type: application/json", body=b'{"context": {}}').json
        ticket = flags["eventStreams"][0]["endpoint"]["requestUri"]
        streams = [self.stream(ticket), self.stream("/v1/watch?prefix=a", "Basic " + b64("ann:pw")),
                   *(self.stream("/v1/watch?prefix=a", "Bearer " + token) for token in tokens)]

        self.cli("user", "disable", "ann")
        for stream in streams:
            stream.read()  # It returns when the server ends the stream.
        self.assertEqual(ask(self.node, *login, status=403).json["code"], "user_disabled")
        ask(self.node, "GET", "me", status=403, args=("-u", "ann:pw"))
        self.assertIn("ann is disabled", self.cli("user", "list"))
        self.assertIn("disabled", self.cli("auth", "can-i", "ann", "read", "a", status=1))
        self.assertEqual([self.status(token) for token in tokens], [401, 401])

        self.cli("user", "enable", "ann")
        for _ in "before a restart", "after it":
            self.assertEqual([self.status(token) for token in tokens], [401, 401])
            self.assertEqual(curl(self.node.url + ticket).status, 401)
            fresh = ask(self.node, *login, status=200).json["token"]
            self.assertEqual(self.status(self.vault_token(fresh)), 200)
            self.node.stop()
            self.node.start()

    def test_credentials_end_for_good(self) -> None:
        self.check_credentials_end()

    @pytest.mark.check
    def test_signed_tokens_end_for_good(self) -> None:
        key = self.folder / "key"
        key.write_text("k" * 64)
        self.check_credentials_end("--auth-token", f"jwt,priv-key={key},sign-method=HS256")

    def test_the_issuer_cannot_bring_a_user_back(self) -> None:
        self.start()
        self.add_group("team", "approver")
        claims = {"sub": "bob", "groups": ["team"]}
        token = self.issuer.token(**claims)
        draft = self.approved_draft(token)
        session = self.browser_login(**claims)
        stream = self.stream("/v1/watch?prefix=shop/&environment=dev", "Bearer " + token)
        self.cli("user", "disable", "oidc:bob")
        stream.read()
        later = self.issuer.token(**claims, iat=int(time.time()) + 30)
        self.assertEqual((self.status(token), self.status(later)), (401, 401))
        self.assertEqual(self.approvals(draft), 0)
        self.assertIs(self.root("GET", "users/oidc:bob")["disabled"], True)

        self.cli("user", "delete", "oidc:bob", "--yes")
        self.assertEqual(self.status(later), 401)
        ask(self.node, "GET", "users/oidc:bob", status=404, args=ROOT)
        self.cli("user", "enable", "oidc:bob")
        self.assertEqual((self.status(token), self.status(later)), (401, 200))
        ask(self.node, "GET", "me", status=401, args=session)
        self.assertEqual(self.approvals(draft), 0)
        self.approve(draft, later)
        self.assertEqual(self.approvals(draft), 1)

    def command_line_login(self, **claims: Any) -> tuple[int, str]:
        """Returns the exit status of confman login, and the text that the browser shows."""
        self.issuer.claims = claims
        wait_until(lambda: ask(self.node, "GET", "login/oidc").status == 302, 20,
                   "the issuer is known")
        with subprocess.Popen([confman_bin(), "login", "--endpoint", self.node.url], text=True,
                              env={"HOME": str(self.folder)}, stdout=subprocess.DEVNULL,
                              stderr=subprocess.PIPE) as login:
            assert login.stderr
            url = next(line for line in login.stderr if line.startswith("http")).strip()
            page = curl(curl(url).headers["location"]).text
            return login.wait(), page

    def test_a_person_who_never_logged_in(self) -> None:
        self.start()
        self.add_group("team", "approver")
        self.assertIn("user get oidc:frank: ", self.cli("user", "get", "oidc:frank", status=1))
        for words in ("enable", "oidc:frank"), ("disable", "oidc-none:frank"), ("disable", "oidc:"):
            self.assertIn("not found", self.cli("user", *words, status=1))
        self.cli("user", "disable", "oidc:frank", "--dry-run")
        self.assertIn("nobody has logged in as oidc:frank",
                      self.cli("user", "disable", "oidc:frank"))
        self.assertEqual(self.cli("user", "disable", "oidc:frank"), "the user is disabled\n")
        self.assertIn("oidc:frank is disabled", self.cli("user", "list"))
        self.assertEqual(self.status(self.issuer.token(sub="frank", groups=["team"])), 401)
        claims = {"sub": "frank", "groups": ["team"], "iat": int(time.time()) + 30}
        self.assertEqual(self.command_line_login(**claims),
                         (1, "You are not logged in: the terminal says why.\n"))
        self.cli("user", "enable", "oidc:frank")
        self.assertEqual(self.command_line_login(**claims),
                         (0, "You are logged in. This page may be closed.\n"))
        self.assertIn("approver@shop", self.roles(self.issuer.token(**claims)))

    def test_a_void_approval_is_not_recorded(self) -> None:
        self.start("--audit-log", str(self.folder / "audit"))
        self.add_group("team", "approver")
        draft = self.approved_draft(self.issuer.token(sub="bob", groups=["team"]))
        self.cli("user", "disable", "oidc:bob")
        self.approve(draft, self.issuer.token(sub="cyd", groups=["team"]))
        self.cli("draft", "publish", draft.split("/")[1])
        wait_until(lambda: '"approvers":["oidc:cyd"]' in self.cli("audit"), 60, "the audit record")
        self.cli("user", "enable", "oidc:bob")
        self.cli("user", "disable", "oidc:cyd")  # This approval did count.
        history = self.cli("config", "history", "shop/a", "-e", "prod", "--output", "json")
        self.assertIn('"approvers":["oidc:cyd"]', history)

    def test_what_is_refused(self) -> None:
        self.start()
        self.assertIn("root cannot be disabled", self.cli("user", "disable", "root", status=1))
        self.cli("user", "disable", "nobody", status=1)
        self.root("PUT", "service-accounts/ci", {"roles": [], "disabled": True})
        self.assertIn("service account", self.cli("user", "enable", "service:ci", status=1))
        self.cli("user", "disable", "ann", user="ann:pw", status=1)
        self.cli("user", "grant-role", "ann", "root")
        self.assertIn("yourself", self.cli("user", "disable", "ann", user="ann:pw", status=1))
        self.cli("user", "disable", "ann", "--dry-run")
        self.assertNotIn("disabled", self.root("GET", "users/ann"))
        user = self.root("PUT", "users/new", {"roles": ["dev"], "disabled": True})
        self.assertEqual((user["roles"], user["disabled"]), (["dev"], True))
        self.assertEqual(self.root("PUT", "users/new", {"roles": ["dev"]}), user)


@confman_only
class Mappings(People):
    def restart(self, rules: str, *more: str) -> None:
        self.node.stop()
        self.node.args[self.node.args.index("--oidc-map") + 1] = rules
        self.node.args += more
        self.node.start()

    def own_roles(self, name: str) -> Any:
        return self.root("GET", "users/oidc:" + name)["roles"]

    def test_a_role_ends_with_its_mapping(self) -> None:
        self.start()
        self.assertEqual(self.roles(self.issuer.token(sub="bob", roles=["Admin"],
                                                      groups=["g-dev"])), ["dev", "root"])
        self.cli("user", "grant-role", "oidc:bob", "viewer@shop")
        self.restart("groups=g-dev:dev")
        wait_until(lambda: self.own_roles("bob") == ["dev", "viewer@shop"], 60, "root is revoked")
        self.cli("user", "grant-role", "oidc:bob", "root")
        self.restart("groups=g-ops:ops")
        wait_until(lambda: self.own_roles("bob") == ["root", "viewer@shop"], 60, "dev is revoked")

    @pytest.mark.check
    def test_that_holds_when_the_history_no_longer_has_the_grant(self) -> None:
        set_clock = self.enterContext(fake_clock(self.folder))
        self.start("--oidc-role-ttl", "0")
        self.roles(self.issuer.token(sub="bob", roles=["Admin"]))
        self.restart("roles=Admin:root")
        record = {"key": b64("confman/confirmed/roles/oidc:bob")}
        rest = self.node.rest.using(user="root:root")
        wait_until(lambda: rest.post("/v3/kv/range", record).get("kvs"), 60, "it is recorded")
        set_clock(500)
        self.cli("user", "add", "later:pw")
        self.assertNotIn("oidc:bob", self.cli("user", "history"))
        self.restart("groups=g-dev:dev")
        wait_until(lambda: self.own_roles("bob") == [], 60, "root is revoked")

    def test_a_deleted_user_stays_disabled(self) -> None:
        self.start()
        self.roles(self.issuer.token(sub="bob", groups=["g-dev"]))
        self.cli("user", "delete", "oidc:bob")
        later = int(time.time()) + 2
        token = self.issuer.token(sub="bob", groups=["g-dev"], iat=later)
        self.assertEqual(self.status(token), 401)
        self.cli("user", "enable", "oidc:bob")
        self.assertEqual(self.roles(self.issuer.token(sub="bob", groups=["g-dev"], iat=later, n=1)),
                         ["dev"])


@confman_only
class Expiry(People):
    def own_roles(self) -> Any:
        return self.root("GET", "users/oidc:bob")["roles"]

    @pytest.mark.check
    def test_unconfirmed_roles_expire_and_return(self) -> None:
        self.start("--oidc-role-ttl", "1s", "--audit-log", str(self.folder / "audit"))
        self.add_group("team", "approver")
        token = self.issuer.token(sub="bob", groups=["team", "g-dev"])
        self.assertEqual(self.status(token), 200)
        self.cli("user", "grant-role", "oidc:bob", "viewer@shop")
        wait_until(lambda: self.own_roles() == ["viewer@shop"], 60, "the mapped roles expire")
        self.assertGreaterEqual(int(self.node.rest.metric("confman_oidc_roles_expired_total")), 2)
        wait_until(lambda: '"door":"expiry"' in self.cli("audit"), 60, "the audit log has a record")
        roles = ["approver@shop", "dev", "group:oidc:team", "viewer@shop"]
        wait_until(lambda: self.roles(token) == roles, 60, "the roles return")

    def test_a_new_cluster_expires_roles_after_a_week(self) -> None:
        set_clock = self.enterContext(fake_clock(self.folder))
        self.start()
        self.add_group("team", "approver")
        claims = {"groups": ["team", "g-dev"], "exp": int(time.time()) + 30 * 86400}
        draft = self.approved_draft(self.issuer.token(sub="bob", **claims))
        active = self.issuer.token(sub="cyd", **claims)
        self.roles(active)
        set_clock(5)
        active = self.issuer.token(sub="cyd", n=1, **claims)
        roles = self.roles(active)
        self.root("PUT", "config/barrier", {"value": 1})
        self.node.stop()
        set_clock(8)
        self.node.start()
        wait_until(lambda: self.own_roles() == [], 120, "the mapped roles expire")
        self.assertEqual(self.approvals(draft), 0)
        self.assertEqual(self.root("GET", "users/oidc:cyd")["roles"], roles[1:])

    @pytest.mark.soak
    @pytest.mark.old_release
    def test_an_older_cluster_counts_the_week_from_its_upgrade(self) -> None:
        set_clock = self.enterContext(fake_clock(self.folder))
        with RELEASES["0.2"].running():
            self.node = start(self.issuer)
        self.addCleanup(self.node.close)

        def restart(day: int, *options: str) -> None:
            self.node.stop()
            set_clock(day)
            self.node.args[self.node.args.index("--oidc-fetch-gap") + 2:] = options
            self.node.start()

        with at_version_32():
            restart(0)
        wait_until(lambda: self.root("GET", "cluster")["level"] == 32, 60, "version 32")
        self.roles(self.issuer.token(sub="bob", groups=["g-dev"]))
        restart(30)
        wait_until(lambda: self.root("GET", "cluster")["migrated"], 120, "it has migrated")
        restart(36)
        self.roles(self.issuer.token(sub="cyd", groups=["g-dev"],
                                     exp=int(time.time()) + 40 * 86400))
        self.assertEqual(self.own_roles(), ["dev"])
        restart(38)
        wait_until(lambda: self.own_roles() == [], 120, "the mapped roles expire")

    @pytest.mark.check
    def test_a_renewal_confirms_the_groups(self) -> None:
        self.start("--oidc-role-ttl", "20s")
        self.add_group("team", "viewer")
        self.browser_login(sub="bob", groups=["team"], ttl=0)  # It is renewed every second.
        key = "confman/confirmed/groups/oidc:bob"
        before = self.cli("get", key)
        wait_until(lambda: self.cli("get", key) not in (before, ""), 60, "a renewal is recorded")

    def test_requests_write_nothing(self) -> None:
        self.start()
        self.add_group("team", "viewer")
        now = int(time.time())
        revisions = []
        for n in range(3):
            self.roles(self.issuer.token(groups=["team", "g-dev"], iat=now, exp=now + 300, n=n))
            revisions.append(self.root("PUT", "config/barrier", {"value": n})["revision"] - n)
        self.assertEqual(revisions[1], revisions[2])
