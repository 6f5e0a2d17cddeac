"""The documented ways to restore a cluster, and starts that contradict a restored directory."""
import os
import re
import shlex
import subprocess
import tempfile
import unittest

import pytest

from lib.cluster import Cluster
from lib.node import ROOT, Node, confman_bin, confman_only, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.check]

SECONDS = 60


def confman(*words):
    return subprocess.run([confman_bin(), *words], check=True, capture_output=True, text=True,
                          timeout=SECONDS).stdout


def documented(page, start):
    """The options of each command on the page that begins with `start`, as lists of words."""
    with open(os.path.join(ROOT, "docs", page), encoding="utf-8") as f:
        lines = f.read().replace("\\\n", " ")
    found = re.findall(r"^ *confman %s (.*)$" % start, lines, re.MULTILINE)
    assert found, "%s has no command %r" % (page, start)
    return [shlex.split(line) for line in found]


def initial_cluster(member):
    return ",".join("%s=%s" % pair for pair in member.first_members)


@confman_only
class Restore(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = cls.enterClassContext(tempfile.TemporaryDirectory(prefix="confman-test-"))
        cls.backup, cls.etcd_backup = folder + "/backup.snap", folder + "/backup.db"
        with Node() as node:
            confman("config", "set", "saved", "yes", "--endpoint", node.endpoint)
            confman("snapshot", "save", cls.backup, "--endpoint", node.endpoint)
            confman("snapshot", "save", cls.etcd_backup, "--etcd", "--endpoint", node.endpoint)

    def unstarted(self, size=3):
        cluster = Cluster(size)
        self.addCleanup(cluster.abandon)
        return cluster

    def restore(self, member, *options):
        return confman("snapshot", "restore", self.backup, "--data-dir", member.data, *options)

    def assert_refused(self, command, words):
        done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS, check=False)
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn(words, done.stderr)

    def follow_recipe(self, verb, words):
        """Runs a documented command for three members, with their own paths and addresses."""
        self.assertEqual(words[words.index("--initial-cluster") + 1].count("="), 3)
        cluster = self.unstarted()
        for m in cluster.members.values():
            own = {"--data-dir": m.data, "--name": m.name, "--initial-cluster": initial_cluster(m),
                   "--from-snapshot": self.etcd_backup}
            output = confman(*verb, *(own.get(a, b) for a, b in zip([None] + words, words)))
            self.assertIn("member %s of a new cluster of 3 members" % m.name, output)
            self.assertIn("use a new --initial-cluster-token", output)
        cluster.start()
        confman("config", "set", "shared", "new", "--endpoint", cluster.members[1].endpoint)
        for m in cluster.members.values():
            for key, value in (("saved", "yes"), ("shared", "new")):
                # By default a member reads its own state, which may lack the latest write.
                self.assertEqual(confman("config", "get", key, "--consistency", "linearizable",
                                         "--endpoint", m.endpoint).strip(), value)
        cluster.close()

    def test_documented_restore_makes_one_cluster(self):
        for page in ("operate/backup.md", "migrate/kubernetes.md"):
            for words in documented(page, "snapshot restore backup.snap"):
                if "--copy" not in words:
                    self.follow_recipe(("snapshot", "restore", self.backup), words)

    def test_a_member_of_an_earlier_restore_does_not_disturb_the_majority(self):
        cluster = self.unstarted()
        a, b, stale = cluster.members.values()

        def restore_and_start(*members):
            for m in members:
                self.restore(m, "--name", m.name, "--initial-cluster", initial_cluster(m))
                m.start()
            for m in members:
                m.wait_ready()
                wait_until(lambda: m.url in confman("member", "list", "--endpoint", m.endpoint),
                           SECONDS, "its data directory is recorded")

        restore_and_start(a, b, stale)
        for m in (a, b, stale):
            m.id = m.status().header.member_id
        added = cluster.join_member(4)      # The second restore does not know this member.
        added.wait_ready()
        for m in (a, b, stale, added):
            m.kill()
        a.wipe()
        b.wipe()
        restore_and_start(a, b)
        stale.start()
        wait_until(lambda: all("reason=wiped" in m.log() for m in (a, b)), SECONDS, "refusals")
        for _ in range(5):      # It is called back only if that is quicker than its hanging up.
            calls = added.log().count("it began with")
            added.start()
            wait_until(lambda: added.log().count("it began with") > calls, SECONDS, "its call")
            added.kill()
        confman("put", "still", "running", "--endpoint", a.endpoint)
        stale.kill()
        stale.wipe()
        restore_and_start(stale)
        self.assertIn("running", confman("get", "still", "--endpoint", stale.endpoint))

    def test_documented_import_makes_one_cluster(self):
        for words in documented("migrate/kubernetes.md", "import etcd"):
            self.follow_recipe(("import", "etcd"), words)

    def test_a_cluster_of_one_does_not_start_as_one_of_three(self):
        m = self.unstarted().members[1]
        self.assertIn("a new cluster of one member", self.restore(m))
        self.assert_refused(m.command(), "--initial-cluster lists a member")
        self.assert_refused(
            [confman_bin(), "etcd", "--name", m.name, "--data-dir", m.data,
             "--listen-client-urls", m.url, "--advertise-client-urls", m.url,
             "--listen-peer-urls", "http://" + m.peer, "--initial-cluster-state", "existing",
             "--initial-cluster", initial_cluster(m).replace("=", "=http://")],
            "restored as a cluster of one")
        m.first_members = m.first_members[:1]
        m.start().wait_ready()

    def test_a_directory_of_another_member_is_refused(self):
        m = self.unstarted().members[2]
        self.restore(m, "--name", "n1", "--initial-cluster", initial_cluster(m))
        self.assert_refused(m.command(), "restored for another member")

    def test_old_flags_are_accepted_once_the_cluster_has_run(self):
        m = self.unstarted().members[1]
        three, m.first_members = m.first_members, m.first_members[:1]
        self.restore(m, "--name", m.name, "--initial-cluster", initial_cluster(m))
        m.start().wait_ready()
        confman("config", "set", "ran", "yes", "--endpoint", m.endpoint)
        m.first_members = three
        for end in (m.kill, m.stop):
            end()
            m.start().wait_ready()
        self.assertIn("this member runs alone", m.log())

    def test_restore_refuses_join(self):
        m = self.unstarted().members[1]
        self.assert_refused([confman_bin(), "snapshot", "restore", self.backup, "--data-dir",
                             m.data, "--join", m.peer], "--join cannot be used")
        self.assertFalse(os.path.exists(m.data))
