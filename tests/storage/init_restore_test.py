"""Recovering a cluster that `confman init` made: from a backup, and from a surviving member."""
import json
import os
import pathlib
import shutil
import ssl
import subprocess
import unittest
import urllib.request

import pytest

from lib.machines import Site
from lib.node import confman_only, free_port, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.check]


@confman_only
class Recovery(unittest.TestCase):
    def grow(self, first, name, token=None, options=()):
        new = first.site.machine(name)
        new.join(token or first.token(), *options)
        new.start()
        wait_until(lambda: first.voters() == sorted([first.name, name]), 60, name + " votes")
        self.assertIn("kept", new.root("secret", "get", "s").stdout)
        return new

    def test_a_backup_on_a_new_machine_and_then_a_lost_quorum(self):
        site = self.enterContext(Site())
        old, a = site.machine("old"), site.machine("a")
        token = old.init()
        old.start()
        old.root("secret", "put", "s", "k=kept")
        backup, key = site.folder + "/backup.snap", shutil.copy(old.path("seal.key"), site.folder)
        old.root("snapshot", "save", backup)
        old.stop()
        self.assertRegex(a.run("snapshot", "verify", backup, "--seal-key-file", key).stdout,
                         "cluster_ca_keys +1")

        a.endpoint = "https://localhost:%d" % a.port
        restore = ("init", *a.options("--advertise", "localhost", "--bind", "127.0.0.1"))
        self.assertIn("needs --restore", a.run(*restore, "--copy", status=2).stderr)
        cut = shutil.copy(backup, backup + ".cut")
        os.truncate(cut, 500)
        refused = a.run(*restore, "--restore", cut, "--seal-key", key, status=1)
        self.assertEqual(refused.stderr.count("damaged or truncated"), 1)
        a.run(*restore, "--restore", backup, "--seal-key", key)
        a.start()
        a.root("put", "k", "v", "--endpoint", a.endpoint, "--cacert", old.path("tls/ca.pem"),
               "--user", "root")
        self.assertIn("was revoked", site.machine("late").join(
            token, "--server", "localhost:%d" % a.port, status=1).stderr)
        b = self.grow(a, "b")

        b.stop(), a.stop()
        b.start("--force-new-cluster").stop()
        b.start()
        self.assertEqual(b.voters(), ["b"])
        self.grow(b, "c")

        copy = site.machine("copy")
        self.assertIn("test copy", copy.run("init", *copy.options(), "--restore", backup,
                                            "--seal-key", key, "--copy").stdout)
        self.assertEqual(copy.start().metric("confman_test_copy"), 1)
        self.assertIn("test copy", copy.root("join-token", "create", "--region", "us",
                                             "--this-region", "eu", status=1).stderr)
        self.assertIn(b"settings-for-copy", self.grow(copy, "d").read("confman.yaml"))

    def test_a_copy_with_the_settings_of_production_leaves_it_alone(self):
        site = self.enterContext(Site())
        live, copy, backup = site.machine("live"), site.machine("copy"), site.folder + "/backup"
        live.init()
        live.start().root("snapshot", "save", backup)
        live.root("ca", "rotate")
        wait_until(lambda: live.json("ca", "status")["members"][0].get("signed_by") == "current",
                   60, "the new certificate")
        live.stop()
        names = ("tls/ca.pem", "tls/member.pem", "audit.log")
        before = [live.read(name) for name in names]
        copy.dir, data = live.dir, copy.home + "/data"
        copy.run("snapshot", "restore", backup, "--data-dir", data, "--copy")
        own = ("--data-dir", data, "--listen", copy.endpoint, "--join", "127.0.0.1:%d" %
               live.peer_port, "--listen-peers", "127.0.0.1:%d" % copy.peer_port,
               "--listen-metrics", "http://127.0.0.1:%d" % copy.metrics_port)
        copy.start(*own).run("context", "add", "copy", "--endpoint", copy.endpoint, "--cacert",
                             live.path("tls/ca.pem"), "--user", "root")
        copy.run("context", "use", "copy")
        copy.root("put", "k", "v")
        copy.root("login")
        members = copy.root("member", "list").stdout
        self.assertNotRegex(members, ":(%d|%d)" % (live.port, live.peer_port))
        copy.stop()
        self.assertEqual([live.read(name) for name in names], before)
        self.assertIn("managed-tls-dir may belong to production", copy.log())

        # A context that has learned production's address anyway does not use it.
        path = pathlib.Path(copy.home, ".config/confman/contexts")
        stored = json.loads(path.read_text())
        stored["contexts"]["copy"]["members"] = live.endpoint
        path.write_text(json.dumps(stored))
        live.start()
        self.assertIn("another cluster", copy.root("put", "k", "v", status=3).stderr)
        live.root("login")
        ids = json.loads(pathlib.Path(live.home, ".config/confman/contexts").read_text())
        path.write_text(json.dumps(dict(stored, clusters={"copy": ids["clusters"]["live"]})))
        copy.root("put", "k", "v")      # with production's ID, the address is a fallback

    def test_snapshot_restore_of_one_member_and_then_a_join(self):
        site = self.enterContext(Site())
        a, backup = site.machine("a"), site.folder + "/backup.snap"
        a.init()
        a.start().root("secret", "put", "s", "k=kept")
        a.root("snapshot", "save", backup)
        a.stop()
        shutil.rmtree(a.path("data"))
        a.run("snapshot", "restore", backup, "--data-dir", a.path("data"))

        token = a.start("--advertise-peer=", "--listen-peers=").token()
        early = site.machine("early")
        self.assertIn("no peer address", early.join(token, status=1).stderr)
        self.assertFalse(os.path.exists(early.dir))
        a.stop()
        self.grow(a.start("--advertise-peer=", "--listen-peers=127.0.0.1:%d" % a.peer_port), "b",
                  token)

    def test_a_region_from_a_backup_that_is_older_than_the_seal_key(self):
        site = self.enterContext(Site())
        eu, us, restored = map(site.machine, ("eu1", "us1", "us2"))
        eu.init()
        eu.start()
        us.join(eu.token("--region", "us", "--this-region", "eu"))
        us.start()
        backup, old = site.folder + "/backup.snap", shutil.copy(eu.path("seal.key"), site.folder)
        us.root("snapshot", "save", backup)
        scheduled = wait_until(lambda: list(pathlib.Path(us.path("backups")).glob("*.snap")), 60,
                               "the new region has a scheduled backup")
        verified = us.run("snapshot", "verify", str(scheduled[0]), "--seal-key-file", old)
        self.assertRegex(verified.stdout, "cluster_ca_keys +1")
        new = os.urandom(32)
        for machine in (eu, us):
            machine.stop()
            with open(machine.path("seal.key"), "wb") as f:
                f.write(new)
            machine.start("--seal-key-file-previous", old)
        wait_until(lambda: eu.root("secret", "rotate", status=None).returncode == 0, 60,
                   "the key is replaced")
        us.stop()
        eu.root("secret", "put", "s", "k=kept")

        restored.peer_port = us.peer_port
        restore = ("init", *restored.options(), "--restore", backup,
                   "--seal-key", eu.path("seal.key"))
        self.assertIn("seal-key-file-previous", restored.run(*restore, status=1).stderr)
        restored.run(*restore, "--set", "seal-key-file-previous=" + old)
        restored.start()
        wait_until(lambda: "kept" in restored.root("secret", "get", "s", status=None).stdout, 60,
                   "the region has caught up")
        restored.stop()
        restored.start("--seal-key-file-previous=")
        self.grow(restored, "us3")

    def take_over_without_password(self, machine, other):
        """Follows "In a region on standby" in docs/runbooks/root-password.md."""
        subprocess.run("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "
                       "-days 1 -subj /CN=root -keyout root.key -out root.pem".split(),
                       cwd=machine.home, capture_output=True, check=True)
        machine.start("--trusted-ca-file", machine.home + "/root.pem", "--client-cert-auth")
        for words in ("remove", other), ("rejoin",):
            machine.run("region", *words, "--force", "--cert", "root.pem", "--key", "root.key",
                        "--token", "")
        machine.stop()
        machine.start().run("reset-root", "--dir", machine.dir, "--wait", "60s",
                            "--root-password-file", machine.site.password_file)

    def test_all_regions_at_new_addresses(self):
        """Follows "If all regions are lost" in docs/runbooks/lost-cluster.md."""
        site = self.enterContext(Site())
        old_eu, old_us, eu, us = map(site.machine, ("eu1", "us1", "eu2", "us2"))
        old_eu.init()
        old_eu.start()
        old_us.join(old_eu.token("--region", "us", "--this-region", "eu"))
        old_us.start()
        old_eu.root("secret", "put", "s", "k=kept")
        old_eu.root("config", "set", "gone", "v")
        for old in old_eu, old_us:
            old.root("put", "local", old.name)
        old_eu.root("snapshot", "save", old_eu.home + "/backup")
        old_eu.root("del", "confman/config/default/gone")
        old_eu.root("config", "set", "last", "v")

        def status(machine):
            return json.loads(machine.root("region", "status", "--json").stdout)

        wait_until(lambda: old_us.root("config", "get", "last", status=None).returncode == 0
                   and not status(old_us)["tombstones"], 60, "us has forgotten the deletion")
        old_us.root("snapshot", "save", old_us.home + "/backup")
        for old in old_eu, old_us:
            old.stop()
        pathlib.Path(site.password_file).write_text("new-password\n", encoding="utf-8")
        for old, new, other in (old_eu, eu, "us"), (old_us, us, "eu"):
            new.run("init", *new.options(), "--restore", old.home + "/backup",
                    "--seal-key", old.path("seal.key"))
            self.take_over_without_password(new, other)
        for name, new in ("eu", eu), ("us", us):
            eu.root("region", "add", name, "--peer", "127.0.0.1:%d" % new.peer_port)
        wait_until(lambda: us.root("config", "set", "c", "new", status=None).returncode == 0
                   and "new" in eu.root("config", "get", "c", status=None).stdout, 60,
                   "the regions share their configs")
        wait_until(lambda: "kept" in us.root("secret", "get", "s", status=None).stdout, 60,
                   "us has the secret")
        self.assertIn("us1", us.root("get", "local").stdout)
        wait_until(lambda: "lack deletions" in str(status(us)["alarms"]), 60, "us raises lost")

    def test_unsealing_needs_no_login(self):
        a = self.enterContext(Site()).machine("a")
        a.init()
        a.start().root("seal", "seal")
        self.assertIn("sealed       no",
                      a.run("seal", "unseal", "--seal-key", a.path("seal.key")).stdout)
        self.assertIn("true", a.run("auth", "status").stdout)
        a.json("seal", "migrate", "shamir", "--shares", 2, "--threshold", 2)
        a.root("seal", "seal")
        self.assertIn("--share-file", a.run("seal", "unseal", status=2).stderr)
        self.assertEqual(a.metric("confman_unseal_refused_total"), 0)

    def test_unsealing_needs_no_leader_after_a_crash(self):
        site = self.enterContext(Site())
        a, vault = site.machine("a"), "127.0.0.1:%d" % free_port()
        a.init("--set", "vault-listen=" + vault)
        a.start().root("secret", "put", "s", "k=kept")
        b = self.grow(a, "b", options=("--set", "vault-listen="))
        shares = a.json("seal", "migrate", "shamir", "--shares", 2, "--threshold", 2)["keys"]
        a.stop()    # writes a checkpoint with the new seal
        a.start().root("role", "add", "after-the-checkpoint")
        a.process.kill()
        a.process.wait()
        b.stop()

        a.launch()
        wait_until(lambda: a.probe("/health/live"), 60, "a listens")
        a.run("seal", "unseal", "--share-file", "-", text=shares[0] + "\n")
        tls = ssl.create_default_context(cafile=a.path("tls/ca.pem"))
        with urllib.request.urlopen("https://%s/v1/sys/unseal" % vault, timeout=60, context=tls,
                                    data=json.dumps({"key": shares[1]}).encode()) as answer:
            self.assertFalse(json.load(answer)["sealed"])

    def test_a_backup_with_a_seal_in_shares(self):
        site = self.enterContext(Site())
        old, new, backup = site.machine("old"), site.machine("new"), site.folder + "/backup.snap"
        old.init()
        old.start()
        old.root("secret", "put", "s", "k=kept")
        shares = old.json("seal", "migrate", "shamir", "--shares", 3, "--threshold", 2)["keys"]
        old.root("snapshot", "save", backup)
        old.stop()

        restore = ("init", *new.options(), "--restore", backup, "--share-file", "-")
        self.assertIn("does not open", new.run(*restore, text=shares[0], status=1).stderr)
        self.assertFalse(os.path.exists(new.dir))
        self.assertIn("seal unseal", new.run(*restore, text="\r\n".join(shares)).stdout)
        new.start()
        for share in shares[1:]:
            new.root("seal", "unseal", "--share-file", "-", text=share + "\n")
        self.assertIn("kept", new.root("secret", "get", "s").stdout)
