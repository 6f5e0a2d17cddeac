"""The tests that every kind of sink has to pass."""
import base64
import unittest

from lib.node import confman_only, wait_until
from lib.sink_targets import SECONDS, Postgres, Receiver, ask, cli, files_with, put, status_of
from lib.vault import vault_node

MARKER = "marker-7f3a9c51"
ODD = "a:b/ü '\"\\{x},*"
FLAG = dict(percentage=12.5, target_users=["ann", 'b"\\,}'])


def raw_put(node, key, value):
    ask(node, "/v3/kv/put", dict(key=base64.b64encode(key).decode(),
                                 value=base64.b64encode(value).decode()))


def values(target):
    return {name[2]: value for name, (_, value) in target.content().items()}


@confman_only
class SinkCase(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(vault_node())

    def sync(self, *more, status=0, node=None, name="one"):
        to = () if "--to" in more else ("--to", self.target.url)
        return cli(node or self.node, "sink", "run", name, *to,
                   *self.target.options, "--until-caught-up", *more, status=status)

    def verify(self, *more, status=0):
        return cli(self.node, "sink", "verify", "one", "--to", self.target.url,
                   *self.target.options, *more, status=status)

    def arrives(self, key, value):
        wait_until(lambda: values(self.target).get(key) == value, SECONDS, key + " arrives")

    def story(self):
        """A snapshot, changes, and a second snapshot after a compaction."""
        node = self.node
        wanted = {ODD: "'); --\n", "n": 1.5, "j": {"version": [None]}, "version:n": True, "e": "",
                  "r": "${secret:secret/db#password}"}
        cli(node, "secret", "put", "db", "password=" + MARKER)
        raw_put(node, b"plain", MARKER.encode())
        raw_put(node, b"confman/config/default/raw", b"\xff\x00")
        for key, value in wanted.items():
            put(node, key, value)
        ask(node, "/v1/flags/f", FLAG, "PUT")
        self.assertNotIn("confman:", self.sync())
        wanted.update(raw="/wA=", f=FLAG)
        self.assertEqual(values(self.target), wanted)

        if isinstance(self.target, Postgres):
            self.target.keep_journal()
        before = len(self.target.journal())
        put(node, "n", 2)
        cli(node, "config", "delete", "n")
        put(node, "n", 3, change_log="why")
        cli(node, "config", "delete", "e")
        cli(node, "secret", "put", "db", "password=" + MARKER)
        self.sync()
        self.assertEqual([v for _, key, v in self.target.journal() if key == "n"][-2:], [2, 3])

        cli(node, "config", "delete", "version:n")
        cli(node, "compact", str(put(node, "late", 1)["revision"]))
        self.assertTrue(status_of(node, "one")["needs_snapshot"])
        self.assertIn("taking a snapshot", self.sync())
        del wanted["e"], wanted["version:n"]
        self.assertEqual(values(self.target), dict(wanted, n=3, late=1))
        if not isinstance(self.target, Receiver):   # which cannot be asked what it has
            self.assertEqual(len(self.target.journal()), before + 3)
            self.assertIn("differences: 0", self.verify())
        self.assertEqual(files_with(self.target.folder, MARKER), [])
        status = status_of(node, "one")
        self.assertEqual([status[x] for x in ("state", "snapshots", "skipped", "lag_revisions")],
                         ["stopped", 2, 0, 0])
