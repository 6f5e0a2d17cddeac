"""What commands print on a terminal and into a pipe: lists, times, secrets, and users' text."""
import base64
import json
import os
import pty
import subprocess
import unittest

import pytest

from lib.node import ServerTest, confman_bin, confman_only, wait_until
from lib.vault import vault_node
from lib.web import curl

TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC"
EVIL = "x\x1b]0;owned\x07\u009b2J\nid 7 approved"


# Lists on a terminal and in a pipe, relative times, and reading and finding secrets.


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
        self.node.add_environments("width")
        for key, value in ("\u65e5\u672c\u8a9e", "wide"), ("e\u0301", "a\tb\n\x1b"), ("plain", "x"):
            self.cli("config", "set", key, value, "-e", "width")
        self.assertEqual(self.terminal("config", "list", "-e", "width"),
                         ["KEY     VALUE", "e\u0301       a\\tb\\n\\x1b", "plain   x",
                          "\u65e5\u672c\u8a9e  wide"])
        self.assertEqual(self.cli("config", "list", "-e", "width"),
                         "e\u0301\ta\tb\n\x1b\nplain\tx\n\u65e5\u672c\u8a9e\twide\n")

    def test_lists_have_headings(self):
        for command in ("config environment flag secret service draft rollout schema guard "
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
        for action, wave in (("was started", ""), ("has advanced", ", wave 1 of 2"),
                             ("was rolled back", ", wave 1 of 2")):
            self.assertIn(f"The rollout of waved {action} in default (rollout {rollout}{wave})",
                          shown)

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


def on_terminal(*words):
    """What a person would see."""
    pid, fd = pty.fork()
    if not pid:
        os.execv(confman_bin(), [confman_bin(), *words])
    out = bytearray()
    try:
        while data := os.read(fd, 65536):
            out.extend(data)
    except OSError:     # the other side is closed
        pass
    os.close(fd)
    os.waitpid(pid, 0)
    return out.decode().replace("\r\n", "\n")


@confman_only
class TerminalTest(ServerTest):
    """Users' text stays text: on a terminal, and in the server's log. A pipe gets every byte."""

    def confman(self, *words):
        done = subprocess.run([confman_bin(), *words, "--endpoint", self.node.endpoint],
                              capture_output=True, check=False, timeout=30)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout.decode()

    def seen(self, *words):
        text = on_terminal(*words, "--endpoint", self.node.endpoint)
        self.assertTrue(text.strip())
        for evil in "\x1b", "\x07", "\u009b", "\nid 7":
            self.assertNotIn(evil, text, words)
        return text

    def test_status_has_all_members(self):
        seen = on_terminal("status", "--endpoint", self.node.endpoint)
        self.assertRegex(seen, r"leader +up +\d+ ")
        self.assertIn("1 of 1 members are up", seen)
        self.assertNotIn("CLIENTS", self.confman("status"))

    def test_draft(self):
        body = {"title": EVIL, "changes": [{"key": "a", "value": "1"}]}
        self.assertEqual(self.node.rest.ask("POST", "drafts", body).status, 201)
        self.assertIn("x\\x1b]0;owned\\x07\\u009b2J\\nid 7", self.seen("draft", "list"))
        self.seen("draft", "show", "1")
        self.assertIn(EVIL, self.confman("draft", "list"))

    def test_values_and_keys(self):
        """A value keeps its lines where it stands alone."""
        value = "line 1\nline 2\x1b[2J"
        self.assertEqual(self.node.rest.ask("PUT", "config/text", {"value": value}).status, 201)
        self.assertIn("line 1\nline 2\\x1b[2J", self.seen("config", "get", "text"))
        self.assertIn("line 1\\nline 2\\x1b[2J", self.seen("config", "list", "text"))
        self.assertEqual(self.confman("config", "get", "text"), value + "\n")
        self.confman("put", EVIL, EVIL + "\u20ac")
        self.assertIn("x\\x1b]0;owned", self.seen("get", "x", "--prefix", "--keys-only"))
        self.assertEqual(self.confman("get", EVIL, "--print-value-only"), EVIL + "\u20ac\n")
        text = on_terminal("config", "get", "no\x1b[2J", "--endpoint", self.node.endpoint)
        self.assertNotIn("\x1b", text)      # standard error

    def test_log(self):
        key = "confman/draft-due/x\nlevel=error message=\"the disk is broken\"\x1b[2J"
        body = {"key": base64.b64encode(key.encode()).decode(), "value": "eA=="}
        self.assertEqual(self.node.rest.ask("POST", "/v3/kv/put", body).status, 200)

        def said():
            with open(self.node.log_path, encoding="utf-8") as f:
                return [line for line in f if "the disk is broken" in line]
        line = wait_until(said, 20, "it is logged")[0]
        self.assertRegex(line, r'^time=.*due="confman/draft-due/x.level=error message=\\"the')
        self.assertNotIn("\x1b", line)
