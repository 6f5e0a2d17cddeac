"""The log of a new server begins small and grows with use."""
import glob
import json
import os
import shutil
import subprocess
import tempfile
import unittest
from unittest import mock

import pytest

from lib.http_client import b64
from lib.isolated import isolated
from lib.node import Node, confman_bin, confman_only, free_port, wait_until

MIB, SECONDS = 1 << 20, 60
FLAG = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on"}


class NewNode(Node):
    def give_spare(self):
        """The server makes all its files itself."""

    def sizes(self):
        """In MiB: the log segments in order, then the spares."""
        try:
            return [os.path.getsize(os.path.join(self.data, name)) / MIB
                    for name in sorted(os.listdir(self.data))
                    if name.startswith(("log-", "spare-"))]
        except FileNotFoundError:
            return None

    def await_sizes(self, *sizes):
        wait_until(lambda: self.sizes() == list(sizes), SECONDS, "the files have %s MiB" % (sizes,))

    def log_left_bytes(self):
        metrics = self.rest.ask("GET", "/metrics").body
        return float(metrics.split(b"\nconfman_log_left_bytes ")[1].split()[0])

    def put(self, key, size):
        return self.rest.ask("PUT", "keys/" + key, bytes(size)).status


@confman_only
class LogGrowth(unittest.TestCase):
    def test_segments_grow_with_use_and_survive_a_crash(self):
        with NewNode() as node:
            node.await_sizes(8, 8)
            written = 0
            for count, sizes in ((8, (8, 8, 16)), (7, (8, 8, 16, 32))):
                for written in range(written + 1, written + count + 1):
                    self.assertEqual(node.put("k%d" % written, MIB), 201)
                node.await_sizes(*sizes)
                node.kill()
                node.start()
                self.assertEqual(node.sizes(), list(sizes))
            for i in range(1, written + 1):
                self.assertEqual(node.rest.ask("GET", "keys/k%d" % i).body, bytes(MIB))

    def test_the_checkpoint_after_a_crash_covers_the_replayed_log(self):
        def is_large(path):
            try:
                return os.path.getsize(path) > MIB
            except FileNotFoundError:   # The server has just deleted an old checkpoint.
                return False

        with NewNode() as node:
            self.assertEqual(node.put("before", 1), 201)
            node.stop()
            self.assertEqual(node.start().put("after", MIB), 201)
            node.kill()
            node.args += ["--checkpoint-log-bytes", str(MIB)]
            node.start()
            wait_until(lambda: any(map(is_large, glob.glob(node.data + "/checkpoint-*"))), SECONDS,
                       "a checkpoint has the large value")

    def test_a_new_directory_uses_the_spares_that_it_finds(self):
        node = NewNode()
        with mock.patch.dict(os.environ, CONFMAN_SPARSE_LOG="1"):
            Node.give_spare(node)
        given = {entry.inode() for entry in os.scandir(node.data)}
        with node:
            self.assertEqual(node.put("k", 1), 201)
            self.assertEqual(node.sizes(), [64, 64])
            self.assertLessEqual(given, {entry.inode() for entry in os.scandir(node.data)})

    def test_a_batch_that_is_larger_than_the_spare(self):
        with NewNode(args=["--request-bytes-max", str(12 * MIB)]) as node:
            node.await_sizes(8, 8)
            self.assertEqual(node.put("k", 9 * MIB), 201)
            node.await_sizes(8, 16, 32)
            node.kill()
            self.assertEqual(len(node.start().rest.ask("GET", "keys/k").body), 9 * MIB)

    def test_an_added_member_brings_the_full_size(self):
        with NewNode(args=["--listen-peers", "127.0.0.1:%d" % free_port()]) as node:
            node.await_sizes(8, 8)
            subprocess.run([confman_bin(), "member", "add", "second", "--learner",
                            "--peer", "127.0.0.1:%d" % free_port(), "--endpoint", node.endpoint],
                           check=True, timeout=SECONDS)
            node.await_sizes(8, 64)

    def node_on_small_disk(self, size):
        disk = tempfile.mkdtemp()
        self.addCleanup(os.rmdir, disk)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=" + size, "tmpfs", disk], check=True)
        self.addCleanup(subprocess.run, ["umount", "-l", disk], check=True)
        node = NewNode()
        node.data = disk + "/data"
        return node, disk

    def delete_and_recover(self, node):
        self.assertLess(node.rest.ask("DELETE", "keys/k").status, 300)
        revision = json.loads(node.rest.ask("GET", "status").body)["revision"]
        subprocess.run([confman_bin(), "compact", str(revision), "--physical",
                        "--timeout", str(SECONDS), "--endpoint", node.endpoint],
                       check=True, timeout=SECONDS)
        wait_until(lambda: node.put("again", 1) == 201, SECONDS, "writes resume")
        node.kill()
        node.start()
        self.assertEqual([node.rest.ask("GET", "keys/" + key).status
                          for key in ("kept", "k", "again")], [200, 404, 200])

    @pytest.mark.soak
    @isolated
    def test_a_disk_that_is_full_of_log_is_freed(self):
        node, _ = self.node_on_small_disk("200m")
        with node:
            self.assertEqual(node.put("kept", MIB), 201)
            self.assertIn(507, (node.put("k", MIB) for _ in range(200)))
            # The spare fills the disk while it is being written, before it counts as log space.
            # It has 16 or 32 MiB, depending on timing, and may already be the current segment.
            wait_until(lambda: node.log_left_bytes() >= 16 * MIB, SECONDS, "the spare is ready")
            self.delete_and_recover(node)

    @pytest.mark.soak
    @isolated
    def test_the_spare_makes_way_for_the_checkpoint(self):
        node, disk = self.node_on_small_disk("600m")
        with node:
            for key in ["kept"] + 69 * ["k"]:
                self.assertLess(node.put(key, MIB), 300)
            wait_until(lambda: [os.path.getsize(f) for f in glob.glob(node.data + "/spare-*")]
                       == [64 * MIB], SECONDS, "the spare is ready")
            size = int(sum(node.sizes()) * MIB) + 65536
            wait_until(lambda: shutil.disk_usage(disk).used < size, SECONDS, "only the log is left")
            subprocess.run(["mount", "-o", "remount,size=%d" % size, disk], check=True)
            wait_until(lambda: node.put("k", 1) == 507, SECONDS, "the disk is full")
            self.delete_and_recover(node)

    @pytest.mark.soak
    @isolated
    def test_deletes_continue_while_the_old_log_can_be_freed(self):
        node, disk = self.node_on_small_disk("600m")
        # A founder of a cluster has segments of the full size.
        node.args += ["--name", "a", "--initial-cluster", "a=127.0.0.1:%d" % free_port()]
        missing = dict(key=b64("x" * MIB))
        with node:
            node.await_sizes(64, 64)
            subprocess.run(["mount", "-o", "remount,size=135m", disk], check=True)
            wait_until(lambda: node.put("k", 1) == 507, SECONDS, "the disk is full")
            for _ in range(135):
                wait_until(lambda: node.rest.ask("POST", "/v3/kv/deleterange", missing).status
                           == 200, SECONDS, "the delete is accepted")
            self.assertEqual(node.put("k", 1), 507)

    @pytest.mark.soak
    @isolated
    def test_the_reserve_fits_into_small_segments(self):
        """Frequent writes stop while the log still has space for switching a flag off."""
        node, disk = self.node_on_small_disk("64m")
        instance = dict(service="shop", id="one", port=80)
        with node:
            node.await_sizes(8, 8)
            self.assertEqual(node.rest.ask("PUT", "flags/checkout", FLAG).status, 201)
            self.assertLess(node.rest.ask("POST", "register", instance).status, 300)
            for _ in range(7):
                self.assertLess(node.put("k", MIB), 300)
            subprocess.run(["mount", "-o", "remount,size=17m", disk], check=True)
            wait_until(lambda: b"\nconfman_nospace 1\n" in node.rest.ask("GET", "/metrics").body,
                       SECONDS, "the disk counts as full")
            for accepted in range(3000):
                answer = node.rest.ask("POST", "register", dict(instance, port=81 + accepted))
                if answer.status >= 300:
                    break
            self.assertEqual(answer.status, 507, answer.body)
            self.assertTrue(100 < accepted < 2000, accepted)  # 7 of 9 MiB, at 4 KiB each
            answer = node.rest.ask("PUT", "flags/checkout", dict(FLAG, state="DISABLED"))
            self.assertEqual(answer.status, 200, answer.body)
