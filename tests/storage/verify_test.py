"""`confman snapshot verify`, and keys that must not be replaced because they cannot be read."""
import os
import re
import unittest

import pytest

from lib.backups import SECONDS, ask, attempt, confman, raw_get, raw_put, save
from lib.node import Node, confman_only, free_port, wait_until
from lib.seal import make_key, sealed_node, write_private
from lib.web import curl

pytestmark = pytest.mark.check

DAMAGED, USAGE, KEY_MISSING, KEY_WRONG = 1, 2, 4, 5


def put_secret(node, path):
    assert curl(node.url + "/v1/secrets/" + path, "-X", "PUT",
                body=b'{"data": {"a": "b"}}').status < 300


def metric(node, name):
    return float(re.search(r"^%s (\S+)" % name, curl(node.url + "/metrics").body.decode(),
                           re.MULTILINE)[1])


@confman_only
class Verify(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        vault = "127.0.0.1:%d" % free_port()
        node = cls.node = cls.enterClassContext(sealed_node(args=["--vault-listen", vault]))
        for path in ("db", "db", "mail"):
            put_secret(node, path)
        ask(node, "mesh", "init")
        assert curl("http://%s/v1/transit/keys/app" % vault, "-X", "POST", "-H", "X-Vault-Token: x",
                    body=b'{"type": "ed25519"}').status < 300
        cls.backups = [save(node, "backup.snap"), save(node, "backup.db", "--etcd")]

    def verify(self, status, words, backup, *options):
        scratch = self.node.folder + "/tmp"
        os.makedirs(scratch, exist_ok=True)
        done = attempt("snapshot", "verify", backup, *options,
                       env={**os.environ, "TMPDIR": scratch})
        self.assertEqual(done.returncode, status, done)
        self.assertRegex(done.stdout + done.stderr, words)
        self.assertNotIn("read without that check", done.stderr)
        self.assertEqual(os.listdir(scratch), [])

    def test_all_kinds_of_encrypted_data_are_opened(self):
        for backup in self.backups:
            self.verify(0, "encryption_keys +2\nsecret_versions +3\ntransit_keys +1\n"
                        "mesh_ca_keys +2\n", backup, "--seal-key-file", self.node.key_file)

    def test_a_missing_or_wrong_key(self):
        backup, other = self.backups[0], make_key(self.node.folder, "other.key")
        self.verify(KEY_MISSING, "give it with --seal-key-file", backup)
        self.verify(KEY_WRONG, "does not open its seal", backup, "--seal-key-file", other)
        self.verify(0, "restores", backup, "--seal-key", self.node.key_file)
        self.verify(USAGE, "absent.key", backup, "--seal-key-file", "absent.key")
        self.verify(0, "restores", backup, "--seal-key-file", other, "--seal-key-file-previous",
                    self.node.key_file)

    def test_damaged_files(self):
        path = self.node.folder + "/damaged"
        self.verify(DAMAGED, "damaged", path)
        for backup in self.backups:
            with open(backup, "rb") as f:
                whole = f.read()
            half = len(whole) // 2
            for content in (b"", whole[:half], whole[:-1], whole[:-32],
                            whole[:half] + bytes([whole[half] ^ 1]) + whole[half + 1:]):
                with open(path, "wb") as f:
                    f.write(content)
                self.verify(DAMAGED, "damaged|truncated|checksum is wrong", path, "--seal-key-file",
                            self.node.key_file)

    def test_a_record_that_does_not_decrypt_is_named(self):
        for key in ("confman/secret/secret/db", "confman/seal/secret", "confman/transit/app",
                    "confman/mesh/ring/authority", "confman/mesh/root"):
            with self.subTest(key):
                good = raw_get(self.node, key)
                half = len(good) * 2 // 3
                raw_put(self.node, key, b"{}" if key.endswith("root")
                        else good[:half] + bytes([good[half] ^ 1]) + good[half + 1:])
                backup = save(self.node, "broken.snap")
                raw_put(self.node, key, good)
                self.verify(DAMAGED, "cannot be decrypted: " + key, backup, "--seal-key-file",
                            self.node.key_file)

    def test_etcds_format_says_what_it_lacks(self):
        backup, data = self.node.folder + "/told.db", self.node.folder + "/told"
        for words in (("snapshot", "save", backup, "--etcd", "--endpoint", self.node.endpoint),
                      ("snapshot", "status", backup),
                      ("snapshot", "restore", backup, "--data-dir", data, "--dry-run"),
                      ("import", "etcd", "--from-snapshot", backup, "--data-dir", data,
                       "--dry-run")):
            done = attempt(*words)
            self.assertEqual(done.returncode, 0, done)
            self.assertIn("lacks the types of configs", done.stderr)
        self.assertIn("lacks the types of configs", self.node.log_tail())
        self.assertFalse(os.path.exists(data))

    def test_mesh_init_does_not_replace_a_ca_that_it_cannot_read(self):
        good = raw_get(self.node, "confman/mesh/root")
        self.addCleanup(raw_put, self.node, "confman/mesh/root", good)
        raw_put(self.node, "confman/mesh/root", good[:-1])
        self.assertIn("cannot be read",
                      attempt("mesh", "init", "--endpoint", self.node.endpoint).stderr)
        self.assertEqual(raw_get(self.node, "confman/mesh/root"), good[:-1])

    def test_a_root_key_stays_while_an_unreadable_ring_may_need_it(self):
        node, key = self.node, "confman/transit/app"
        good = raw_get(node, key)
        raw_put(node, key, good[:-1])
        ask(node, "seal", "rotate")
        wait_until(lambda: metric(node, "confman_secrets_rewrap_failed_total"), SECONDS,
                   "the rotation meets the unreadable ring")
        raw_put(node, key, good)
        self.verify(0, "transit_keys +1", save(node, "repaired.snap"), "--seal-key-file",
                    node.key_file)
        wait_until(lambda: curl(node.url + "/v1/seal").json["root_keys"] == 1, SECONDS,
                   "the rotation ends")

    def test_shares_and_a_key_service(self):
        node = Node()
        command, shares = node.folder + "/kms", node.folder + "/shares"
        write_private(command, "#!/bin/sh\nexec tr A-Za-z N-ZA-Mn-za-m")
        os.chmod(command, 0o700)
        node.args += ["--seal-command", command]
        self.enterContext(node)
        wait_until(lambda: curl(node.url + "/v1/seal").json["root_keys"], SECONDS, "a seal exists")
        wait_until(lambda: not curl(node.url + "/v1/seal").json["sealed"], SECONDS, "it is open")
        put_secret(node, "db")
        backup = save(node, "kms.snap")
        self.verify(KEY_MISSING, "--seal-command", backup)
        self.verify(0, "secret_versions +1", backup, "--seal-command", command)
        keys = curl(node.url + "/v1/seal/init", "-X", "POST",
                    body=b'{"shares": 3, "threshold": 2, "renew": true}').json["keys"]
        backup = save(node, "shares.snap")
        for status, words, given in ((KEY_MISSING, "more shares", keys[:1]),
                                     (KEY_WRONG, "do not open", [keys[0], "0" * 64 + keys[1][64:]]),
                                     (0, "secret_versions +1", keys[1:])):
            write_private(shares, "\n".join(given))
            self.verify(status, words, backup, "--share-file", shares)

    def test_kept_keys_of_a_region_survive_etcds_format(self):
        peer = "127.0.0.1:%d" % free_port()
        node = self.enterContext(sealed_node(args=["--listen-peers", peer]))
        put_secret(node, "db")
        old = raw_get(node, "confman/secret/secret/db")
        ask(node, "region", "add", "eu", "--peer", peer)
        wait_until(lambda: not attempt("secret", "rotate", "--endpoint", node.endpoint).returncode,
                   SECONDS, "the region accepts writes")
        wait_until(lambda: metric(node, "confman_keyring_entries"), SECONDS, "the old key is kept")
        raw_put(node, "confman/secret/secret/db", old)  # as another region might deliver it
        ask(node, "secret", "get", "db")
        self.assertRegex(confman("snapshot", "verify", save(node, "region.db", "--etcd"),
                                 "--seal-key-file", node.key_file), "secret_versions +1")
