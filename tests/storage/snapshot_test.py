"""Backups: what a snapshot's file holds, and new clusters from it."""
import glob
import json
import os
import re
import socket
import subprocess
import unittest

from lib.node import Node, confman_bin, free_port, target, wait_until

KEYS = 40


def run(*args):
    return subprocess.run([confman_bin(), *args], text=True, capture_output=True, timeout=60)


@unittest.skipIf(target() != "confman", "confman's own snapshots")
class SnapshotTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        """A stop leaves a checkpoint of everything: that file is a snapshot."""
        cls.first = Node().start()
        for i in range(KEYS):
            cls.put(cls.first, "key-%d" % i, "value %d" % i)
        assert cls.first.stop() == 0
        cls.file = max(glob.glob(os.path.join(cls.first.data, "checkpoint-*")))

    @classmethod
    def tearDownClass(cls):
        cls.first.close()

    @staticmethod
    def put(node, key, value):
        done = run("put", key, value, "--endpoint", node.endpoint)
        assert done.returncode == 0, done.stderr

    def node(self, *args):
        node = Node(args=args)
        self.addCleanup(node.close)
        return node

    def get(self, node, key):
        done = run("get", key, "--print-value-only", "--endpoint", node.endpoint)
        return done.stdout.strip() if done.returncode == 0 else None

    def restore(self, directory, *args, file=None):
        return run("snapshot", "restore", file or self.file, "--data-dir", directory, *args)

    def status(self, file):
        done = run("snapshot", "status", file, "--output", "json")
        self.assertEqual(done.returncode, 0, done.stderr)
        return json.loads(done.stdout)

    def test_status(self):
        said = self.status(self.file)
        self.assertEqual((said["keys"], said["revision"]), (KEYS, KEYS + 1))
        self.assertEqual(said["size_bytes"], os.path.getsize(self.file))
        self.assertEqual(len(said["digest"]), 8)
        table = run("snapshot", "status", self.file).stdout
        self.assertRegex(table, r"revision +%d\n" % (KEYS + 1))

    def test_save(self):
        """Everything that was answered before it was asked for is in the file, larger than what
        the server sends at once; over HTTP/1.1 and HTTP/2 it is the same."""
        node = self.node().start()
        for i in range(40):
            self.put(node, "big-%d" % i, "v" * 100000)
        file = os.path.join(node.folder, "saved")
        done = run("snapshot", "save", file, "--endpoint", node.endpoint)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        said = self.status(file)
        self.assertEqual((said["keys"], said["revision"]), (40, 41))
        others = {subprocess.run(["curl", "-s", version, node.url + "/v1/snapshot"],
                                 capture_output=True, check=True, timeout=60).stdout
                  for version in ("--http1.1", "--http2-prior-knowledge")}
        # A new cluster logs its id once, a second after its start: that may fall in between.
        run("snapshot", "save", file + "-after", "--endpoint", node.endpoint)
        with open(file, "rb") as before, open(file + "-after", "rb") as after:
            self.assertTrue(others <= {before.read(), after.read()})
        metrics = subprocess.run(["curl", "-s", node.url + "/metrics"], capture_output=True,
                                 check=True, timeout=60).stdout
        self.assertIn(b"\nconfman_snapshot_downloads_total 4\n", metrics)

    def test_save_stopped(self):
        """A client that does not read holds nobody up."""
        node = self.node().start()
        for i in range(80):
            self.put(node, "big-%d" % i, "v" * 100000)
        with socket.create_connection(("127.0.0.1", node.port)) as s:
            s.sendall(b"GET /v1/snapshot HTTP/1.1\r\nhost: x\r\n\r\n")
            self.assertIn(b"200 OK", s.recv(100))
            self.put(node, "after", "x")
            self.assertEqual(self.get(node, "after"), "x")
        self.put(node, "gone", "x")
        self.assertEqual(node.stop(), 0)

    def test_restore_alone(self):
        node = self.node("--name", "other")
        done = self.restore(node.data, "--name", "other")
        self.assertEqual(done.returncode, 0, done.stderr)
        again = self.restore(node.data)
        self.assertEqual(again.returncode, 1)
        self.assertIn("is not empty", again.stderr)
        node.start()
        self.assertEqual(self.get(node, "key-7"), "value 7")
        self.put(node, "key-7", "newer")
        self.assertEqual(node.stop(), 0)
        node.start()
        self.assertEqual(self.get(node, "key-7"), "newer")
        members = run("member", "list", "--endpoint", node.endpoint).stdout
        self.assertIn("other", members)

    def test_restore_three(self):
        peers = {"n%d" % i: "127.0.0.1:%d" % free_port() for i in range(3)}
        cluster = ",".join("%s=%s" % pair for pair in peers.items())
        nodes = [self.node("--name", name, "--initial-cluster", cluster) for name in peers]
        for name, node in zip(peers, nodes):
            done = self.restore(node.data, "--name", name, "--initial-cluster", cluster)
            self.assertEqual(done.returncode, 0, done.stderr)
        self.start_together(nodes)
        self.put(nodes[0], "after", "all of them")
        for node in nodes:
            self.assertEqual(self.get(node, "key-39"), "value 39")
            self.assertEqual(self.get(node, "after"), "all of them")

    def test_restore_into_volume(self):
        """A container has its data in a mounted volume, which is there before and stays."""
        node = self.node()
        os.makedirs(os.path.join(node.data, "lost+found"))
        if os.geteuid() == 0 and subprocess.run(
                ["mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", node.data],
                capture_output=True, check=False).returncode == 0:
            self.addCleanup(subprocess.run, ["umount", "-l", node.data], check=True)
        done = self.restore(node.data)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(self.get(node.start(), "key-7"), "value 7")
        self.assertEqual(node.stop(), 0)

    def test_bump(self):
        """Who watches from a revision that the restored store does not reach is told to read anew:
        etcd's clients, and ours."""
        node = self.node()
        for words in (("--bump-revision", "1000", "--mark-compacted=false"),
                      ("--bump-revision", "1000", "--bump-revision", "7"),
                      ("--bump-revision", "-1", "--mark-compacted"),
                      ("--bump-revision", "0", "--mark-compacted"),
                      ("--bump-revision", "1e3", "--mark-compacted")):
            self.assertEqual(self.restore(node.data, *words).returncode, 2, words)
        done = self.restore(node.data, "--bump-revision", str(2**62), "--mark-compacted")
        self.assertEqual((done.returncode, os.path.exists(node.data)), (1, False))
        done = self.restore(node.data, "--bump-revision", "1000", "--mark-compacted")
        self.assertEqual(done.returncode, 0, done.stderr)
        node.start()
        now = KEYS + 1 + 1000
        said = subprocess.run(
            ["etcdctl", "--endpoints", node.endpoint, "watch", "key-7", "--rev", str(KEYS + 5)],
            capture_output=True, text=True, timeout=60, env=dict(os.environ, ETCDCTL_API="3"))
        self.assertIn("required revision has been compacted", said.stderr)
        url = node.url + "/v1/watch?prefix=&revision=%d" % (KEYS + 5)
        events = subprocess.run(["curl", "-sN", "-m", "2", url], capture_output=True, text=True,
                                timeout=60).stdout
        self.assertIn('event: compacted\ndata: {"revision":%d}' % now, events)
        self.assertEqual(self.get(node, "key-7"), "value 7")
        self.put(node, "key-7", "newer")
        said = run("get", "key-7", "--output", "json", "--endpoint", node.endpoint).stdout
        self.assertIn(str(now + 1), said)

    def test_bump_keeps_history(self):
        """What a rollback reads is there behind a compaction, a backup and a restore that marks all
        as compacted."""
        node, again = self.node().start(), self.node()
        for value in ("one", "two"):
            run("config", "set", "a", value, "--endpoint", node.endpoint)
        run("compact", "3", "--endpoint", node.endpoint)
        file = os.path.join(node.folder, "saved")
        self.assertEqual(run("snapshot", "save", file, "--endpoint", node.endpoint).returncode, 0)
        done = self.restore(again.data, "--bump-revision", "9", "--mark-compacted", file=file)
        self.assertEqual(done.returncode, 0, done.stderr)
        again.start()
        done = run("rollback", "2", "a", "--endpoint", again.endpoint)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(run("config", "get", "a", "--endpoint", again.endpoint).stdout, "one\n")

    def test_other_bump_other_cluster(self):
        """Members that were restored differently are no members of one cluster."""
        said = [self.restore(self.node().data, "--initial-cluster", "confman=127.0.0.1:1", *words)
                for words in ((), (), ("--bump-revision", "7", "--mark-compacted"))]
        clusters = [re.search("cluster ([0-9a-f]+)", done.stdout)[1] for done in said]
        self.assertEqual(clusters[0], clusters[1])
        self.assertNotEqual(clusters[0], clusters[2])

    def test_etcds_form(self):
        """Snapshots of etcd's form, ours and etcd's own, with the words of etcdutl."""
        node = self.node().start()
        self.put(node, "a", "b")
        file, peer = os.path.join(node.folder, "saved.db"), "http://127.0.0.1:%d" % free_port()
        self.assertEqual(run("snapshot", "save", file, "--etcd", "--endpoint",
                             node.endpoint).returncode, 0)
        said = self.status(file)
        self.assertEqual((said["keys"], said["revision"], said["form"]), (1, 2, "etcd"))
        again = self.node("--name", "sshot1")
        words = ("--name", "sshot1", "--initial-cluster-token", "etcd-cluster-1",
                 "--initial-advertise-peer-urls", peer)
        done = self.restore(again.data, *words, "--initial-cluster", "sshot1=http://x:1", file=file)
        self.assertEqual(done.returncode, 1)
        done = self.restore(again.data, *words, "--initial-cluster", "sshot1=" + peer, file=file)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(self.get(again.start(), "a"), "b")
        self.assertIn(peer, run("member", "list", "--endpoint", again.endpoint).stdout)
        with open(file, "r+b") as f:
            f.seek(-1, 2)
            last = f.read(1)[0]
            f.seek(-1, 2)
            f.write(bytes([last ^ 1]))
        other = self.node().data
        done = self.restore(other, file=file)
        self.assertEqual((done.returncode, "checksum" in done.stderr), (1, True))
        self.assertEqual(self.restore(other, "--skip-hash-check", file=file).returncode, 0)

    def start_together(self, nodes):
        """None is ready before the others have come."""
        for node in nodes:
            with open(node.log_path, "ab") as log:
                node.process = subprocess.Popen(node.command(), stdout=log, stderr=log)
        for node in nodes:
            wait_until(node.ready, 30, "the restored cluster is ready")

    def test_damaged(self):
        with open(self.file, "rb") as f:
            good = f.read()
        folder = os.path.join(self.first.folder, "damaged")
        os.mkdir(folder)
        bad = os.path.join(folder, "snapshot")
        middle = len(good) // 2
        for data in (good[:-1], good[:middle], b"", good + b"x",
                     good[:middle] + bytes([good[middle] ^ 1]) + good[middle + 1:]):
            with open(bad, "wb") as f:
                f.write(data)
            for done in (run("snapshot", "status", bad),
                         self.restore(os.path.join(folder, "data"), file=bad)):
                self.assertEqual(done.returncode, 1)
                self.assertIn("damaged", done.stderr)
            self.assertEqual(os.listdir(folder), ["snapshot"])

    def test_options_before_the_file(self):
        data = os.path.join(self.node().folder, "restored")
        for words in (["--copy", self.file, "--data-dir", data],
                      ["--data-dir", data, "--copy", "--name=one", self.file]):
            done = run("snapshot", "restore", "--dry-run", *words)
            self.assertIn("would create", done.stdout, done.stderr)
        self.assertEqual(run("snapshot", "restore", "--data-dir", self.file).returncode, 2)

    def test_wrong_usage(self):
        self.assertEqual(run("snapshot", "restore").returncode, 2)
        self.assertEqual(run("snapshot", "status").returncode, 2)
        self.assertEqual(run("snapshot", "keep", "file").returncode, 2)
        node = self.node()
        done = self.restore(node.data, "--initial-cluster", "a=127.0.0.1:1", "--name", "b")
        self.assertEqual(done.returncode, 1)
        self.assertIn("no member with our name, b", done.stderr)
        self.assertFalse(os.path.exists(node.data))
        done = run("snapshot", "save", os.path.join(node.folder, "x"), "--endpoint", "127.0.0.1:1")
        self.assertEqual(done.returncode, 3)
        self.assertEqual(glob.glob(os.path.join(node.folder, "x*")), [])
