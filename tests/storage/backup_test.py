"""Scheduled backups: written by one member, pruned, restored, and missed loudly."""
import glob
import os
import shutil
import subprocess
import tempfile
import unittest

from lib.cluster import Cluster
from lib.node import Node, confman_bin, confman_only, wait_until
from lib.web import curl

SECONDS = 60


def run(*command):
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def metric(node, name):
    lines = curl(node.url + "/metrics").body.decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(name + " "))


def await_backups(node, more):
    count = metric(node, "confman_backups_total") + more
    wait_until(lambda: metric(node, "confman_backups_total") >= count, SECONDS, "backups")


@confman_only
class BackupTest(unittest.TestCase):
    def setUp(self):
        self.top = self.enterContext(tempfile.TemporaryDirectory())
        self.folder = os.path.join(self.top, "my backups", "confman")

    def args(self, interval):
        return ["--backup-dir", self.folder, "--backup-interval-s", interval, "--backup-keep", "2"]

    def files(self):
        return sorted(glob.glob(self.folder + "/*"))

    def test_prune_and_restore(self):
        with Node(args=self.args("1")) as node:
            first = wait_until(lambda: glob.glob(self.folder + "/*.snap"), SECONDS, "a backup")[0]
            front = first.rsplit("-", 1)[0]
            others = [self.folder + "/confman-0000000000000001-20200101T000000Z.snap",
                      front + "-20200101T000000Z.snap.keep", front + "-29990101T000000Z.snap"]
            for path in others + [front + "-20200101T000000Z.part"]:
                open(path, "wb").close()
            run("etcdctl", "--endpoints", node.endpoint, "put", "kept", "yes")
            await_backups(node, 2)
        ours = [f for f in self.files() if f not in others]
        self.assertEqual((len(ours), len(self.files())), (2, 5), self.files())
        self.assertNotIn(first, ours)
        self.assertEqual(os.stat(ours[-1]).st_mode & 0o077, 0)
        restored = Node()
        run(confman_bin(), "snapshot", "restore", ours[-1], "--data-dir", restored.data)
        with restored:
            self.assertEqual(run("etcdctl", "--endpoints", restored.endpoint, "get", "kept"),
                             "kept\nyes\n")

    def test_nothing_is_pruned_during_the_corrupt_alarm(self):
        with Node(args=self.args("1")) as node:
            curl(node.url + "/v3/maintenance/alarm",
                 body=b'{"alarm": "CORRUPT", "memberID": "1", "action": "ACTIVATE"}')
            await_backups(node, 4)
            self.assertGreaterEqual(len(self.files()), 4)

    def test_save_warns_of_the_corrupt_alarm(self):
        with Node() as node:
            curl(node.url + "/v3/maintenance/alarm",
                 body=b'{"alarm": "CORRUPT", "memberID": "1", "action": "ACTIVATE"}')
            done = subprocess.run([confman_bin(), "snapshot", "save", self.top + "/saved",
                                   "--endpoint", node.endpoint, "--output", "json"],
                                  check=True, capture_output=True, text=True)
        self.assertIn('"confirmed_current":false', done.stdout)
        self.assertIn("CORRUPT alarm", done.stderr)
        self.assertNotIn("quorum", done.stderr)

    def test_stop_while_a_backup_waits_for_its_checkpoint(self):
        with Node() as node:
            for key in range(20):
                run("etcdctl", "--endpoints", node.endpoint, "put", str(key),
                    os.urandom(50000).hex())
            self.assertEqual(node.stop(), 0)
            node.args += self.args("1") + ["--checkpoint-bytes-per-second", "65536"]
            node.start()
            run("etcdctl", "--endpoints", node.endpoint, "put", "after", "the last checkpoint")
            part = os.path.join(node.data, "checkpoint.part")
            wait_until(lambda: os.path.exists(part), SECONDS, "a checkpoint begins")
            # At this rate, the checkpoint takes 30 s. It outlasts the time to the alarm.
            wait_until(lambda: metric(node, "confman_backup_overdue"), SECONDS, "the alarm")
            self.assertEqual((os.path.exists(part), metric(node, "confman_backups_total")),
                             (True, 0))
            self.assertEqual(node.stop(), 0, node.log_tail())

    def test_next_leader_goes_by_the_folder(self):
        newest = "confman_backup_newest_timestamp_seconds"
        with Cluster(3, args=self.args("3600")) as cluster:
            taken = wait_until(lambda: metric(cluster.leader(), newest), SECONDS, "a backup")
            cluster.leader().stop()
            wait_until(lambda: metric(cluster.leader(), newest) == taken, SECONDS, "it has looked")
        self.assertEqual(len(self.files()), 1)

    def test_alarm_ends_by_itself(self):
        blocker = os.path.dirname(self.folder)
        open(blocker, "wb").close()
        with Node(args=self.args("1")) as node:
            wait_until(lambda: metric(node, "confman_backup_overdue"), SECONDS, "the alarm")
            ready = curl(node.url + "/health/ready")
            self.assertEqual((ready.status, b"backup: overdue" in ready.body), (200, True))
            self.assertIn("Not a directory", node.log_tail())
            os.remove(blocker)
            await_backups(node, 1)
            wait_until(lambda: not metric(node, "confman_backup_overdue"), SECONDS, "its end")

    def test_backups_leave_space_for_the_member(self):
        mount = ["mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", self.top]
        if os.geteuid() or subprocess.run(mount, capture_output=True, check=False).returncode:
            self.skipTest("no right to mount a small disk")
        self.addCleanup(run, "umount", "-l", self.top)

        def leave_100_mib(path):
            run("fallocate", "-l", str(shutil.disk_usage(self.top).free - (100 << 20)), path)

        with Node(args=self.args("3600") + ["--data-dir", self.top + "/data"]) as node:
            first = wait_until(lambda: glob.glob(self.folder + "/*.snap"), SECONDS, "a backup")[0]
            wait_until(lambda: metric(node, "confman_backups_total"), SECONDS, "its end")
            old = first.rsplit("-", 1)[0] + "-20200101T000000Z.snap"
            leave_100_mib(old)
            wait_until(lambda: self.files() == [first], SECONDS, "the old backup makes way")
            node.stop()
            os.rename(first, old)
            leave_100_mib(self.top + "/other")
            node.start()
            wait_until(lambda: metric(node, "confman_backup_overdue"), SECONDS, "the alarm")
            self.assertIn("move backup-dir to another disk", node.log_tail())
            self.assertEqual(self.files(), [old])
            self.assertGreater(metric(node, "confman_backups_failed_total"), 0)
