"""A person's login survives a restart, and serves `confman run` and the SDKs."""
import json
import stat
import tempfile
import unittest
from pathlib import Path
from typing import Any

from lib.http_client import b64
from lib.node import Node, confman_only, wait_until
from lib.projects import Team, add_user, enable_auth

PERSON = {"x-confman-login": "session"}


@confman_only
class Laptop(unittest.TestCase):
    def setUp(self) -> None:
        self.node = self.enterContext(Node(args=["--bcrypt-cost", "4"]))
        self.root = enable_auth(self.node)
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.file = self.home / "confman/logins.json"

    def log_in(self, user: str) -> str:
        return str(self.node.rest.post("login", dict(user=user, password="pw"),
                                       headers=PERSON)["token"])

    def cli(self, *words: str) -> str:
        env = dict(XDG_CONFIG_HOME=str(self.home), CONFMAN_CONTEXTS="", CONFMAN_SESSIONS="")
        return str(self.node.cli.expect(0, *words, env=env, stdin="pw\n").stdout)

    def restart(self) -> None:
        self.node.stop()
        self.node.start()

    def entries(self) -> list[dict[str, Any]]:
        return list(json.loads(self.file.read_text())["logins"])

    def test_a_restart_keeps_a_login_and_revives_none(self) -> None:
        users = "kept", "out", "changed", "disabled", "deleted"
        for user in users:
            add_user(self.root, user)
        tokens = {user: self.log_in(user) for user in users}
        self.root.post("logout", {}, token=tokens["out"])
        self.root.post("users/changed?action=password", dict(password="pw"))
        for disabled in True, False:
            self.root.post("users/disabled?action=update", dict(disabled=disabled))
        self.root.delete("users/deleted")
        add_user(self.root, "deleted")
        self.restart()
        working = [user for user in users
                   if self.node.rest.ask("GET", "projects", token=tokens[user]).status == 200]
        self.assertEqual(working, ["kept"])
        # The token of a program is not stored, so the log was not simply replayed.
        self.root.expect(401, "GET", "projects")
        self.root.post("logout", {}, token=tokens["kept"])
        self.restart()
        self.root.expect(401, "GET", "projects", token=tokens["kept"])

    def test_a_logout_deletes_the_record_which_could_outlast_its_revocation(self) -> None:
        def records() -> int:
            prefix = dict(key=b64("confman/login/"), range_end=b64("confman/login0"))
            return int(self.root.post("/v3/kv/range", prefix).get("count", 0))
        kept, ended = self.log_in("root"), self.log_in("root")
        wait_until(lambda: records() == 2, 20, "the records")
        self.root.post("logout", {}, token=ended)
        wait_until(lambda: records() == 1, 20, "the deletion of the record")
        self.restart()
        self.root.get("projects", token=kept)

    def test_a_shorter_lifetime_counts_from_the_login(self) -> None:
        token = self.log_in("root")
        self.root.put("config/after", dict(value="the record"))
        self.node.args += ["--auth-token-ttl", "2"]
        self.restart()
        # Any use of the token would prolong it.
        wait_until(lambda: self.node.rest.metric("confman_tokens") == 0, 20, "the login's end")
        self.restart()
        self.root.expect(401, "GET", "projects", token=token)

    def test_disabling_authentication_ends_a_login_for_good(self) -> None:
        token = self.log_in("root")
        self.root.post("/v3/auth/disable", {})
        self.node.rest.post("/v3/auth/enable", {})
        self.restart()
        self.root.expect(401, "GET", "projects", token=token)

    def test_the_sdks_find_a_login_with_its_endpoint(self) -> None:
        self.cli("login", "--user", "root", "--password-file", "-")
        [entry] = self.entries()
        self.assertEqual(stat.S_IMODE(self.file.stat().st_mode), 0o600)
        self.assertEqual((entry["context"], entry["endpoint"]), ("", self.node.endpoint))
        self.assertIn(self.node.endpoint, entry["addresses"])
        self.assertEqual(self.root.get("me", token=entry["token"])["user"], "root")
        self.cli("logout")
        self.assertEqual(self.entries(), [])

        self.cli("context", "add", "work", "--endpoint", self.node.endpoint, "--user", "root")
        self.cli("login", "--context", "work", "--password-file", "-")
        self.cli("context", "use", "work")
        self.assertEqual([(x["context"], bool(x["token"])) for x in self.entries()],
                         [("", True), ("work", True)])
        self.cli("context", "delete", "work", "--yes")
        self.assertEqual(self.entries(), [])

    def test_run_selects_the_login_for_its_child_and_passes_no_token(self) -> None:
        shop = Team(self.root, "shop")
        shop.rest["developer"].put("config/shop/workers?environment=dev", dict(value="8"))
        self.cli("login", "--user", shop.user("developer"), "--password-file", "-")
        said = self.cli("run", "--project", "shop", "-e", "dev", "--", "env")
        self.assertLessEqual({"WORKERS=8", "CONFMAN_PROJECT=shop", "CONFMAN_ENVIRONMENT=dev",
                              "CONFMAN_ENDPOINT=" + self.node.endpoint}, set(said.splitlines()))
        self.assertNotIn(self.entries()[0]["token"], said)
