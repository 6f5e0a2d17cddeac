"""Lists on a terminal and in a pipe, relative times, and reading and finding secrets."""
import base64
import json
import os
import pty
import subprocess
import unittest

import pytest

from lib.node import confman_bin, confman_only, wait_until
from lib.vault import vault_node
from lib.web import curl

TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC"


@confman_only
class CommandTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = cls.enterClassContext(vault_node())

    def command(self, words):
        return [confman_bin(), *words, "--endpoint", self.node.endpoint]

    def cli(self, *words, status=0, stdin=""):
        done = subprocess.run(self.command(words), input=stdin, text=True, capture_output=True,
                              check=False, timeout=120)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr if status else done.stdout


class ListOutputTest(CommandTest):
    def terminal(self, *words):
        ours, theirs = pty.openpty()
        out = b""
        with subprocess.Popen(self.command(words), stdout=theirs, env={**os.environ, "TZ": "UTC"}):
            os.close(theirs)
            try:
                while data := os.read(ours, 65536):
                    out += data
            except OSError:     # the command has closed the terminal
                pass
        os.close(ours)
        return out.decode().splitlines()

    def test_columns_are_aligned_by_display_width(self):
        for key, value in ("\u65e5\u672c\u8a9e", "wide"), ("e\u0301", "a\tb\n\x1b"), ("plain", "x"):
            self.cli("config", "set", key, value, "-e", "width")
        self.assertEqual(self.terminal("config", "list", "-e", "width"),
                         ["KEY     VALUE", "e\u0301       a\\tb\\n\\x1b", "plain   x",
                          "\u65e5\u672c\u8a9e  wide"])
        self.assertEqual(self.cli("config", "list", "-e", "width"),
                         "e\u0301\ta\tb\n\x1b\nplain\tx\n\u65e5\u672c\u8a9e\twide\n")

    def test_lists_have_headings(self):
        for command in ("config environment flag secret service draft rollout batch schema guard "
                        "quota lease user role service-account alarm sink").split():
            self.assertRegex(self.terminal(command, "list")[0], "^[A-Z][A-Z ]+$", command)

    def test_rollout_events_in_the_timeline(self):
        self.cli("flag", "set", "waved", '{"percentage": 0}')
        rollout = json.loads(self.cli("rollout", "start", "waved", '{"percentage": 100}', "--flag",
                                      "--waves", "10%", "--json"))["id"]

        def piped():
            return self.cli("timeline", "--kind", "rollout")

        wait_until(lambda: f"waved advanced: rollout {rollout}, wave 1 of 2" in piped(), 60,
                   "the first wave")
        self.cli("rollout", "abort", str(rollout))
        shown = "\n".join(self.terminal("timeline", "--kind", "rollout"))
        for action in "started", "advanced to wave 1 of 2", "rolled back in wave 1 of 2":
            self.assertRegex(shown, f"(?m)rollout {rollout} of default/waved {action}$")

    def test_times_and_sizes(self):
        self.cli("secret", "put", "timed", "a=b")
        self.assertRegex(self.terminal("secret", "versions", "timed")[1], f"^1 +{TIME}  -$")
        self.assertRegex(self.cli("secret", "versions", "timed"),
                         r"^VERSION  CREATED \(MS\)   STATE\n1        \d{13}  \n$")
        self.cli("quota", "set", "prefix", "q/", "--max-bytes", "1572864")
        self.assertIn("0 B/1.5 MiB", self.terminal("quota", "list")[1])
        self.assertIn(" 0/1572864 ", self.cli("quota", "list"))

    def test_durations_count_back_from_now(self):
        self.cli("config", "set", "recent", "1")
        self.assertIn("recent", self.cli("timeline", "recent", "--since", "1d12h"))
        self.assertNotIn("recent", self.cli("timeline", "recent", "--until", "1d"))
        self.assertIn("- default/recent", self.cli("rollback", "1d", "recent", "--dry-run"))

    def test_secret_field(self):
        self.cli("secret", "put", "db", "-", stdin='{"key": "a=b\\nc", "port": 5432}')
        self.assertEqual(self.cli("secret", "get", "db", "--field", "key"), "a=b\nc")
        self.assertEqual(self.cli("secret", "get", "db", "--field", "port"), "5432")
        self.assertEqual(self.cli("secret", "get", "db", "--field", "key", "--json"), '"a=b\\nc"\n')
        self.assertIn("its fields are: key, port",
                      self.cli("secret", "get", "db", "--field", "user", status=1))


class SecretListTest(CommandTest):
    @pytest.mark.check
    def test_complete_and_filtered(self):
        """A list reads only keys, so raw ones stand in for more secrets than a page holds."""
        for path in "z/Billing/db", "z/web", "top":
            self.cli("secret", "put", path, "a=b")
        root = self.cli("get", "confman/secret/", "--prefix", "--keys-only").split()[0][:-3]
        many = [f"many/{i:05}" for i in range(10100)]
        for at in range(0, len(many), 100):
            puts = [{"request_put": {"key": base64.b64encode((root + name).encode()).decode()}}
                    for name in many[at:at + 100]]
            answer = curl(self.node.url + "/v3/kv/txn", "-H", "Content-Type: application/json",
                          body=json.dumps({"success": puts}).encode())
            self.assertEqual(answer.status, 200, answer)
        self.assertEqual(self.cli("secret", "list"), "many/\ntop\nz/\n")
        self.assertEqual(self.cli("secret", "list", "--recursive").split(),
                         [*many, "top", "z/Billing/db", "z/web"])
        self.assertEqual(self.cli("secret", "list", "z", "--recursive"), "z/Billing/db\nz/web\n")
        found = json.loads(self.cli("secret", "list", "--search", "billing", "--json"))
        self.assertEqual((found["names"], found["more"]), (["z/Billing/db"], False))

        self.cli("role", "add", "some")
        for prefix in "many/", "z/w":
            self.cli("role", "grant-permission", "some", "read", root + prefix, "--prefix")
        for user in "root", "ann":
            self.cli("user", "add", user + ":secret-word")
        self.cli("user", "grant-role", "root", "root")
        self.cli("user", "grant-role", "ann", "some")
        self.cli("auth", "enable")
        self.assertEqual(self.cli("secret", "list", "--recursive", "--user",
                                  "ann:secret-word").split(), [*many, "z/web"])
