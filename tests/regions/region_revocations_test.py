"""What one of two homes takes away in Vault's API stays away, and no ciphertext is stranded."""
import base64
import contextlib
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.backups import copy_disk
from lib.etcd_api import pb
from lib.region_secrets import TEXT, Readable, decrypts, encrypt, put, reads, transit, vault
from lib.regions import PATIENCE, Federation, eventually, request
from lib.vault_servers import Client

pytestmark = [pytest.mark.cluster, pytest.mark.check]

BUILT_IN = "token", "approle", "userpass"
ARCHIVE_CONFLICTS = "conflicts?region=*&prefix=confman/keyring/transit/"


def write(region, path, method="POST", **body):
    a = vault(region, path, method, **body)
    assert a.status < 300, (region.name, path, a)
    return a


def losses(region):
    return [a["text"] for a in region.get("regions")["alarms"] if a["kind"] == "lost"]


def tombstones(region):
    return region.get("regions")["tombstones"]


def await_published(federation):
    """Waits until the regions have exchanged their new archive entries and deletion markers."""
    federation.settle()
    for r in federation.regions:
        eventually(lambda: not r.count("confman/keyring-new/"))
    federation.settle()


def rejoin(region):
    eventually(lambda: any(a["kind"] == "removed" for a in region.get("regions")["alarms"]))
    region.cli("region", "rejoin")


def read(region, path):
    return vault(region, path, "GET").json.get("data")


def write_policy(region, name, **rules):
    text = "".join('path "%s" { capabilities = ["%s"] }\n' % (path, '","'.join(verbs.split()))
                   for path, verbs in rules.items())
    write(region, "sys/policies/acl/" + name, policy=text)


def capabilities(region, policy, path):
    token = write(region, "auth/token/create", policies=[policy]).json["auth"]["client_token"]
    return write(region, "sys/capabilities", token=token, paths=[path]).json["data"][path]


def create_key(region, name):
    transit(region, "keys/" + name)
    transit(region, "keys/%s/config" % name, deletion_allowed=True)


def readable(region, texts):
    """Returns the mounts whose key "k" decrypts the mount's ciphertext in `texts`."""
    return [mount for mount, text in texts.items()
            if vault(region, mount + "/decrypt/k", ciphertext=text).status == 200]


def retire_first_version(region, name):
    transit(region, "keys/%s/rotate" % name)
    new = read(region, "transit/keys/" + name)["latest_version"]
    transit(region, "keys/%s/config" % name, min_decryption_version=new, min_encryption_version=new)
    return new


def trim_all(region, mount):
    """Replaces all versions of the key "k" with a new one."""
    write(region, mount + "/keys/k/rotate")
    new = read(region, mount + "/keys/k")["latest_version"]
    write(region, mount + "/keys/k/config", min_decryption_version=new, min_encryption_version=new)
    write(region, mount + "/keys/k/trim", min_available_version=new)


class Revocations(Readable):
    def setUp(self):
        self.all = self.enterContext(Federation(eu=1, us=1))
        self.eu, self.us = self.all.join()

    def restore_key(self, name):
        path = "conflicts?region=*&prefix=confman/transit/" + name
        conflict = eventually(lambda: self.us.get(path)["items"], "a conflict of " + name)[-1]
        restore = "region", "restore", conflict["id"], "--region", "*"
        self.us.cli(*restore, status=1)
        self.us.cli(*restore, "--force")

    def prepare(self):
        eu = self.eu
        write_policy(eu, "ops", a="read update", b="read")
        write_policy(eu, "never", a="deny")
        write(eu, "auth/approle/role/ci", token_policies="ops")
        write(eu, "sys/mounts/team", type="kv-v2")
        write(eu, "sys/auth/staff", type="userpass")
        for name in "used", "rotated", "late", "leaked", "trimmed":
            create_key(eu, name)
        self.all.settle()

    def write_at_both_homes(self):
        """Returns the ciphertexts of key versions that the other home destroyed."""
        eu, us = self.eu, self.us
        write_policy(eu, "ops", a="read")
        write_policy(us, "ops", a="read update", b="read", c="read")
        write_policy(eu, "default", d="deny")
        write(eu, "auth/approle/role/ci", token_policies="ops,never", token_type="service")
        write(us, "auth/approle/role/ci", token_ttl=30)
        write(eu, "sys/mounts/team/tune", max_lease_ttl=60)
        write(us, "sys/mounts/team/tune", description="ours")
        for path in "staff", *BUILT_IN:
            write(eu, "sys/auth/%s/tune" % path, max_lease_ttl=600)
        write(us, "sys/remount", **{"from": "auth/staff", "to": "auth/people"})
        retire_first_version(eu, "leaked")
        transit(us, "keys/leaked/config", exportable=True)
        transit(us, "keys/rotated/rotate")
        for region, name in (eu, "used"), (eu, "rotated"), (us, "late"):
            write(region, "transit/keys/" + name, "DELETE")
        transit(us, "keys/trimmed/trim", min_available_version=retire_first_version(us, "trimmed"))
        return [encrypt(us, "used"), encrypt(us, "rotated"),
                encrypt(eu, "late"), encrypt(eu, "trimmed")]

    def two_homes(self, expel):
        eu, us = self.eu, self.us
        self.prepare()
        leaked = encrypt(eu, "leaked")
        with self.all.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
            texts = self.write_at_both_homes()
            if expel:
                self.expel(eu, us)
        for r in eu, us:
            self.assertEqual([capabilities(r, "ops", path) for path in "abc"],
                             [["read"], ["deny"], ["read"]])
            self.assertIn("deny", read(r, "sys/policies/acl/default")["policy"])
            role = read(r, "auth/approle/role/ci")
            self.assertEqual((role["token_type"], role["token_ttl"]), ("service", 30))
            self.assertRegex(role["token_bound_cidrs"][0], r"^0\.0\.0\.0(/32)?$")
            mount = read(r, "sys/mounts/team/tune")
            self.assertEqual((mount["max_lease_ttl"], mount["description"]), (60, "ours"))
            for path in "people", *BUILT_IN:
                self.assertEqual(read(r, "sys/auth/%s/tune" % path)["max_lease_ttl"], 600, path)
            self.assertEqual([t for t in texts + [leaked] if decrypts(r, *t)], [])
        write(us, "auth/userpass/users/ann", password="pw")
        login = write(us, "auth/userpass/login/ann", password="pw").json["auth"]
        self.assertLessEqual(write(us, "auth/token/lookup", token=login["client_token"])
                             .json["data"]["ttl"], 600)
        self.assertIn(b"rotate it", vault(us, "transit/encrypt/leaked", plaintext=TEXT).body)
        transit(us, "keys/leaked/rotate")
        newer = [encrypt(us, name) for name in ("leaked", "used", "trimmed")]
        for name, _ in texts:
            self.restore_key(name)
        transit(us, "keys/trimmed/config", min_decryption_version=1)
        self.expect_readable((eu, us), [], texts + newer)

    def test_after_a_forced_move(self):
        self.two_homes(expel=False)

    def test_after_an_expulsion(self):
        self.two_homes(expel=True)

    def archive_a_version(self, mounts):
        """Rotates the key "k" of each mount in both homes. Returns the old home's ciphertexts."""
        eu, us = self.eu, self.us
        for mount in mounts:
            write(eu, "sys/mounts/" + mount, type="transit")
            write(eu, mount + "/keys/k")
            write(eu, mount + "/keys/k/config", deletion_allowed=True)
        self.all.settle()
        with self.all.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
            for mount in mounts:
                for r in eu, us:
                    write(r, mount + "/keys/k/rotate")
            texts = {m: write(eu, m + "/encrypt/k", plaintext=TEXT).json["data"]["ciphertext"]
                     for m in mounts}
        for r in eu, us:
            eventually(lambda: readable(r, texts) == list(mounts))
        await_published(self.all)
        return texts

    def destroy_archived_versions(self, by_old_home, expel=False):
        eu, us = self.eu, self.us
        texts = self.archive_a_version(("deleted", "disabled"))
        with self.all.without(us):
            eu.cli("region", "home", "confman/", "eu", "--force")
            for path in "deleted/keys/k", "sys/mounts/disabled":
                write(us if by_old_home else eu, path, "DELETE")
            self.assertEqual(readable(eu if by_old_home else us, texts), list(texts))
            if expel:
                self.expel(us, eu)
        # A region that rejoins replicates its discarded deletion markers again.
        await_published(self.all)
        write(eu, "sys/mounts/disabled", type="transit")
        for prefix in "confman/transit/", "confman/keyring/transit/":
            for c in eu.get("conflicts?region=*&prefix=" + prefix)["items"]:
                restore = "region", "restore", c["id"], "--region", "*"
                eu.cli(*restore, status=1)
                output = eu.cli(*restore, "--force", status=int(c["deleted"]))
                if c["deleted"]:
                    self.assertIn("would destroy archived versions", output)
                else:
                    self.assertIn("encrypted transit key", c["summary"])
            if prefix == "confman/transit/" and not expel:
                self.assertEqual(readable(eu, texts), [])
        for r in eu, us:
            eventually(lambda: readable(r, texts) == list(texts), r.name + " decrypts again")

    def test_archived_versions_that_the_old_home_destroyed_can_be_restored(self):
        self.destroy_archived_versions(by_old_home=True)

    def test_archived_versions_that_the_new_home_destroyed_can_be_restored(self):
        self.destroy_archived_versions(by_old_home=False)

    def test_archived_versions_that_an_expelled_home_destroyed_can_be_restored(self):
        self.destroy_archived_versions(by_old_home=True, expel=True)

    def test_archived_versions_that_an_expelled_home_used_can_be_restored(self):
        self.destroy_archived_versions(by_old_home=False, expel=True)

    def expel(self, region, home):
        home.cli("region", "remove", region.name, "--force")
        self.rejoin(region)

    def rejoin(self, region):
        self.all.proxy.tell("heal")
        rejoin(region)

    def restore_all(self, region, prefix):
        """Restores the values in the region's conflicts, oldest first."""
        found = [c for c in region.get("conflicts?prefix=" + prefix)["items"] if not c["deleted"]]
        self.assertTrue(found)
        for c in found:
            region.cli("region", "restore", c["id"], "--force")
        self.all.settle()

    def discard_key_conflicts(self):
        for r in self.eu, self.us:
            for c in r.get("conflicts?prefix=confman/transit/")["items"]:
                r.ask("DELETE", "conflicts/" + c["id"])
        await_published(self.all)

    def delete_in_expelled_home(self, mounts, before=lambda mount: None):
        """Leaves the archived versions of each key "k" stored, and hidden by a deletion marker."""
        eu, us = self.eu, self.us
        with self.all.without(us):
            eu.cli("region", "home", "confman/", "eu", "--force")
            for mount in mounts:
                before(mount)
                write(us, mount + "/keys/k", "DELETE")
            self.expel(us, eu)
        await_published(self.all)

    def test_a_restored_key_does_not_revive_another_key_of_its_name(self):
        eu, us = self.eu, self.us
        first = self.archive_a_version(["m"])
        self.delete_in_expelled_home(["m"])
        self.discard_key_conflicts()
        second = dict(m=write(eu, "m/encrypt/k", plaintext=TEXT).json["data"]["ciphertext"])
        write(eu, "m/keys/k/config", deletion_allowed=True)
        self.all.settle()
        with self.all.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
            write(eu, "m/keys/k", "DELETE")
            self.expel(eu, us)
        await_published(self.all)
        self.restore_all(us, "confman/transit/")
        for r in eu, us:
            self.assertEqual((readable(r, first), readable(r, second)), ([], ["m"]))

    def test_a_marker_that_arrives_after_the_restore_hides_nothing(self):
        eu, us = self.eu, self.us
        texts = self.archive_a_version(["m"])
        self.delete_in_expelled_home(["m"])
        prefix = b"confman/keyring/deleted/"
        with contextlib.closing(eu.door.api()) as api:
            [marker] = api.Range(pb.RangeRequest(key=prefix, range_end=prefix + b"\xff")).kvs
            self.restore_all(eu, "confman/transit/")
            api.Put(pb.PutRequest(key=marker.key, value=marker.value))
        self.all.settle()
        self.assertEqual([readable(r, texts) for r in (eu, us)], [["m"]] * 2)
        write(eu, "m/keys/k", "DELETE")
        write(eu, "m/keys/k")
        self.assertEqual(readable(eu, texts), [])

    def test_a_marker_names_a_key_that_has_lost_all_its_former_versions(self):
        eu, us = self.eu, self.us
        texts = self.archive_a_version(["trimmed", "replaced"])

        def drop_versions(mount):
            if mount == "trimmed":
                return trim_all(us, mount)
            write(us, mount + "/keys/other", exportable=True, allow_plaintext_backup=True)
            write(us, mount + "/keys/other/config", deletion_allowed=True)
            write(us, mount + "/restore/k", force=True, **read(us, mount + "/backup/other"))

        self.delete_in_expelled_home(texts, drop_versions)
        for mount in texts:
            self.restore_all(eu, "confman/transit/~%s/k" % mount)
            write(eu, mount + "/keys/k/config", min_decryption_version=1)
        self.assertEqual(readable(eu, texts), list(texts))

    def test_restoring_a_trimmed_key_keeps_the_versions_restored_before(self):
        eu, us = self.eu, self.us
        create_key(eu, "k")
        text = encrypt(eu, "k")
        self.all.settle()
        with self.all.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
            trim_all(us, "transit")
            write(us, "transit/keys/k", "DELETE")
        self.restore_all(eu, "confman/transit/")
        transit(us, "keys/k/config", min_decryption_version=1)
        self.assertTrue(decrypts(us, *text))

    def test_a_key_that_was_recreated_during_an_expulsion_leaves_a_conflict(self):
        eu, us = self.eu, self.us
        create_key(eu, "k")
        self.all.settle()
        with self.all.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
            us.cli("region", "remove", "eu", "--force")
            write(us, "transit/keys/k", "DELETE")
            create_key(us, "k")
            texts = [encrypt(eu, "k")]
            transit(eu, "keys/k/rotate")
            texts.append(encrypt(eu, "k"))
            self.rejoin(eu)
        await_published(self.all)
        self.assertEqual([t for t in texts if decrypts(us, *t)], [])
        texts.append(encrypt(us, "k"))
        self.restore_key("k")
        self.expect_readable((eu, us), [], texts)

    def test_old_versions_under_a_reused_name_can_be_retired(self):
        """Follows the manual's steps for a new key that accepts the versions of a deleted one."""
        eu, us = self.eu, self.us
        mounts = ["disabled", "trimmed"]
        for mount in mounts:
            write(eu, "sys/mounts/" + mount, type="transit")
            write(eu, mount + "/keys/k")
            write(eu, mount + "/keys/k/config", deletion_allowed=True)
        self.all.settle()

        def encrypt_all(region):
            return {m: write(region, m + "/encrypt/k", plaintext=TEXT).json["data"]["ciphertext"]
                    for m in mounts}

        with self.all.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
            us.cli("region", "remove", "eu", "--force")
            write(eu, "disabled/keys/k/rotate")
            trim_all(eu, "trimmed")
            write(us, "sys/mounts/disabled", "DELETE")
            write(us, "sys/mounts/disabled", type="transit")
            write(us, "trimmed/keys/k", "DELETE")
            old, new = encrypt_all(eu), encrypt_all(us)  # Encrypting creates the keys again in us.
            # If eu received the deletions themselves, it would save its keys as conflicts.
            eventually(lambda: not tombstones(us))
            self.rejoin(eu)
        await_published(self.all)
        self.assertEqual(readable(us, old), mounts)
        for mount in mounts:
            write(us, mount + "/keys/k/rotate")
            rewrapped = write(us, mount + "/rewrap/k", ciphertext=new[mount]).json["data"]
            new[mount], version = rewrapped["ciphertext"], rewrapped["key_version"]
            write(us, mount + "/keys/k/config", min_decryption_version=version,
                  min_encryption_version=version)
        self.all.settle()
        for r in eu, us:
            self.assertEqual((readable(r, old), readable(r, new)), ([], mounts))

    def test_a_deleted_key_needs_force_to_return_after_its_tombstone_is_gone(self):
        eu, us = self.eu, self.us
        for old, new in (eu, us), (us, eu):
            with self.all.without(old):
                new.cli("region", "home", "confman/", new.name, "--force")
        create_key(eu, "k")
        self.take_image()
        write(eu, "transit/keys/k", "DELETE")
        self.all.settle()
        eventually(lambda: not tombstones(us))
        with self.all.without(eu):
            self.start_from_image()
            transit(eu, "keys/k/rotate")
            text = encrypt(eu, "k")
        [conflict] = eventually(lambda: [
            c for c in eu.get("conflicts?prefix=confman/transit/")["items"] if "won" not in c])
        await_published(self.all)
        eu.cli("region", "restore", conflict["id"], status=1)
        create_key(eu, "k")
        transit(eu, "keys/k/config", min_decryption_version=1)
        self.assertFalse(decrypts(eu, *text))
        self.restore_all(eu, "confman/transit/")
        self.expect_readable((eu, us), [], [text])

    def test_an_ordinary_deletion_saves_no_archived_versions(self):
        eu, us = self.eu, self.us
        self.archive_a_version(["m"])
        # A tombstone is dropped once eu knows that us has all earlier records, including the move.
        create_key(us, "other")
        write(us, "transit/keys/other", "DELETE")
        self.all.settle()
        eventually(lambda: not tombstones(eu))
        write(us, "m/keys/k", "DELETE")
        self.all.settle()
        self.assertEqual(us.get(ARCHIVE_CONFLICTS)["items"], [])

    def write_late(self, prefix, expel):
        """Hides an archived version by writing the entry below `prefix` after its counterpart."""
        eu, us = self.eu, self.us
        texts = self.archive_a_version(["m"])
        self.delete_in_expelled_home(["m"])
        write(eu, "m/keys/k")
        write(eu, "m/keys/k/config", min_decryption_version=1)
        with contextlib.closing(eu.door.api()) as api:
            [entry] = api.Range(pb.RangeRequest(key=prefix, range_end=prefix + b"\xff")).kvs
            api.DeleteRange(pb.DeleteRangeRequest(key=entry.key))
            self.all.settle()
            for r in eu, us:
                for c in r.get("conflicts")["items"]:
                    r.ask("DELETE", "conflicts/" + c["id"])
            await_published(self.all)
            with self.all.without(us):
                api.Put(pb.PutRequest(key=entry.key, value=entry.value))
                if expel:
                    self.expel(us, eu)
        self.assertEqual(readable(eu, texts), [])
        self.restore_all(us, "confman/keyring/transit/")
        self.assertEqual([readable(r, texts) for r in (eu, us)], [["m"]] * 2)

    def test_an_archive_entry_that_arrives_after_its_marker_leaves_a_conflict(self):
        self.write_late(b"confman/keyring/transit/", expel=False)

    def test_a_marker_that_arrives_by_anti_entropy_leaves_a_conflict(self):
        self.write_late(b"confman/keyring/deleted/", expel=True)

    def test_trimming_only_archived_versions_leaves_a_conflict(self):
        eu, us = self.eu, self.us
        encrypt(eu, "other")
        self.all.settle()
        with self.all.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
            for r in eu, us:
                create_key(r, "k")
        self.discard_key_conflicts()
        new = read(us, "transit/keys/k")["latest_version"]
        with self.all.without(us):
            eu.cli("region", "home", "confman/", "eu", "--force")
            transit(eu, "keys/k/config", min_decryption_version=new, min_encryption_version=new)
            transit(eu, "keys/k/trim", min_available_version=new)
            text = "k", transit(us, "encrypt/k", plaintext=TEXT, key_version=1)["ciphertext"]
        self.assertFalse(decrypts(us, *text))
        self.restore_all(us, "confman/transit/")
        transit(eu, "keys/k/config", min_decryption_version=1)
        self.assertTrue(decrypts(eu, *text))

    def test_a_recreated_user_loses_its_tokens_in_a_region_that_missed_the_deletion(self):
        eu, us = self.eu, self.us
        root = "--user", "root:pw"
        for words in ("user add root:pw", "role add root", "user grant-role root root",
                      "user add ann:pw", "user grant-role ann root"):
            eu.cli(*words.split())
        self.all.settle()
        for r in eu, us:
            r.cli("auth", "enable")
            r.headers["authorization"] = "Basic " + base64.b64encode(b"root:pw").decode()

        def call(method, path, token, body=None):
            return request(us.vault, method, "/v1/auth/" + path, body, {"X-Vault-Token": token})

        login = call("POST", "userpass/login/ann", "", dict(password="pw")).json["auth"]
        orphan = call("POST", "token/create-orphan", login["client_token"],
                      dict(policies=["shop"])).json["auth"]
        with self.all.without(us):
            for words in ("region remove us --force", "user delete ann", "user add ann:other",
                          "user grant-role ann root"):
                eu.cli(*words.split(), *root)
            self.assertEqual(call("GET", "token/lookup-self", orphan["client_token"]).status, 200)
            self.all.proxy.tell("heal")
            eventually(lambda: any(a["kind"] == "removed" for a in us.get("regions")["alarms"]))
            us.cli("region", "rejoin", *root)
        self.assertEqual(call("GET", "token/lookup-self", orphan["client_token"]).status, 403)
        # A restarted member relies on these entries until the tokens have been removed.
        for words in "user add bob:pw", "user delete bob":
            eu.cli(*words.split(), *root)
        self.all.settle()
        self.assertEqual([c["name"] for e in us.get("timeline?kind=user")["items"]
                          for c in e["changes"] if c["action"] == "deleted"], ["bob", "ann"])

    def test_a_replicated_user_deletion_survives_a_restart(self):
        eu, us = self.eu, self.us
        for words in "user add root:pw", "role add root", "user grant-role root root":
            eu.cli(*words.split())
        eu.cli("user", "add", "ann:pw")
        eu.cli("user", "grant-role", "ann", "root")
        self.all.settle()
        # The periodic cleanup examines these keys first, so it does not reach ann's token.
        with contextlib.closing(us.door.api()) as api:
            for batch in range(200):
                api.Txn(pb.TxnRequest(success=[
                    dict(request_put=dict(key=b"confman/token/-%d-%d" % (batch, i)))
                    for i in range(100)]), timeout=PATIENCE)
        for r in eu, us:
            r.cli("auth", "enable")
            r.headers["authorization"] = "Basic " + base64.b64encode(b"root:pw").decode()
        ann = Client(us.vault).login("userpass/login/ann", password="pw")
        orphan = ann.login("token/create-orphan", policies=["shop"])
        self.assertEqual(orphan.status("auth/token/lookup-self"), 200)
        for words in "user delete ann", "user add ann:other", "user grant-role ann root":
            eu.cli(*words.split(), "--user", "root:pw")
        self.all.settle()
        us.door.stop()
        us.door.start().wait_ready(PATIENCE)
        self.assertEqual(orphan.status("auth/token/lookup-self"), 403)

    def take_image(self):
        self.all.settle()
        self.eu.door.stop()
        copy_disk(self.eu.door.data, self.all.folder + "/image")
        self.eu.door.start().wait_ready(PATIENCE)

    def start_from_image(self):
        self.eu.door.kill()
        self.eu.door.wipe()
        os.rename(self.all.folder + "/image", self.eu.door.data)
        self.eu.door.start().wait_ready(PATIENCE)

    def test_a_reverted_home_brings_nothing_back(self):
        eu, us = self.eu, self.us
        paths = "sys/policies/acl/ops", "transit/keys/used", "sys/mounts/team"
        self.prepare()
        put(eu, "db")
        self.take_image()
        for path in paths:
            write(eu, path, "DELETE")
        eu.cli("secret", "destroy", "db", "--versions", "1")
        self.all.settle()
        with self.all.without(eu):
            self.start_from_image()
            write_policy(eu, "ops", a="read")
            transit(eu, "keys/used/rotate")
            write(eu, "sys/mounts/team/tune", description="again")
            put(eu, "db")
        eventually(lambda: eu.get("conflicts?prefix=confman/secret/")["items"])
        self.all.settle()
        for r in eu, us:
            self.assertEqual([read(r, path) for path in paths], [None] * 3)
        eu.cli("region", "restore-all", "eu", "confman/secret/", "--force")
        self.assertTrue(reads(eu, "db"))
        self.assertEqual(eu.ask("GET", "secrets/db?version=1").status, 404)

        # The alarm outlasts the process that noticed the revert.
        eu.door.kill()
        eu.door.start().wait_ready(PATIENCE)
        [text] = eventually(lambda: losses(eu))
        eu.cli(*text.split("run here: confman ")[1].split())
        eventually(lambda: not losses(eu))

        # An alarm from 1970 has not expired.
        eu.cli("put", "confman/failover/lost/eu/2", "\x02\x02\x02euLong ago")
        self.assertIn("Long ago", eventually(lambda: losses(eu))[0])


def test_a_late_marker_from_an_expelled_region_leaves_a_conflict():
    """eu deletes a key, us rotates it, and ap disables its mount and reuses its name."""
    with Federation(eu=1, us=1, ap=1) as federation:
        eu, us, ap = federation.join()
        write(eu, "sys/mounts/m", type="transit")
        write(eu, "m/keys/k")
        write(eu, "m/keys/k/config", deletion_allowed=True)
        federation.settle()
        # Only a region that knows of a forced move writes deletion markers.
        with federation.without(eu):
            us.cli("region", "home", "confman/", "us", "--force")
        texts = dict(m=write(eu, "m/encrypt/k", plaintext=TEXT).json["data"]["ciphertext"])

        def isolate(region, *others):
            for other in others:
                federation.proxy.tell("cut", region.door.number, other.door.number)
                federation.proxy.tell("cut", other.door.number, region.door.number)

        isolate(eu, us, ap)
        eu.cli("region", "home", "confman/", "eu", "--force")
        ap.cli("region", "remove", "eu", "--force")
        isolate(us, ap)
        ap.cli("region", "home", "confman/", "ap", "--force")
        ap.cli("region", "remove", "us", "--force")
        write(eu, "m/keys/k", "DELETE")
        write(us, "m/keys/k/rotate")
        write(ap, "sys/mounts/m", "DELETE")
        write(ap, "sys/mounts/m", type="transit")
        write(ap, "m/keys/k")
        federation.proxy.tell("heal")
        isolate(eu, us, ap)
        rejoin(us)
        eventually(lambda: ap.count("confman/keyring/transit/"))
        federation.proxy.tell("heal")
        rejoin(eu)
        await_published(federation)

        write(ap, "m/keys/k")
        write(ap, "m/keys/k/config", min_decryption_version=1)
        assert readable(ap, texts) == []
        [conflict] = ap.get("conflicts?prefix=confman/keyring/transit/")["items"]
        ap.cli("region", "restore", conflict["id"], status=1)
        ap.cli("region", "restore", conflict["id"], "--force")
        federation.settle()
        assert [readable(r, texts) for r in (eu, us, ap)] == [["m"]] * 3


def test_lifting_a_restriction_is_not_reported_as_a_repair():
    with Federation(eu=1, us=1, ap=1) as federation:
        eu, us, ap = federation.join()
        create_key(eu, "k")
        federation.settle()
        with federation.without(ap):  # The markers are kept until ap has them.
            retire_first_version(eu, "k")
            transit(eu, "keys/k/config", min_decryption_version=1)
            transit(eu, "keys/k/rotate")
            eventually(lambda: read(us, "transit/keys/k")["latest_version"] == 3)
            # A comparison exchanges markers only if the keys differ, so keep changing one.
            with ThreadPoolExecutor(1) as pool:
                repairs = pool.submit(lambda: [eu.cli("region", "repair", "us") for _ in range(20)])
                while not repairs.done():
                    put(eu, "busy")
            assert [text for text in repairs.result() if "entries repaired: 0" not in text] == []
            assert "repaired" not in [a["kind"] for a in eu.get("regions")["alarms"]]
