"""confman's own data in a backup of etcd's form, which has no stamps, times or cluster version."""
import os
import subprocess
import unittest

from lib.backups import attempt, save
from lib.node import Node, confman_bin, confman_only, free_port, wait_until
from lib.web import curl

SECONDS = 60


def confman(*words):
    return subprocess.run([confman_bin(), *words], check=True, capture_output=True, text=True,
                          timeout=SECONDS).stdout


@confman_only
class EtcdBackup(unittest.TestCase):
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
        roots = curl(node.url + "/v1/mesh/trust").json["roots"]
        self.assertTrue(roots)
        copy = self.restored(node, node.args)
        self.assertEqual(curl(copy.url + "/v1/mesh/trust").json["roots"], roots)
