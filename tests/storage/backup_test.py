"""Scheduled backups, `confman snapshot verify`, and `snapshot restore --copy` and `--dry-run`."""
import glob
import http.server
import json
import os
import shutil
import subprocess
import tempfile
import threading
import unittest

import pytest

from lib.backups import SECONDS, ask, attempt, confman, raw_get, raw_put, save
from lib.cluster import Cluster
from lib.node import Node, confman_bin, confman_only, free_port, wait_until
from lib.seal import KEY, make_key, seal_args, sealed_node, write_private
from lib.web import curl

DAMAGED, USAGE, KEY_MISSING, KEY_WRONG = 1, 2, 4, 5


def run(*command):
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def await_backups(node, more):
    count = node.rest.metric("confman_backups_total") + more
    wait_until(lambda: node.rest.metric("confman_backups_total") >= count, SECONDS, "backups")


@confman_only
class BackupTest(unittest.TestCase):
    """Scheduled backups: written by one member, pruned, restored, and missed loudly."""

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
            wait_until(lambda: node.rest.metric("confman_backup_overdue"), SECONDS, "the alarm")
            self.assertEqual((os.path.exists(part), node.rest.metric("confman_backups_total")),
                             (True, 0))
            self.assertEqual(node.stop(), 0, node.log_tail())

    def test_next_leader_goes_by_the_folder(self):
        newest = "confman_backup_newest_timestamp_seconds"
        with Cluster(3, args=self.args("3600")) as cluster:
            taken = wait_until(lambda: cluster.leader().rest.metric(newest), SECONDS, "a backup")
            cluster.leader().stop()
            wait_until(lambda: cluster.leader().rest.metric(newest) == taken, SECONDS,
                       "it has looked")
        self.assertEqual(len(self.files()), 1)

    def test_alarm_ends_by_itself(self):
        blocker = os.path.dirname(self.folder)
        open(blocker, "wb").close()
        with Node(args=self.args("1")) as node:
            wait_until(lambda: "Not a directory" in node.log_tail(), SECONDS, "the failure")
            wait_until(lambda: node.rest.metric("confman_backup_overdue"), SECONDS, "the alarm")
            ready = curl(node.url + "/health/ready")
            self.assertEqual((ready.status, b"backup: overdue" in ready.body), (200, True))
            os.remove(blocker)
            await_backups(node, 1)
            wait_until(lambda: not node.rest.metric("confman_backup_overdue"), SECONDS, "its end")

    def test_backups_leave_space_for_the_member(self):
        mount = ["mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", self.top]
        if os.geteuid() or subprocess.run(mount, capture_output=True, check=False).returncode:
            self.skipTest("no right to mount a small disk")
        self.addCleanup(run, "umount", "-l", self.top)

        def leave_100_mib(path):
            run("fallocate", "-l", str(shutil.disk_usage(self.top).free - (100 << 20)), path)

        with Node(args=self.args("3600") + ["--data-dir", self.top + "/data"]) as node:
            first = wait_until(lambda: glob.glob(self.folder + "/*.snap"), SECONDS, "a backup")[0]
            wait_until(lambda: node.rest.metric("confman_backups_total"), SECONDS, "its end")
            old = first.rsplit("-", 1)[0] + "-20200101T000000Z.snap"
            leave_100_mib(old)
            wait_until(lambda: self.files() == [first], SECONDS, "the old backup makes way")
            node.stop()
            os.rename(first, old)
            leave_100_mib(self.top + "/other")
            node.start()
            wait_until(lambda: node.rest.metric("confman_backup_overdue"), SECONDS, "the alarm")
            self.assertIn("move backup-dir to another disk", node.log_tail())
            self.assertEqual(self.files(), [old])
            self.assertGreater(node.rest.metric("confman_backups_failed_total"), 0)


def put_secret(node, path):
    assert curl(node.url + "/v1/secrets/" + path, "-X", "PUT",
                body=b'{"data": {"a": "b"}}').status < 300


@pytest.mark.check
@confman_only
class Verify(unittest.TestCase):
    """`confman snapshot verify`, and keys that must not be replaced because they cannot be read."""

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
        wait_until(lambda: node.rest.metric("confman_secrets_rewrap_failed_total"), SECONDS,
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
        wait_until(lambda: node.rest.metric("confman_keyring_entries"), SECONDS,
                   "the old key is kept")
        raw_put(node, "confman/secret/secret/db", old)  # as another region might deliver it
        ask(node, "secret", "get", "db")
        self.assertRegex(confman("snapshot", "verify", save(node, "region.db", "--etcd"),
                                 "--seal-key-file", node.key_file), "secret_versions +1")


class Recorder(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.paths.append(self.path)
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_POST = do_GET

    def log_message(self, *unused):
        pass


@pytest.mark.check
@confman_only
class Copy(unittest.TestCase):
    """`snapshot restore --copy` and `--dry-run`."""

    def setUp(self):
        outside = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Recorder))
        self.paths = outside.paths = []
        self.url = "http://127.0.0.1:%d" % outside.server_port
        threading.Thread(target=outside.serve_forever, args=(0.05,), daemon=True).start()
        self.addCleanup(outside.shutdown)

    def talkative(self, name):
        """An unstarted server whose settings make it call paths that begin with /name."""
        node = Node()
        node.consul = "127.0.0.1:%d" % free_port()
        for folder in ("sinks", "backups"):
            os.mkdir(os.path.join(node.folder, folder))
        write_private(node.folder + "/secret", "s" * 40)
        write_private(node.folder + "/sinks/hook.yaml",
                      "to: %s/%s/sink\nsecret_file: %s/secret\noverwrite: true"
                      % (self.url, name, node.folder))
        node.args += ["--sinks", node.folder + "/sinks", "--backup-dir", node.folder + "/backups",
                      "--listen-consul", node.consul, "--probe-allow", "127.0.0.1",
                      "--oidc-issuer", "%s/%s" % (self.url, name), "--oidc-client-id", "confman"]
        return node

    def test_a_copy_calls_nobody_and_says_what_it_is(self):
        live, copy = self.enterContext(self.talkative("live")), self.talkative("copy")
        ask(live, "config", "set", "saved", "yes")
        curl("http://%s/v1/agent/service/register" % live.consul, "-X", "PUT", body=json.dumps(
            {"Name": "web", "Check": {"HTTP": self.url + "/check", "Interval": "1s"}}).encode())
        backup = save(live, "backup.snap")
        restore = ("snapshot", "restore", backup, "--data-dir", copy.data, "--copy")
        self.assertIn("would create", confman(*restore, "--dry-run"))
        self.assertFalse(os.path.exists(copy.data))
        self.assertIn("test copy", confman(*restore))
        self.assertIn("is not empty", attempt(*restore, "--dry-run").stderr)
        self.enterContext(copy).stop()
        copy.start()
        curl(copy.url + "/v1/status", "-H", "Authorization: Bearer a.b.c")
        runner = attempt("sink", "run", "hook", "--file", copy.folder + "/sinks/hook.yaml",
                         "--until-caught-up", "--endpoint", copy.endpoint)
        self.assertEqual(runner.returncode, 1, runner)
        self.assertIn("test copy", runner.stderr)
        checks = self.paths.count("/check")
        wait_until(lambda: self.paths.count("/check") >= checks + 3 and
                   {"/live/sink", "/live/.well-known/openid-configuration"} <= set(self.paths) and
                   os.listdir(live.folder + "/backups"), SECONDS, "the original has called out")
        self.assertEqual([p for p in self.paths if p.startswith("/copy")], [])
        self.assertEqual(os.listdir(copy.folder + "/backups"), [])
        metrics = curl(copy.url + "/metrics").body.decode()
        self.assertIn("\nconfman_service_probes_total 0\n", metrics)
        self.assertIn("\nconfman_test_copy 1\n", metrics)
        self.assertEqual(ask(copy, "config", "get", "saved"), "yes\n")
        for verb in ("status", "doctor"):
            self.assertIn("test copy", attempt(verb, "--endpoint", copy.endpoint).stdout)
            self.assertNotIn("test copy", attempt(verb, "--endpoint", live.endpoint).stdout)

    def test_a_copy_takes_its_peer_addresses_from_the_command_line(self):
        live = self.enterContext(Node())
        settings = live.folder + "/production.yaml"
        write_private(settings, "name: a\ninitial-cluster: a=127.0.0.1:1,b=127.0.0.1:2\n")
        restore = ("snapshot", "restore", save(live, "backup.snap"), "--copy", "--config-file",
                   settings, "--data-dir")
        self.assertIn("production's members", attempt(*restore, live.folder + "/no").stderr)
        refused = attempt(*restore[:4], "--name", "a", "--data-dir", live.folder + "/no",
                          env=dict(os.environ, CONFMAN_INITIAL_CLUSTER="a=127.0.0.1:1"))
        self.assertIn("production's members", refused.stderr)
        self.assertIn("of 2", confman(*restore, live.folder + "/own", "--settings-for-copy"))
        copy, peer = Node(), "127.0.0.1:%d" % free_port()
        confman(*restore, copy.data, "--initial-cluster=", "--advertise-peer", peer)
        self.assertIn(peer, ask(self.enterContext(copy), "member", "list"))

        peer = "127.0.0.1:%d" % free_port()
        copy = Node(args=["--listen-peers", peer])
        attempt(*restore[:4], "--data-dir", copy.data,
                env=dict(os.environ, CONFMAN_LISTEN_PEERS="127.0.0.1:1")).check_returncode()
        self.enterContext(copy)
        wait_until(lambda: peer in ask(copy, "member", "list"), SECONDS, "its own peer address")

    def test_a_member_that_joins_a_copy_avoids_productions_settings(self):
        live = self.enterContext(Node())
        first, second = ("127.0.0.1:%d" % free_port() for _ in range(2))
        copy = Node(args=["--listen-peers", first])
        confman("snapshot", "restore", save(live, "backup.snap"), "--data-dir", copy.data, "--copy",
                "--advertise-peer", first)
        ask(self.enterContext(copy), "member", "add", "b", "--peer", second)
        joined = self.enterContext(Node(args=[
            "--name", "b", "--listen-peers", second, "--join", first,
            "--advertise-client", live.url, "--audit-log", live.folder + "/audit.log",
            "--managed-tls-dir", live.folder, "--log-outputs", live.folder + "/server.log"]))
        self.assertFalse(os.path.exists(live.folder + "/audit.log"))
        wait_until(lambda: joined.url in ask(copy, "member", "list"), SECONDS, "its own address")
        with open(joined.log_path, encoding="utf-8") as log:
            self.assertIn("managed-tls-dir may belong to production", log.read())

    def test_a_copy_of_a_region_calls_no_other_region(self):
        peers = ["127.0.0.1:%d" % free_port() for _ in range(3)]
        eu, us = (self.enterContext(Node(args=["--listen-peers", p])) for p in peers[:2])
        ask(eu, "region", "add", "eu", "--peer", peers[0])
        ask(eu, "region", "add", "us", "--peer", peers[1])
        copy = Node(args=["--listen-peers", peers[2]])
        confman("snapshot", "restore", save(eu, "backup.snap"), "--data-dir", copy.data, "--copy")
        self.enterContext(copy)
        wait_until(lambda: b"calls no region" in curl(copy.url + "/v1/regions").body, SECONDS,
                   "the copy says why it has no connection")
        wait_until(lambda: "so it stays on standby" in copy.log_tail(), SECONDS, "the alarm")
        self.assertNotIn(b"duplicate", curl(us.url + "/v1/regions").body)

    def test_a_copy_and_verify_open_a_transit_seal(self):
        url = "http://127.0.0.1:%d" % free_port()
        transit = self.enterContext(sealed_node(args=["--vault-listen", url]))
        curl("%s/v1/transit/keys/%s" % (url, KEY), "-X", "POST", "-H", "X-Vault-Token: x")
        write_private(transit.folder + "/token", "any")
        args = seal_args(url, "--seal-transit-token-file", transit.folder + "/token")
        live, copy = self.enterContext(Node(args=args)), Node(args=args)

        def succeeds(node, *words):
            wait_until(lambda: not attempt(*words, "--endpoint", node.endpoint).returncode, SECONDS,
                       "the seal is open")
        succeeds(live, "secret", "put", "s", "k=v")
        backup = save(live, "backup.snap")
        self.assertRegex(confman("snapshot", "verify", backup, *args), "secret_versions +1")
        confman("snapshot", "restore", backup, "--data-dir", copy.data, "--copy")
        succeeds(self.enterContext(copy), "secret", "get", "s")
