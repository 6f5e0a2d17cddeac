"""Recovery after two homes have written must not undo what either of them revoked or destroyed."""
import base64
import contextlib
import fcntl
import os
import shutil
import subprocess

import pytest

from lib.cluster import TOKEN
from lib.node import confman_bin
from lib.region_secrets import (Readable, decrypts, encrypt, new_shares, put, reads, rotate_all,
                                transit, unseal, vault)
from lib.regions import PATIENCE, Federation, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]
KEPT_TWICE = "confman/keyring/transit/twice/"


def keys_below(region, prefix):
    first, end = (base64.b64encode(k.encode()).decode() for k in (prefix, prefix[:-1] + "0"))
    a = request(region.door.port, "POST", "/v3/kv/range", dict(key=first, range_end=end))
    assert a.status == 200, a
    return [base64.b64decode(kv["key"]) for kv in a.json.get("kvs", [])]


def conflicts(region, prefix=""):
    return region.get("conflicts?prefix=" + prefix)["items"]


def destroyed(region, path):
    """For each version in the secret's conflict: whether it is destroyed."""
    [c] = [c for c in conflicts(region) if c["key"] == "confman/secret/secret/" + path]
    return ["destroyed" in version for version in c["summary"].split(",")]


def delete_key(region, name):
    transit(region, "keys/%s/config" % name, deletion_allowed=True)
    a = vault(region, "transit/keys/" + name, "DELETE")
    assert a.status == 204, a


class TwoHomes(Readable):
    @classmethod
    def setUpClass(cls):
        cls.all = Federation(eu=1, us=1)
        cls.addClassCleanup(cls.all.close)
        cls.eu, cls.us = cls.all.join()

    def setUp(self):
        if self.eu.ask("POST", "regions:home", dict(prefix="confman/", region="eu")).status == 200:
            self.all.settle()
        for r in self.eu, self.us:
            for c in conflicts(r):
                r.cli("region", "discard", c["id"])

    @contextlib.contextmanager
    def two_homes(self):
        self.all.settle()
        with self.all.without(self.eu):
            self.us.cli("region", "home", "confman/", "us", "--force")
            yield

    def test_a_series_of_restores_keeps_a_write_that_came_between(self):
        with self.two_homes():
            for value in range(4):
                self.eu.do("PUT", "config/series", {"value": value})
            self.us.do("PUT", "config/series", {"value": "won"})
        first, second, third, _ = (f"conflicts/{c['id']}:restore?region=*"
                                   for c in conflicts(self.us, "confman/config/default/series"))
        stamp = self.eu.do("POST", first).json["stamp"]
        stamp = self.us.do("POST", f"{second}&force=true&unchanged_since={stamp}").json["stamp"]
        for method, body in ("PUT", {"value": "live"}), ("DELETE", None):
            self.us.do(method, "config/series", body)
            for region in self.eu, self.us:
                refused = region.ask("POST", f"{third}&force=true&unchanged_since={stamp}")
                self.assertEqual(refused.status, 412)

    def test_restore_all_keeps_a_write_that_arrives_while_it_runs(self):
        with self.two_homes():
            for value, key in enumerate(("busy", "superseded", "busy")):
                self.eu.do("PUT", "config/" + key, {"value": value})
            for key in "busy", "superseded":
                self.us.do("PUT", "config/" + key, {"value": "won"})
        self.us.do("PUT", "config/superseded", {"value": "later"})
        self.all.settle()
        # A full pipe pauses the command when it reports the superseded key.
        reader, writer = os.pipe()
        os.write(writer, b" " * fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ))
        with subprocess.Popen([confman_bin(), "region", "restore-all", "eu", "--endpoint",
                               f"127.0.0.1:{self.us.door.port}"], stderr=writer), \
                open(reader, "rb") as errors:
            os.close(writer)
            eventually(lambda: self.us.get("config/busy")["value"] == 0)
            self.us.do("PUT", "config/busy", {"value": "live"})
            self.assertIn(b"left for review: confman/config/default/busy", errors.read().strip())
        self.assertEqual(self.us.get("config/busy")["value"], "live")

    def test_a_page_of_conflicts_ends_at_one_that_matches(self):
        with self.two_homes():
            for region in self.eu, self.us:
                for key in "paged/a", "other", "paged/b", "last":
                    region.do("PUT", "config/" + key, {"value": region.name})
        query = "conflicts?prefix=confman/config/default/paged/&limit="
        whole = self.us.get(query + "2")
        self.assertNotIn("next_page_token", whole)
        self.assertEqual(self.us.get(query + "1")["next_page_token"], whole["items"][1]["id"])

    def test_mounts_and_keys_are_deleted_outside_the_home(self):
        eu, us = self.eu, self.us
        self.assertEqual(vault(eu, "sys/mounts/gone", type="kv-v2").status, 204)
        put(eu, "db?namespace=gone")
        with self.two_homes():
            text = [encrypt(r, "twice") for r in (eu, us)][0]
        self.expect_readable([eu], [], [text])
        eventually(lambda: keys_below(us, KEPT_TWICE))
        # Each region publishes its own copy of the losing key. A copy that arrives after the
        # deletion is stored, though never used.
        eventually(lambda: not any(keys_below(r, "confman/keyring-new/") for r in (eu, us)))
        self.all.settle()
        a = vault(eu, "sys/mounts/gone", "DELETE")
        self.assertEqual(a.status, 204, a)
        delete_key(eu, "twice")
        # Any region may write kept keys, so eu deletes them itself and replicates that.
        self.assertEqual(keys_below(eu, KEPT_TWICE), [])
        eventually(lambda: not keys_below(us, KEPT_TWICE))

    def test_restore_all_undoes_no_revocation(self):
        eu, us = self.eu, self.us
        paths = "sys/policies/acl/ops", "auth/approle/role/ci", "transit/keys/leaked"

        def write_all(region, n):
            vault(region, paths[0], policy='path "%d" { capabilities = ["read"] }' % n)
            vault(region, paths[1], token_ttl=60 * n)
            transit(region, "keys/leaked" + "/rotate" * (n - 1))
            put(region, "removed")

        write_all(eu, 1)
        with self.two_homes():
            write_all(eu, 2)
            delete_key(us, "leaked")
            for path in paths[:2]:
                self.assertEqual(vault(us, path, "DELETE").status, 204)
            us.do("DELETE", "secrets/removed?all=true")
        self.assertIn("restored: 0, left: 4", us.cli("region", "restore-all", "eu", status=1))
        self.assertEqual([vault(us, path, "GET").status for path in paths], [404] * 3)
        self.assertIn("left: 0", us.cli("region", "restore-all", "eu", "--force"))
        self.assertEqual([vault(us, path, "GET").status for path in paths], [200] * 3)

    def test_only_force_restores_over_versions_that_the_new_home_added(self):
        eu, us = self.eu, self.us
        eu.cli("secret", "put", "both", "by=nobody")
        with self.two_homes():
            for r in eu, us:
                r.cli("secret", "put", "both", "by=" + r.name)
        restore = "region", "restore-all", "eu", "confman/secret/secret/both"
        self.assertIn("would remove versions", us.cli(*restore, status=1))
        self.assertIn("by=us", us.cli("secret", "get", "both"))
        self.assertIn("left: 0", us.cli(*restore, "--force"))
        self.assertIn("by=eu", us.cli("secret", "get", "both"))

    def test_the_list_says_that_a_conflict_is_of_a_role(self):
        with self.two_homes():
            for r in self.eu, self.us:
                r.cli("role", "add", "twice")
                r.cli("role", "grant-permission", "twice", "read", r.name)
        self.assertIn("a change of this role", self.us.cli("region", "conflicts", "twice"))

    def test_a_deleted_transit_key_does_not_return_with_the_other_homes_copy(self):
        eu, us = self.eu, self.us
        text = encrypt(eu, "reset")
        with self.two_homes():
            transit(eu, "keys/reset/rotate")
            late = encrypt(eu, "reset")
            delete_key(us, "reset")
            transit(us, "keys/reset")
        self.expect_readable((eu, us), [], [late])
        self.assertEqual([decrypts(r, *text) for r in (eu, us)], [False, False])

    def test_a_discard_gives_no_destroyed_versions_to_a_new_transit_key(self):
        eu, us = self.eu, self.us
        vault(eu, "sys/mounts/again", type="transit")
        text = vault(eu, "again/encrypt/k", plaintext="").json["data"]["ciphertext"]
        with self.two_homes():
            vault(eu, "again/keys/k/config", exportable=True)
            vault(us, "again/keys/k/rotate")
        [conflict] = conflicts(us, "confman/transit/")
        vault(us, "sys/mounts/again", "DELETE")
        vault(us, "sys/mounts/again", type="transit")
        self.assertEqual(vault(us, "again/keys/k", type="aes256-gcm96").status, 200)
        us.cli("region", "restore", conflict["id"], status=1)
        us.cli("region", "discard", conflict["id"])
        self.assertEqual(vault(us, "again/decrypt/k", ciphertext=text).status, 400)

    def test_creating_encryption_keys_does_not_use_up_an_idempotency_key(self):
        def attempt():
            return self.us.ask("PUT", "secrets/db?namespace=fresh", dict(data=dict(a="b")),
                               Idempotency_Key="once").status
        self.eu.cli("quota", "set", "prefix", "confman/secret/fresh/", "--max-bytes", "1")
        self.assertGreater(attempt(), 400)
        self.eu.cli("quota", "delete", "prefix", "confman/secret/fresh/")
        self.assertLess(attempt(), 300)
        self.assertEqual(attempt(), 409)

    def test_doctor_finds_a_cycle_of_environments(self):
        for name in "ab":
            self.eu.cli("environment", "set", name)
        with self.two_homes():
            self.eu.cli("environment", "set", "a", "--parent", "b")
            self.us.cli("environment", "set", "b", "--parent", "a")
        self.assertIn("environment a form a cycle", str(self.us.get("doctor")))
        self.us.cli("environment", "set", "a")
        self.assertNotIn("cycle", str(self.us.get("doctor")))

    def test_a_destroyed_version_leaves_the_conflicts(self):
        eu, us = self.eu, self.us
        first = eu.do("PUT", "secrets/db", dict(data=dict(p="leaked"))).json["version"]
        with self.two_homes():
            put(eu, "db")
            us.do("PUT", "secrets/db", dict(data=dict(p="new")))
        [before] = conflicts(us, "confman/secret/")
        us.cli("secret", "destroy", "db", "--versions", str(first))
        eventually(lambda: conflicts(us, "confman/secret/")[0]["value"] != before["value"])
        us.cli("region", "restore", before["id"], "--force", "--region", "*")
        self.assertTrue(reads(us, "db"))
        self.assertEqual(us.ask("GET", "secrets/db?version=%d" % first).status, 404)
        self.assertEqual([conflicts(r) for r in (eu, us)], [[], []])

    def test_the_old_home_destroys_a_version_that_only_a_conflict_has(self):
        eu, us = self.eu, self.us
        with self.two_homes():
            for path in "own-removed", "own-destroyed":
                put(us, path)
                version = eu.do("PUT", "secrets/" + path, dict(data=dict(p="x"))).json["version"]
            eu.cli("secret", "destroy", "own-destroyed", "--versions", str(version))
            eu.do("DELETE", "secrets/own-removed?all=true")
        found = [c for c in conflicts(us, "confman/secret/secret/own-") if not c["deleted"]]
        self.assertEqual(["destroyed" in c["summary"] for c in found], [True] * 3)

    def test_a_recreated_secret_is_restored(self):
        eu, us = self.eu, self.us
        put(eu, "anew")
        with self.two_homes():
            eu.do("DELETE", "secrets/anew?all=true")
            eu.do("PUT", "secrets/anew", dict(data=dict(p="recreated")))
            put(us, "anew")
        removal, _ = conflicts(us, "confman/secret/")
        self.assertIn("recreated", us.cli("region", "restore", removal["id"], "--force", status=1))
        us.cli("region", "restore-all", "eu", status=1)
        self.assertEqual(len(conflicts(us, "confman/secret/")), 2)
        us.cli("region", "restore-all", "eu", "--force")
        self.assertEqual(us.get("secrets/anew")["data"], dict(p="recreated"))
        self.assertEqual(conflicts(us), [])

    def test_a_removed_secret_leaves_the_conflicts(self):
        eu, us = self.eu, self.us
        paths = "during", "after", "recreated"
        for path in paths:
            put(eu, path)
        with self.two_homes():
            for path in paths:
                put(eu, path)
            us.do("DELETE", "secrets/during?all=true")
            for path in paths[1:]:
                put(us, path)
        for path in paths[1:]:
            self.assertEqual(destroyed(us, path), [False, False])
            us.do("DELETE", "secrets/%s?all=true" % path)
        put(us, "recreated")
        for r in eu, us:
            eventually(lambda: all(destroyed(r, "after") + destroyed(r, "recreated")))
            self.assertEqual(destroyed(r, "during"), [True, False])

    def test_a_removal_spares_the_versions_that_it_could_not_see(self):
        eu, us = self.eu, self.us
        for path in "unseen", "unseen-again", "witness":
            put(eu, path)
        with self.two_homes():
            for path in "unseen", "unseen-again":
                put(eu, path)
                put(us, path)
                us.do("DELETE", "secrets/%s?all=true" % path)
            put(us, "unseen-again")
            for r in eu, us:
                put(r, "witness")
        for r in eu, us:
            for path in "unseen", "unseen-again":
                eventually(lambda: destroyed(r, path)[0])
                self.assertEqual(destroyed(r, path), [True, False])
        revision = eu.do("PUT", "keys/local", "x").json["revision"]
        a = request(eu.door.port, "POST", "/v3/kv/compaction",
                    dict(revision=revision, physical=True))
        self.assertEqual(a.status, 200, a)
        us.do("DELETE", "secrets/witness?all=true")
        eventually(lambda: all(destroyed(eu, "witness")))
        self.assertEqual(destroyed(eu, "unseen"), [True, False])


class Recovery(Readable):
    def setUp(self):
        self.all = self.enterContext(Federation(eu=1, us=1))
        self.eu, self.us = self.all.join()

    def split_and_change_seals(self):
        eu, us = self.eu, self.us
        secrets, shares = [put(eu, "before")], {}
        transit(eu, "keys/k")
        self.all.settle()
        with self.all.without(eu):
            for r, other in (eu, us), (us, eu):
                r.cli("region", "remove", other.name, "--force")
            for r in eu, us:
                shares[r] = new_shares(r, renew=True)
                rotate_all(r)
                secrets.append(put(r, "db?namespace=" + r.name))
            transit(eu, "keys/k/rotate")
            self.text = encrypt(eu, "k")
            self.all.proxy.tell("heal")
            eventually(lambda: any(a["kind"] == "split" for a in eu.get("regions")["alarms"]))
            self.assertIn("would rejoin", eu.cli("region", "rejoin", "--from", "us", "--dry-run"))
            eu.cli("region", "rejoin", "--from", "us")
        return secrets, shares

    @pytest.mark.soak
    def test_a_member_that_still_has_the_lost_seal_passes_it_on(self):
        secrets, shares = self.split_and_change_seals()
        eventually(lambda: self.eu.get("seal")["sealed"])
        unseal(self.eu, shares[self.us])
        self.all.settle()
        self.eu.cli("region", "restore-all", "eu", "confman/se", status=1)
        self.expect_readable((self.eu, self.us), secrets)

    def test_a_lost_seal_is_recovered_from_its_shares(self):
        eu, us = self.eu, self.us
        secrets, shares = self.split_and_change_seals()
        eu.door.stop()
        eu.door.start().wait_ready(PATIENCE)
        self.all.settle()
        unseal(eu, shares[us])
        self.all.settle()
        restore = "region", "restore-all", "eu", "confman/secret/eu/", "--force"
        self.assertIn("have not arrived", eu.cli(*restore, status=1))
        eventually(lambda: "a seal that lost" in us.cli("seal", "status"))
        self.assertEqual(us.ask("GET", "secrets/" + secrets[1]).status, 404)
        eventually(lambda: vault(us, "transit/decrypt/k", ciphertext=self.text[1]).status == 503)
        unseal(us, shares[us][:1] + shares[eu])    # a wrong share does no harm
        eu.cli(*restore)
        self.expect_readable((eu, us), secrets, [self.text])
        self.assertNotIn("that lost", eu.cli("seal", "status"))
        self.assertRegex(request(us.door.port, "GET", "/metrics").body.decode(),
                         r"\nconfman_keyring_entries [1-9]")

    def test_a_conflict_shows_a_hidden_key_only_to_who_may_read_it_raw(self):
        eu, us = self.eu, self.us
        for words in ("user add root:pw", "role add root", "user grant-role root root",
                      "user add app:pw", "role add app", "user grant-role app app",
                      "role grant-permission app readwrite confman/transit/k"):
            eu.cli(*words.split())
        self.all.settle()
        with self.all.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
            transit(eu, "keys/k", type="ed25519")
            transit(us, "keys/k")
        [c] = conflicts(us)
        us.cli("auth", "enable")
        self.assertIn(c["id"], us.cli("region", "conflicts", "--user", "root:pw"))
        app = "Basic " + base64.b64encode(b"app:pw").decode()
        self.assertEqual(us.get("conflicts", authorization=app)["items"], [])
        self.assertEqual(us.ask("GET", "conflicts/" + c["id"], authorization=app).status, 403)

    @pytest.mark.soak
    def test_a_restored_backup_causes_no_conflicts(self):
        eu, us, backup = self.eu, self.us, self.all.folder + "/backup.snap"
        eu.cli("region", "share", "carts/", "replicated")
        eu.cli("role", "add", "ops")

        def write_all(text):
            self.all.settle()
            for r in eu, us:
                r.do("PUT", "keys/carts/both", text + r.name)
                self.all.settle()
                r.do("PUT", "keys/carts/" + r.name, text)
                r.do("PUT", "keys/carts/" + text + r.name, text)
                r.do("PUT", "config/k", dict(value=text + r.name))
                put(r, "db")
            eu.cli("user", "add", text + ":pw")

        write_all("first")
        with self.all.without(eu):     # the backup has writes that are still on their way
            eu.do("PUT", "keys/carts/late", "late")
            eu.do("PUT", "keys/carts/deleted", "late")
            eu.cli("snapshot", "save", backup)
        write_all("second")
        for key in "firsteu", "firstus", "deleted":
            us.do("DELETE", "keys/carts/" + key)
        us.do("PUT", "keys/carts/late", "later")
        eu.cli("user", "delete", "first")
        rotate_all(eu)
        self.all.settle()

        m = eu.door
        m.stop()
        shutil.rmtree(m.data)
        subprocess.run([confman_bin(), "snapshot", "restore", backup, "--data-dir", m.data,
                        "--name", m.name, "--initial-cluster", "%s=%s" % (m.name, m.peer),
                        "--initial-cluster-token", TOKEN], check=True, capture_output=True)
        us.do("PUT", "keys/carts/eu", "meanwhile")
        m.start().wait_ready(PATIENCE)
        eu.sees("carts/eu", "meanwhile")
        eventually(lambda: eu.ask("PUT", "config/k", dict(value="back")).status == 200)
        write_all("third")
        self.all.settle()
        self.assertEqual([conflicts(r) for r in (eu, us)], [[], []])
        self.assertNotIn("first", eu.cli("user", "list"))
        self.assertEqual(eu.ask("GET", "keys/carts/deleted").status, 404)
        self.expect_readable((eu, us), ["db"])
