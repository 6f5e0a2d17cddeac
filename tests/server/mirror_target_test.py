"""What `confman mirror` does with keys that another writer has stored at the target."""
import signal
import socket
import subprocess

from lib.command import CommandTest, run
from lib.node import Node, confman_bin, free_port, wait_until
from lib.regions import Federation, eventually
from lib.web import curl


class MirrorTarget(CommandTest):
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
        answer = curl(node.url + "/v3/kv/range", "-X", "POST", body=b'{"key": "AA=="}')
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

    def test_after_compaction_only_its_own_keys_are_deleted(self):
        self.mirror()
        self.cli("put", "m/mine", "precious")
        self.cli("put", "a/3", "source", node=self.source)
        self.mirror(status=1)  # The mark is now newer than the other writer's key.
        self.delete_and_compact()
        done = self.mirror(status=1)
        self.assertIn("deleted 1 keys of the target, such as m/2", done.stdout)
        self.assertIn("kept 1 keys that only the target has, such as m/mine", done.stderr)
        self.assertEqual(self.keys(), ["m/1", "m/3", "m/mine"])

    def test_without_the_history_of_the_target_nothing_is_deleted(self):
        self.mirror()
        self.compact(self.node)
        self.delete_and_compact()
        self.assertIn("kept 1 keys", self.mirror(status=1).stderr)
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
        self.assertRegex(self.mirror(status=1).stderr, "3 keys differ, such as m/1;.*--overwrite")
        self.cli("put", "a/3", "source", node=self.source)
        self.assertIn("deleted 1 keys of the target, such as m/mine, and replaced the value of 1",
                      self.mirror("--overwrite").stdout)
        self.assertEqual(self.keys(), ["m/1", "m/2", "m/3"])
        self.assertEqual(self.cli("get", "m/1", "--print-value-only"), "source\n")
