"""The documented ways to restore a cluster, etcd's recovery runbooks, and starts that contradict a
restored directory."""
import glob
import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import unittest

import pytest

from lib.backups import SECONDS, ask, attempt, confman, etcdctl, save
from lib.cluster import Cluster
from lib.node import ROOT, Node, confman_bin, confman_only, free_port, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.check]

FORCE = "--force-new-cluster"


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
    """The documented ways to restore a cluster, and starts that contradict a restored directory."""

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
        for page in ("operate/backup.md", "migrate/etcd.md"):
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
        for words in documented("migrate/etcd.md", "import etcd"):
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


def members(node):
    return json.loads(etcdctl("--endpoints", node.endpoint, "member", "list", "-w", "json"))


@confman_only
class Recovery(unittest.TestCase):
    """etcd's recovery runbooks: --force-new-cluster, and directories that etcdctl restored."""

    def assert_refused(self, node, words, *more):
        done = attempt(*node.command()[1:], *more)
        self.assertEqual(done.returncode, 1, done)
        self.assertIn(words, done.stderr)

    def test_a_survivor_becomes_a_cluster_that_the_old_members_cannot_overwrite(self):
        cluster = self.enterContext(Cluster(3))
        survivor, (a, b) = cluster.leader(), cluster.followers()
        ask(survivor, "config", "set", "saved", "yes")
        self.assert_refused(survivor, "in use", FORCE)
        for m in (survivor, a, b):
            m.kill()
        survivor.args = [FORCE]
        survivor.start().wait_ready()
        first = members(survivor)
        self.assertEqual([m["ID"] for m in first["members"]], [survivor.id])
        self.assertIn("runs with " + FORCE,
                      attempt("doctor", "--endpoint", survivor.endpoint).stdout)
        self.assertEqual(ask(survivor, "config", "get", "saved"), "yes\n")
        ask(survivor, "config", "set", "saved", "new")
        for args in ([FORCE], []):
            survivor.stop()
            survivor.args = args
            survivor.start().wait_ready()
        self.assertEqual(members(survivor)["header"]["cluster_id"], first["header"]["cluster_id"])
        self.assertEqual(len(glob.glob(survivor.data + "/previous-*/identity")), 1)

        a.start(), b.start().wait_ready()
        ask(b, "config", "set", "saved", "old majority")
        wait_until(lambda: "reason=cluster" in a.log() + b.log(), SECONDS, "the survivor refuses")
        a.kill(), b.kill()
        a.wipe()
        ask(survivor, "member", "add", a.name, "--peer", a.peer)
        a.joins = survivor.peer
        a.start().wait_ready()
        self.assertEqual(ask(a, "config", "get", "saved"), "new\n")

    def test_a_sole_member_has_its_advertised_address(self):
        listen, first, second = ("127.0.0.1:%d" % free_port() for _ in range(3))
        node = self.enterContext(Node(args=["--listen-peers", listen, "--advertise-peer", first]))
        self.assertIn(first, ask(node, "member", "list"))
        ask(node, "config", "set", "saved", "yes")
        cluster_id = members(node)["header"]["cluster_id"]
        for args in ([FORCE, "--advertise-peer", "http://" + first], []):
            node.stop()
            node.args = args
            node.start()
            self.assertEqual(members(node)["header"]["cluster_id"], cluster_id)
        node.stop()
        self.assert_refused(node, "too long", "--name", "a" * 900)
        self.assert_refused(node, "not host:port", FORCE, "--advertise-peer", "127.0.0.1")
        node.args = [FORCE, "--advertise-peer", second]
        node.start()
        self.assertIn(second, ask(node, "member", "list"))
        self.assertEqual(ask(node, "config", "get", "saved"), "yes\n")

    def test_a_sole_member_stores_no_invalid_address(self):
        listen = "127.0.0.1:%d" % free_port()
        node = self.enterContext(Node(args=["--listen-peers", listen, "--advertise-peer", "host"]))
        self.assertIn(listen, ask(node, "member", "list"))

    def test_a_member_without_an_address_stores_the_first_valid_one(self):
        node = self.enterContext(Node())
        listen = "127.0.0.1:%d" % free_port()
        for advertised in ("host", listen + ",127.0.0.1:1"):
            node.stop()
            node.args = ["--listen-peers", listen, "--advertise-peer", advertised]
            node.start()
            ask(node, "config", "set", "started", "yes")
        wait_until(lambda: listen + " " in ask(node, "member", "list"), 30, "the address is stored")

    def test_each_restore_of_a_sole_member_gets_new_ids(self):
        backup = save(self.enterContext(Node()), "backup.snap")
        words = ("snapshot", "restore", backup, "--advertise-peer", "127.0.0.1:1", "--data-dir")
        first, second = (attempt(*words, backup + name).stdout.split(": cluster ")[1].split(",")[0]
                         for name in "ab")
        self.assertNotEqual(first, second)

    def test_a_forced_region_takes_its_place_again(self):
        peers = ["127.0.0.1:%d" % free_port() for _ in range(3)]
        eu, us = (self.enterContext(Node(args=["--listen-peers", p])) for p in peers[:2])

        def replicates(value):
            for node, words, output in ((eu, ("set", "shared", value), ""),
                                        (us, ("get", "shared"), value)):
                def succeeds():
                    done = attempt("config", *words, "--endpoint", node.endpoint)
                    return not done.returncode and output in done.stdout
                wait_until(succeeds, SECONDS, "config %s of %s" % (words[0], value))
        ask(eu, "region", "add", "eu", "--peer", peers[0])
        ask(eu, "region", "add", "us", "--peer", peers[1])
        ask(eu, "member", "add", "lost", "--peer", peers[2], "--learner")
        replicates("before")
        eu.kill()
        eu.args.append(FORCE)
        eu.start()
        self.assertEqual(len(members(eu)["members"]), 1)
        replicates("after")

    def test_directories_that_etcdctl_restored_form_one_cluster(self):
        source = self.enterContext(Node())
        etcdctl("--endpoints", source.endpoint, "put", "saved", "yes")
        backup = save(source, "backup.db", "--etcd")
        cluster = Cluster(2)
        self.addCleanup(cluster.abandon)
        for m in cluster.members.values():
            etcdctl("snapshot", "restore", backup, "--data-dir", m.data, "--name", m.name,
                    "--initial-advertise-peer-urls", "http://" + m.peer, "--initial-cluster",
                    ",".join("%s=http://%s" % pair for pair in m.first_members))
        a, b = cluster.start().members.values()
        etcdctl("--endpoints", a.endpoint, "put", "shared", "new")
        self.assertEqual(etcdctl("--endpoints", b.endpoint, "get", "s", "--prefix"),
                         b"saved\nyes\nshared\nnew\n")
        a.kill()
        shutil.move(glob.glob(a.data + "/previous-*/member")[0], a.data)
        self.assert_refused(a, "has both")

    def test_a_directory_that_etcd_has_used_needs_the_flag(self):
        with Node("etcd") as etcd:
            at = ("--endpoints", etcd.endpoint)
            etcdctl(*at, "put", "saved", "yes")
            # etcd 3.4 does not store its applied index after these.
            etcd.stop()
            etcd.start()
            etcdctl(*at, "compact", "2")
            etcdctl(*at, "del", "absent")
            etcdctl(*at, "lease", "grant", "600")
            etcdctl(*at, "lease", "revoke", etcdctl(*at, "lease", "grant", "600").split()[1])
            # The quorum is lost, so this write is never committed.
            etcdctl(*at, "member", "add", "b", "--peer-urls", "http://127.0.0.1:%d" % free_port())
            with self.assertRaises(subprocess.CalledProcessError):
                etcdctl(*at, "--command-timeout", "300ms", "put", "saved", "no")
            etcd.stop()
            node = Node()
            shutil.move(etcd.data, node.data)
        self.assert_refused(node, "etcd's own")
        node.args = [FORCE]
        self.enterContext(node)
        self.assertEqual(etcdctl("--endpoints", node.endpoint, "get", "saved"), b"saved\nyes\n")
        self.assertIn("writes=1", node.log_tail())

    def test_an_interrupted_replacement_is_completed(self):
        node = self.enterContext(Node())
        for name, moved in (("replacement", ()), ("replacement.ready", ("checkpoint-*",))):
            ask(node, "config", "set", "saved", name)
            backup, new = save(node, "backup.snap"), os.path.join(node.data, name)
            ask(node, "config", "set", "saved", "later")
            node.stop()
            if moved:
                node.data, new = node.data + "2", os.path.join(node.data + "2", name)
                os.mkdir(node.data)
            confman("snapshot", "restore", backup, "--data-dir", new)
            for pattern in moved:
                shutil.move(glob.glob(os.path.join(new, pattern))[0], node.data)
            node.start()
            self.assertEqual(ask(node, "config", "get", "saved"), name + "\n")
            self.assertFalse(os.path.exists(new))
