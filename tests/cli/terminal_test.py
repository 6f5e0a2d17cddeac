"""Users' text stays text: on a terminal, and in the server's log. A pipe gets every byte."""
import base64
import json
import os
import pty
import subprocess

from lib.node import ServerTest, confman_bin, confman_only, wait_until
from lib.web import curl

EVIL = "x\x1b]0;owned\x07\u009b2J\nid 7 approved"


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
    def confman(self, *words):
        done = subprocess.run([confman_bin(), *words, "--endpoint", self.node.endpoint],
                              capture_output=True, check=False, timeout=30)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout.decode()

    def ask(self, path, body, *args):
        return curl(self.node.url + path, "-H", "Content-Type: application/json", *args,
                    body=json.dumps(body).encode()).status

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
        self.assertEqual(self.ask("/v1/drafts", body), 201)
        self.assertIn("x\\x1b]0;owned\\x07\\u009b2J\\nid 7", self.seen("draft", "list"))
        self.seen("draft", "show", "1")
        self.assertIn(EVIL, self.confman("draft", "list"))

    def test_values_and_keys(self):
        """A value keeps its lines where it stands alone."""
        value = "line 1\nline 2\x1b[2J"
        self.assertEqual(self.ask("/v1/config/text", {"value": value}, "-X", "PUT"), 201)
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
        self.assertEqual(self.ask("/v3/kv/put", body), 200)

        def said():
            with open(self.node.log_path, encoding="utf-8") as f:
                return [line for line in f if "the disk is broken" in line]
        line = wait_until(said, 20, "it is logged")[0]
        self.assertRegex(line, r'^time=.*due="confman/draft-due/x.level=error message=\\"the')
        self.assertNotIn("\x1b", line)
