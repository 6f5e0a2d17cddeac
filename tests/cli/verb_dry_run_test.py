"""--dry-run and the confirmation, for every verb in the tables of the command line."""
import base64
import json
import os
import pathlib
import pty
import re
import unittest
from unittest import mock

import pytest

from lib.node import Node, confman_only
from lib.seal import sealed_node
from lib.verbs import FAILURES, FLAG, NEED_A_DATABASE, Fixture, verbs
from lib.web import curl

# These run until they are stopped, or work on a server's files.
REFUSE = {"lock", "elect", "lease keep-alive", "service sidecar", "service certificate", "sink run",
          "init", "join", "reset-root", "member confirm-move",
          "mirror", "cluster up", "sync remove", "sync kubernetes", "sync consul"}
# These need another system. The file named tests their dry run.
ELSEWHERE = {"secret import": "vault_access_test.py", "snapshot restore": "backup_test.py",
             "import etcd": "backup_test.py", "cluster restart": "upgrade_test.py",
             **{name: "database_lease_test.py" if "lease" in name else "database_rotation_test.py"
                for name in NEED_A_DATABASE if not name.endswith(" get")},
             **{"import " + kind: "sources_test.py"
                for kind in ("postgres", "redis", "consul", "apollo", "nacos")}}
DESTROY = {"database rotate", "database delete", "database resume", "rotation confirm",
           "database lease revoke", "cluster finalize",
           "del", "compact", "lease revoke", "draft delete", "secret destroy", "secret remove",
           "mesh remove", "mesh revoke", "user delete", "role delete", "service-account delete",
           "service-account key revoke", "service-account key rotate", "approle delete",
           "member remove", "region remove", "region discard", "region discard-all", "seal init",
           "ca finish", "project delete", "project key rotate", "project key remove",
           "project notify remove", "cluster notify remove",
           "project unshare", "environment remove", "issuer remove", "pki remove",
           "certificate revoke",
           "seal migrate", "sink delete", "secret configure", "region share", "region rejoin",
           "region failover", "region recover", "project rollback",
           "secret import", "txn", "auth disable", "snapshot save", "ca export", "promote"}


def keys(node):
    """The keys, without those that the server writes some time after a registration."""
    everything = json.dumps({"key": "AA==", "range_end": "AA=="}).encode()
    pairs = curl(node.url + "/v3/kv/range", "-X", "POST", body=everything).json.get("kvs", [])
    found = {base64.b64decode(kv["key"]): kv["mod_revision"] for kv in pairs}
    return {key: revision for key, revision in found.items()
            if not key.startswith((b"confman/probes", b"confman/services/"))}


def state(fixture):
    lines = ("auth status", "lease list", "quota list", "seal status", "region status")
    members = json.loads(fixture.output("member list --json"))["members"]
    return (keys(fixture.node), [fixture.output(line) for line in lines], fixture.files(),
            [(member["id"], member["peer"]) for member in members],
            fixture.output("get --prefix confman/ --revision 2 --count-only"))


def writes(fixture):
    table = verbs()
    return {name: words for name, words in fixture.samples(table).items()
            if table[name].effect != "reads"}


@confman_only
class DryRuns(unittest.TestCase):
    def setUp(self):
        self.fixture = Fixture(self.enterContext(sealed_node())).populate()

    def test_every_verb_that_writes_has_a_dry_run_or_refuses_it(self):
        table = verbs()
        writers = {name for name, verb in table.items() if verb.effect != "reads"}
        self.assertEqual(writers, {*writes(self.fixture), *REFUSE, *ELSEWHERE})
        self.assertEqual({name for name, verb in table.items() if verb.dry_run}, writers - REFUSE)
        self.assertEqual({name for name, verb in table.items() if verb.yes}, DESTROY)
        before = state(self.fixture)
        for name, words in writes(self.fixture).items():
            with self.subTest(name):
                done = self.fixture.run([*words, "--dry-run"])
                self.assertIn(done.returncode, (0, 1), done)
                if done.returncode == 0:
                    self.assertRegex(done.stdout, "would|dry run|Nothing was|no context")
        for name in REFUSE:
            with self.subTest(name):
                done = self.fixture.run([*name.split(), "--dry-run"])
                self.assertEqual(done.returncode, 2, done)
        self.assertEqual(state(self.fixture), before)

    @pytest.mark.check
    def test_a_dry_run_predicts_the_real_run(self):
        for words in map(self.fixture.words, FAILURES.strip().splitlines()):
            with self.subTest(" ".join(words)):
                dry, real = self.fixture.run([*words, "--dry-run"]), self.fixture.run(words)
                self.assertEqual((dry.returncode, dry.stdout), (1, ""), dry)
                without_preview = re.sub(r"(?m)^ *[-+~] .*\n", "", dry.stderr)
                self.assertEqual((real.returncode, real.stderr), (1, without_preview))
        succeeded = 0
        for name, words in writes(self.fixture).items():
            with self.subTest(name):
                dry, real = self.fixture.run([*words, "--dry-run"]), self.fixture.run(words)
                succeeded += real.returncode == 0
                if "not checked: " not in dry.stdout:
                    self.assertEqual(dry.returncode, real.returncode, (dry, real))
        self.assertGreater(succeeded, 70)

    def test_permissions_are_checked(self):
        self.fixture.output("auth enable")
        for line in ("put raw 2", "secret remove s", "user delete ann", "member remove 1",
                     "flag delete f", "role grant r --verbs write --environment default"):
            with self.subTest(line):
                done = self.fixture.run([*line.split(), "--dry-run", "--user", "ann:p"])
                self.assertEqual(done.returncode, 1, done)
                self.assertIn("permission", done.stderr)

    def test_reports(self):
        output = self.fixture.output
        self.assertEqual(output("del --prefix q/ --dry-run"),
                         'dry run: would delete all keys that begin with "q/"\n'
                         'keys that match now: 1\n')
        self.assertIn('from "a" up to, but not including, "b"',
                      output("del a --range-end b --dry-run"))
        grant = "role grant %s app/ -e default --verbs read --dry-run"
        self.assertEqual(output(grant % "r"), 'dry run: would grant read on the prefix "app/" to '
                                              'role r (--environment default)\n')
        self.assertIn("role typo does not exist, and would be created", output(grant % "typo"))
        self.assertEqual(output("--dry-run user add bob:hunter2"), "dry run: would add user bob\n")
        self.assertNotIn("not checked", output("secret put s a=3 --dry-run"))
        self.assertIn("not checked", output("secret put s a=3 --namespace new --dry-run"))
        self.assertIn('+ "3"', output("config set k 3 --dry-run"))
        self.assertRegex(output("flag set f '%s' --dry-run" % (FLAG % "on")),
                         '/defaultVariant\n  - "off"\n  \\+ "on"')
        self.assertIn("- flag default/f\n", output("flag delete f --dry-run"))
        self.assertIn("the success branch", output("txn txn.txt --dry-run"))
        self.assertEqual(json.loads(output("role add other --dry-run --json")),
                         {"dry_run": True, "would": "add role other"})

    def test_likely_mistakes_are_pointed_out(self):
        for line, status, said in (("secret rotate --namespace typo", 1, "no namespace typo"),
                                   ("secret configure max_versions=30 --namespace typo", 0,
                                    "typo has no secrets"),
                                   ("secret rotate --namespace typo --force", 0, "^$"),
                                   ("secret put p a=1 --namespace n", 0, "^$"),
                                   ("secret rotate --namespace n", 0, "^$"),
                                   ("get raw --keys-only --print-value-only", 0, "nothing to"),
                                   ("user add empty:", 2, "password of empty is empty"),
                                   ("role grant r -e x --verbs read,get", 1, '"get" is not')):
            with self.subTest(line):
                done = self.fixture.run(line.split())
                self.assertEqual(done.returncode, status, done)
                self.assertRegex(done.stderr, said)

    def on_terminal(self, line, answer):
        """Returns the exit status and what the terminal shows."""
        master, slave = pty.openpty()
        with open(master, "rb", buffering=0) as screen:
            os.write(master, answer.encode() + b"\n")
            done = self.fixture.run(line.split(), stdin=slave, stderr=slave)
            os.write(slave, b"END")
            shown = b""
            while not shown.endswith(b"END"):
                shown += screen.read(4096)
            os.close(slave)
        return done.returncode, shown.decode()

    def test_a_terminal_is_told_of_an_unknown_environment(self):
        # A raw put creates no record of the environment.
        self.fixture.output("put confman/flag/flags-only/f '%s'" % (FLAG % "on"))
        for line in ("flag list -e", "flag export -e", "config list -e", "timeline -e",
                     "diff --prefix --to-environment"):
            with self.subTest(line):
                self.assertIn("typo does not exist", self.on_terminal(line + " typo", "")[1])
        self.assertNotIn("not exist", self.on_terminal("flag list -e flags-only", "")[1])
        self.assertIn("check --ns", self.on_terminal("service list --ns typo", "")[1])
        self.assertEqual(self.fixture.run("flag list -e typo".split()).stderr, "")

    def test_a_terminal_is_asked_before_another_file_is_replaced(self):
        path = pathlib.Path(self.fixture.folder, "keep")
        path.write_text("precious text\n", encoding="utf-8")
        for line in "snapshot save keep", "ca export keep":
            status, shown = self.on_terminal(line, "")
            self.assertEqual((status, "Replace it? [y/N]" in shown), (1, True), shown)
        self.assertIn("no session token", self.fixture.run("get raw --session keep".split()).stderr)
        self.assertEqual(path.read_text(encoding="utf-8"), "precious text\n")
        for line, answer, asks in (("keep", "y", True), ("keep --etcd", "n", False),
                                   ("keep", "n", False), ("password --yes", "n", False)):
            status, shown = self.on_terminal("snapshot save " + line, answer)
            self.assertEqual((status, "[y/N]" in shown), (0, asks), shown)
        os.mkfifo(path.with_name("pipe"))
        self.assertIn("not a regular file", self.fixture.run("snapshot save pipe".split()).stderr)

    def test_a_terminal_is_asked_before_data_is_destroyed(self):
        with open(os.path.join(self.fixture.folder, "range.txt"), "w", encoding="utf-8") as f:
            f.write("\nput t 2\n\ndel q/ --prefix\n")
        self.enterContext(mock.patch.dict(os.environ, VAULT_TOKEN="unused"))
        before = state(self.fixture)
        for line, loss in (("txn range.txt", "keys that match now: 1"),
                           ("secret import --overwrite --from-vault " + self.fixture.node.url,
                            "with all their versions"),
                           ("del --prefix q/", "keys that match now: 1"), ("compact 5", "before"),
                           ("secret remove s", "secret s with all its versions"),
                           ("secret configure s max_versions=1", "s loses its older versions"),
                           ("secret configure max_versions=1", "at its next write"),
                           ("auth disable", "can then read and change everything"),
                           ("user delete ann", "user ann"), ("seal init --renew", "shares")):
            with self.subTest(line):
                status, shown = self.on_terminal(line, "")
                self.assertEqual(status, 1, shown)
                self.assertIn(loss, shown)
                self.assertIn("Continue at %s? [y/N]" % self.fixture.node.endpoint, shown)
        status, shown = self.on_terminal("user delete none", "y")
        self.assertEqual((status, "[y/N]" in shown), (1, False), shown)
        self.assertEqual(state(self.fixture), before)
        for line, answer, asks in (("secret configure s max_versions=2", "n", False),
                                   ("txn txn.txt", "n", False), ("txn range.txt", "y", True),
                                   ("txn", "\nput t 3\ndel z --prefix\n\x04y", True),
                                   ("secret remove s", "y", True), ("del raw", "n", False),
                                   ("user delete ann -y", "n", False),
                                   ("del --prefix q/ --yes", "n", False)):
            with self.subTest(line):
                status, shown = self.on_terminal(line, answer)
                self.assertEqual((status, "[y/N]" in shown), (0, asks), shown)
                self.assertNotEqual(before, before := state(self.fixture))


@confman_only
@pytest.mark.check
class ServerWithoutDryRuns(unittest.TestCase):
    def test_nothing_is_written_to_etcd(self):
        fixture = Fixture(self.enterContext(Node(kind="etcd")))
        for line in ("put raw 1", "user add ann:p", "role add r"):
            fixture.output(line)
        fixture.names["lease"] = json.loads(fixture.output("lease grant 600 --json"))["id"]

        def index():
            return curl(fixture.node.url + "/v3/maintenance/status", "-X", "POST",
                        body=b"{}").json["raftIndex"]

        # etcd logs these requests although they only read: a login, and the list of alarms.
        samples = [words for name, words in writes(fixture).items()
                   if name not in ("login", "alarm disarm")]
        before = index()
        for words in samples:
            fixture.run([*words, "--dry-run"])
        self.assertIn("not checked: ", fixture.output("del raw --dry-run"))
        self.assertEqual(index(), before)
