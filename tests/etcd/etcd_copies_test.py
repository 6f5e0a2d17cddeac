"""Copies of the keys: backups in etcd's format, and the target of `confman mirror`."""
import os
import re
import shutil
import signal
import socket
import subprocess
import unittest
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest

from lib.backups import attempt, save
from lib.command import CommandTest, run
from lib.node import Node, confman_bin, confman_only, free_port, wait_until
from lib.regions import Federation, eventually
from lib.web import curl

SECONDS = 60


def confman(*words):
    return subprocess.run([confman_bin(), *words], check=True, capture_output=True, text=True,
                          timeout=SECONDS).stdout


@confman_only
class EtcdBackup(unittest.TestCase):
    """confman's own data in a backup of etcd's form, which has no stamps, times or cluster
    version."""

    def restored(self, node, args=()):
        backup = os.path.join(node.folder, "backup.db")
        confman("snapshot", "save", backup, "--etcd", "--endpoint", node.endpoint)
        copy = Node(args=args)
        confman("snapshot", "restore", backup, "--data-dir", copy.data)
        return self.enterContext(copy)

    def test_a_backup_that_lost_its_checksum_needs_skip_hash_check(self):
        node = self.enterContext(Node())
        confman("config", "set", "timeout", "5", "--endpoint", node.endpoint)
        backup = save(node, "backup.db", "--etcd")
        words = ("snapshot", "restore", backup, "--data-dir", backup + ".data")
        for _ in range(2):
            os.truncate(backup, os.path.getsize(backup) - 16)
            done = attempt(*words)
            self.assertEqual((done.returncode, "no checksum" in done.stderr), (1, True))
        confman(*words, "--skip-hash-check")

    def test_the_backup_of_a_region_is_restored(self):
        peer = "127.0.0.1:%d" % free_port()
        with Node(args=["--listen-peers", peer]) as node:
            at = ("--endpoint", node.endpoint)
            confman("config", "set", "timeout", "old", *at)
            confman("region", "add", "eu", "--peer", peer, *at)
            wait_until(lambda: curl(node.url + "/v1/config/timeout", "-X", "PUT",
                                    body=b'{"value": "new"}').status == 200,
                       SECONDS, "the region accepts writes")
            copy = self.restored(node)
        self.assertEqual(confman("config", "get", "timeout", "--endpoint", copy.endpoint), "new\n")

    def test_the_certificate_authority_of_the_mesh_is_loaded(self):
        node = Node()
        key = os.path.join(node.folder, "seal.key")
        with open(os.open(key, os.O_WRONLY | os.O_CREAT, 0o600), "w", encoding="ascii") as f:
            f.write(os.urandom(32).hex())
        node.args += ["--seal-key-file", key]
        self.enterContext(node)
        confman("mesh", "init", "--endpoint", node.endpoint)
        roots = node.rest.get("mesh/trust")["roots"]
        self.assertTrue(roots)
        copy = self.restored(node, node.args)
        self.assertEqual(curl(copy.url + "/v1/mesh/trust").json["roots"], roots)


class MirrorTarget(CommandTest):
    """What `confman mirror` does with keys that another writer has stored at the target."""

    def setUp(self):
        super().setUp()
        self.source = self.enterContext(Node())
        for key in ("a/1", "a/2"):
            self.cli("put", key, "source", node=self.source)

    def mirror(self, *words, status=0):
        return self.attempt("mirror", self.source.endpoint, "--until-caught-up", "--source-prefix",
                            "a/", "--target-prefix", "m/", *words, status=status)

    def keys(self):
        return self.cli("get", "m/", "--prefix", "--keys-only").split()

    def compact(self, node):
        self.cli("put", "other", "1", node=node)
        self.cli("put", "other", "2", node=node)
        answer = node.rest.ask("POST", "/v3/kv/range", b'{"key": "AA=="}')
        self.cli("compact", answer.json["header"]["revision"], node=node)

    def delete_and_compact(self):
        self.cli("del", "a/2", node=self.source)
        self.compact(self.source)

    def test_interrupted_cut_over_does_not_succeed(self):
        with socket.create_server(("127.0.0.1", 0)) as silent, subprocess.Popen(
                [confman_bin(), "mirror", "127.0.0.1:%d" % silent.getsockname()[1], "--endpoint",
                 self.node.endpoint, "--until-caught-up", "--timeout", "5m"]) as mirror:
            silent.settimeout(120)
            with silent.accept()[0]:
                mirror.terminate()
                self.assertEqual(mirror.wait(120), -signal.SIGTERM)

    def test_an_idle_connection_has_a_keepalive_timer(self):
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        port = silent.getsockname()[1]
        self.addCleanup(self.enterContext(subprocess.Popen(
            [confman_bin(), "mirror", "127.0.0.1:%d" % port, "--endpoint", self.node.endpoint,
             "--timeout", "5m"])).kill)
        # The columns are the remote port, the state, the queues and the kind of timer.
        wait_until(lambda: re.search(r":%04X 01 \S+ 02:" % port, Path("/proc/net/tcp").read_text()),
                   60, "the timer runs")

    def test_after_compaction_only_its_own_keys_are_deleted(self):
        self.mirror()
        self.cli("put", "m/mine", "precious")
        self.cli("put", "a/3", "source", node=self.source)
        self.mirror(status=1)  # The mark is now newer than the other writer's key.
        self.delete_and_compact()
        done = self.mirror(status=1)
        self.assertIn("deleted 1 key of the target, such as m/2", done.stdout)
        self.assertIn("kept 1 key that only the target has, such as m/mine", done.stderr)
        self.assertEqual(self.keys(), ["m/1", "m/3", "m/mine"])

    def test_without_the_history_of_the_target_nothing_is_deleted(self):
        self.mirror()
        self.compact(self.node)
        self.delete_and_compact()
        self.assertIn("kept 1 key", self.mirror(status=1).stderr)
        self.assertEqual(self.keys(), ["m/1", "m/2"])
        self.mirror("--overwrite")
        self.assertEqual(self.keys(), ["m/1"])

    def test_keys_that_were_taken_over_are_its_own(self):
        self.cli("put", "m/2", "source")
        self.mirror("--overwrite")
        self.delete_and_compact()
        self.mirror()
        self.assertEqual(self.keys(), ["m/1"])

    def test_keys_that_an_older_release_copied_are_its_own(self):
        self.mirror("--mark", "probe")
        cluster, revision, *_ = self.cli("get", "probe", "--print-value-only").split()
        self.cli("del", "m/", "--prefix")
        for pair in (("confman/mirror", cluster + " 0"), ("m/1", "source"), ("m/2", "source"),
                     ("confman/mirror", cluster + " " + revision)):
            self.cli("put", *pair)
        self.delete_and_compact()
        self.mirror()
        self.assertEqual(self.keys(), ["m/1"])

    def test_a_source_that_lost_data_does_not_empty_the_target(self):
        self.mirror()
        cluster, _, scope, _ = self.cli("get", "confman/mirror", "--print-value-only").split()
        self.cli("put", "confman/mirror", f"{cluster} 1000 {scope}")
        self.cli("del", "a/2", node=self.source)
        for words in (), ("--overwrite",):
            self.assertIn("went back from revision 1000", self.mirror(*words, status=1).stderr)
        self.assertEqual(self.keys(), ["m/1", "m/2"])
        self.cli("del", "confman/mirror")
        self.mirror("--overwrite")
        self.assertEqual(self.keys(), ["m/1"])

    @pytest.mark.check
    def test_a_source_that_lost_data_and_passed_the_mark(self):
        self.source = self.enterContext(Node(kind="etcd"))  # Its ID survives the loss of its disk.
        for key in ("a/1", "a/2"):
            self.cli("put", key, "source", node=self.source)
        self.mirror()
        self.source.stop()
        shutil.rmtree(self.source.data)
        self.source.start()
        _, revision, *_ = self.cli("get", "confman/mirror", "--print-value-only").split()
        for _ in range(int(revision)):
            self.cli("put", "a/3", "new", node=self.source)
        for words in (), ("--overwrite",):
            self.assertIn("no longer matches", self.mirror(*words, status=1).stderr)
        self.compact(self.source)
        for _ in range(2):
            self.assertIn("would delete 2 of 2", self.mirror(status=1).stderr)
        self.assertEqual(self.keys(), ["m/1", "m/2"])
        self.mirror("--overwrite")
        self.assertEqual(self.keys(), ["m/3"])

    def test_a_resync_deletes_most_keys_unless_the_source_looks_wiped(self):
        def change(deleted, *added):
            self.cli("del", deleted, "--prefix", node=self.source)
            for key in added:
                self.cli("put", key, "source", node=self.source)
            self.compact(self.source)

        self.mirror()
        change("a/", "a/3", "a/old1", "a/old2")
        self.mirror()
        change("a/old", "a/4")
        self.mirror()
        change("a/")
        self.assertIn("would delete 2 of 2", self.mirror(status=1).stderr)
        self.assertEqual(self.keys(), ["m/3", "m/4"])

    def test_a_partly_copied_revision_is_resumed(self):
        self.mirror()
        mark = self.cli("get", "confman/mirror", "--print-value-only").strip()
        self.cli("put", "a/3", "new", node=self.source)
        puts = [dict(request_put=dict(key=b64encode(k).decode(), value=b64encode(v).decode()))
                for k, v in ((b"m/3", b"new"), (b"confman/mirror", mark.encode()))]
        self.assertEqual(self.http("POST", "/v3/kv/txn", dict(success=puts)).status, 200)
        self.mirror()

    @pytest.mark.check
    def test_a_dropped_progress_request_is_repeated(self):
        self.mirror()
        self.cli("put", "a/3", "source", node=self.source)
        self.cli("put", "other", "1", node=self.source)
        channel = self.enterContext(grpc.insecure_channel(self.source.endpoint))

        class Proxy(grpc.GenericRpcHandler):
            def service(self, call):
                """Drops the second message of a stream, which is the first progress request."""
                forward = channel.stream_stream(call.method)
                return grpc.stream_stream_rpc_method_handler(
                    lambda requests, _: forward(r for i, r in enumerate(requests) if i != 1))

        proxy = grpc.server(ThreadPoolExecutor(4), handlers=[Proxy()])
        port = proxy.add_insecure_port("127.0.0.1:0")
        proxy.start()
        self.addCleanup(proxy.stop, 0)
        self.cli("mirror", "127.0.0.1:%d" % port, "--until-caught-up", "--source-prefix", "a/",
                 "--target-prefix", "m/")
        self.assertEqual(self.keys(), ["m/1", "m/2", "m/3"])

    def test_the_session_of_a_region_is_not_sent_to_the_other_cluster(self):
        peer = "127.0.0.1:%d" % free_port()
        self.node = eu = self.enterContext(Node(args=["--listen-peers", peer]))
        self.cli("region", "add", "eu", "--peer", peer)
        for words in ("region", "share", "m/", "home"), ("put", "m/1", "old"):
            wait_until(lambda: run(eu.endpoint, eu.folder, *words).returncode == 0, 60,
                       "the region accepts the write")
        self.mirror("--overwrite")
        self.assertEqual(self.keys(), ["m/1", "m/2"])
        self.cli("mirror", eu.endpoint, "--until-caught-up", "--source-prefix", "m/",
                 node=self.source)
        self.assertEqual(self.cli("get", "m/2", node=self.source), "m/2\nsource\n")

    def test_the_mark_of_another_region_is_verified(self):
        eu, us = self.enterContext(Federation(eu=1, us=1)).join()
        mirror = ("mirror", self.source.endpoint, "--until-caught-up", "--source-prefix", "a/")
        read_mark = ("get", "confman/mirror", "--print-value-only")
        eu.cli(*mirror)
        mark = eu.cli(*read_mark)
        eventually(lambda: us.cli(*read_mark) == mark)
        self.assertIn("written in another region", us.cli(*mirror, status=1))
        us.cli(*mirror, "--mark", "mark")
        us.sees("a/2", "source")
        us.cli(*mirror)  # The keys now match the mark.
        self.assertEqual(eu.cli(*read_mark), mark)

    def test_overwrite_repairs_edits(self):
        self.mirror()
        self.cli("put", "m/1", "edited")
        self.cli("del", "m/2")
        self.cli("put", "m/mine", "x")
        self.assertRegex(self.mirror(status=1).stderr, "2 of the source.*m/1;.*--overwrite")
        self.cli("put", "a/3", "source", node=self.source)
        self.assertIn("deleted 1 key of the target, such as m/mine, and replaced the value of 1",
                      self.mirror("--overwrite").stdout)
        self.assertEqual(self.keys(), ["m/1", "m/2", "m/3"])
        self.assertEqual(self.cli("get", "m/1", "--print-value-only"), "source\n")
