"""A full store, a full disk: writes are refused by name, the rest goes on, it ends by itself."""
import contextlib
import errno
import json
import os
import subprocess
import tempfile
import unittest

import grpc

from lib.etcd_api import Api, pb
from lib.node import Node, ServerTest, confman_bin, confman_only, wait_until
from lib.web import curl

VALUE = b"v" * (64 << 10)
FULL = ("RESOURCE_EXHAUSTED", "etcdserver: mvcc: database space exceeded")


class Full(ServerTest):
    def put(self, key, value=VALUE):
        """None, or (code, text) of the refusal."""
        try:
            self.api.Put(pb.PutRequest(key=key.encode(), value=value), timeout=60)
            return None
        except grpc.RpcError as e:
            return e.code().name, e.details()

    def put_until_full(self, most):
        for i in range(most):
            refused = self.put("k%d" % i)
            if refused:
                self.assertEqual(refused, FULL)
                return i
        return self.fail("%d puts and still room" % most)

    def check_full(self, written):
        """What goes on, and what does not, while there is no room."""
        read = self.api.Range(pb.RangeRequest(key=b"k0"), timeout=60)
        self.assertEqual(read.kvs[0].value, VALUE)
        put = pb.PutRequest(key=b"k0", value=b"x")
        with self.assertRaises(grpc.RpcError) as e:
            self.api.Txn(pb.TxnRequest(success=[pb.RequestOp(request_put=put)]), timeout=60)
        self.assertEqual((e.exception.code().name, e.exception.details()), FULL)
        answer = curl(self.node.url + "/v1/config/x", "-X", "PUT", "-H",
                      "Content-Type: application/json", body=b'{"value":1}')
        self.assertEqual((answer.status, answer.json["code"]), (507, "nospace"))
        self.assertIn(b"\nconfman_nospace 1\n", curl(self.node.url + "/metrics").body)
        health = curl(self.node.url + "/health")
        self.assertEqual((health.status, health.json["reason"]), (503, "ALARM NOSPACE"))
        alarms = subprocess.run([confman_bin(), "alarm", "list", "--endpoint", self.node.endpoint],
                                capture_output=True, text=True, check=True)
        self.assertIn("No space", alarms.stderr)
        deleted = self.api.DeleteRange(pb.DeleteRangeRequest(key=b"k", range_end=b"l"), timeout=60)
        self.assertEqual(deleted.deleted, max(written, 1))
        self.api.Compact(pb.CompactionRequest(revision=deleted.header.revision, physical=True),
                         timeout=60)


@confman_only
class MemoryTest(Full):
    args = ("--store-bytes-max", str(24 << 20))

    def test_memory(self):
        self.api = Api(self.node.endpoint)
        written = self.put_until_full(2000)
        self.assertGreater(written, 100)
        self.check_full(written)
        wait_until(lambda: self.put("again") is None, 20, "there is room again")
        self.assertIn(b"\nconfman_nospace 0\n", curl(self.node.url + "/metrics").body)


@confman_only
class SmallKeysTest(Full):
    """A deletion takes more memory than a small key, and a compaction at its revision keeps it."""
    args = ("--store-bytes-max", str(1 << 20))

    def put_batch(self, number):
        puts = [pb.RequestOp(request_put=pb.PutRequest(key=b"k%d-%d" % (number, i)))
                for i in range(128)]
        self.api.Txn(pb.TxnRequest(success=puts), timeout=60)

    def status(self):
        done = subprocess.run([confman_bin(), "status", "--json", "--endpoint", self.node.endpoint],
                              capture_output=True, timeout=60, check=False)
        return json.loads(done.stdout)

    def test_an_emptied_store_accepts_writes(self):
        self.api = Api(self.node.endpoint)
        with contextlib.suppress(grpc.RpcError):
            for number in range(160):
                self.put_batch(number)
        wait_until(lambda: self.put("k", b"") == FULL, 20, "the store is full")
        deleted = self.api.DeleteRange(pb.DeleteRangeRequest(key=b"k", range_end=b"l"), timeout=60)
        self.assertEqual(self.status()["live_bytes"], 0)
        self.api.Compact(pb.CompactionRequest(revision=deleted.header.revision, physical=True),
                         timeout=60)
        wait_until(lambda: self.put("again", b"") is None, 20, "there is room again")
        wait_until(lambda: self.status()["store_bytes"] < 1 << 19, 20, "the deletions are freed")


@confman_only
class DiskTest(Full):
    @classmethod
    def setUpClass(cls):
        cls.folder = tempfile.mkdtemp()
        mount = ["mount", "-t", "tmpfs", "-o", "size=280m", "tmpfs", cls.folder]
        if os.geteuid() or subprocess.run(mount, capture_output=True, check=False).returncode:
            os.rmdir(cls.folder)
            raise unittest.SkipTest("no right to mount a small disk")
        cls.addClassCleanup(cls.unmount)
        cls.node = Node(args=("--data-dir", os.path.join(cls.folder, "data")))
        cls.node.__enter__()

    @classmethod
    def unmount(cls):
        subprocess.run(["umount", "-l", cls.folder], check=True)
        os.rmdir(cls.folder)

    def check_backup(self, keys):
        """When the disk is full is when one is wanted: it goes elsewhere, whole."""
        with tempfile.TemporaryDirectory() as folder:
            for words in ((), ("--etcd",)):
                file = os.path.join(folder, "saved")
                for command in (("save", file, *words, "--endpoint", self.node.endpoint),
                                ("status", file, "--output", "json")):
                    done = subprocess.run([confman_bin(), "snapshot", *command], text=True,
                                          capture_output=True, timeout=60, check=False)
                    self.assertEqual(done.returncode, 0, done.stderr)
                self.assertEqual(json.loads(done.stdout)["keys"], keys)

    def test_disk(self):
        self.api = Api(self.node.endpoint)
        self.assertIsNone(self.put("k0"))   # it may be full before the next
        filler = os.path.join(self.folder, "filler")
        with open(filler, "wb", buffering=0) as f:
            try:
                while f.write(bytes(1 << 20)):
                    pass
            except OSError as e:
                self.assertEqual(e.errno, errno.ENOSPC)
        written = self.put_until_full(32)   # noticed after 1 MiB of log, however fast it comes
        self.check_backup(max(written, 1))
        self.check_full(written)
        os.remove(filler)
        wait_until(lambda: self.put("again") is None, 30, "there is room again")
        self.node.stop()
        self.node.start()
        again = Api(self.node.endpoint).Range(pb.RangeRequest(key=b"again"), timeout=60,
                                              wait_for_ready=True)
        self.assertEqual(again.count, 1)


@confman_only
class OverQuota(unittest.TestCase):
    def test_the_metric_is_set_before_a_write_raises_the_alarm(self):
        node = self.enterContext(Node())
        curl(node.url + "/v1/keys/k", "-X", "PUT", body=VALUE * 16)
        node.stop()
        node.args += ["--quota-backend-bytes", "512KiB"]
        node.start()
        self.assertIn(b"\nconfman_nospace 1\n", curl(node.url + "/metrics").body)
        self.assertEqual(curl(node.url + "/v1/keys/k", "-X", "PUT", body=b"v").status, 507)
