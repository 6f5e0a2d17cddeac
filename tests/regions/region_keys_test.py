"""Encryption keys and the seal across regions: two homes that both wrote, and changes of seal."""
import os
import tempfile

import pytest

from lib.region_secrets import (TEXT, Readable, decrypts, encrypt, new_shares, put, reads,
                                rotate_all, take_home, transit, unseal, vault)
from lib.regions import Federation, eventually
from lib.seal import make_key

pytestmark = pytest.mark.cluster


@pytest.mark.check
class TwoHomes(Readable):
    def setUp(self):
        self.all = self.enterContext(Federation(eu=1, us=1))
        self.eu, self.us = self.all.join()

    def check_versions_are_distinct(self, texts):
        us = self.us
        self.assertEqual(len({(key, text.split(":")[1]) for key, text in texts}), len(texts))
        for path in "keys/signer", "export/public-key/signer":
            self.assertEqual(len(vault(us, "transit/" + path, "GET").json["data"]["keys"]), 3)
        for name, gaps in ("old", True), ("new", False):
            transit(us, "keys/%s/config" % name, exportable=True, allow_plaintext_backup=True)
            backup = vault(us, "transit/backup/" + name, "GET").json
            self.assertEqual(bool(backup["warnings"]), gaps)
            transit(us, "restore/copy-" + name, backup=backup["data"]["backup"])
        for key, text in [t for t in texts if t[0] == "old"] + texts[-1:]:
            self.assertTrue(decrypts(us, "copy-" + key, text))

    def check_old_homes_versions_can_be_named(self):
        us = self.us
        text = transit(us, "encrypt/old", plaintext=TEXT, key_version=3)["ciphertext"]
        self.assertTrue(text.startswith("vault:v3:") and decrypts(us, "old", text))
        transit(us, "keys/signer/config", min_decryption_version=2, min_encryption_version=2)
        transit(us, "keys/signer/trim", min_available_version=2)
        signature = transit(us, "sign/signer", input=TEXT, key_version=2)["signature"]
        self.assertTrue(transit(us, "verify/signer", input=TEXT, signature=signature)["valid"])
        # This version has another type than the key.
        self.assertEqual(vault(us, "transit/encrypt/new", plaintext=TEXT, key_version=1).status,
                         400)

    def check_private_version_needs_config(self, text):
        """The old home created the key as private, and the new home as exportable."""
        us = self.us

        def disclosed():
            export, backup = (vault(us, "transit/%s/private" % path, "GET").json
                              for path in ("export/encryption-key", "backup"))
            transit(us, "restore/copy", backup=backup["data"]["backup"], force=True)
            found = "1" in export["data"]["keys"], decrypts(us, "copy", text)
            for answer, complete in zip((export, backup), found):
                self.assertEqual("left out" in str(answer["warnings"]), not complete)
            return found

        eventually(lambda: decrypts(us, "private", text))
        self.assertEqual(disclosed(), (False, False))
        backup = vault(us, "transit/backup/copy", "GET").json["data"]["backup"]
        transit(us, "restore/private", backup=backup, force=True)
        self.assertTrue(decrypts(us, "private", text))
        self.assertEqual(disclosed(), (False, False))
        transit(us, "keys/private/config", exportable=True)
        self.assertEqual(disclosed(), (True, False))
        transit(us, "keys/private/config", allow_plaintext_backup=True)
        self.assertEqual(disclosed(), (True, True))

    def test_all_that_either_home_encrypted_stays_readable(self):
        eu, us = self.eu, self.us
        secrets, texts, proofs = [put(eu, "before")], [encrypt(eu, "old")], []
        transit(eu, "keys/signer", type="ed25519")
        self.assertEqual(vault(eu, "sys/mounts/gone", type="kv-v2").status, 204)
        put(eu, "first?namespace=gone")
        self.all.settle()
        with self.all.without(eu):
            take_home(us)
            self.assertEqual(vault(eu, "sys/mounts/gone", "DELETE").status, 204)
            orphan = put(us, "second?namespace=gone")
            secrets.append(put(us, "under-the-first-key"))
            _, private = encrypt(eu, "private")
            transit(us, "keys/private", exportable=True, allow_plaintext_backup=True)
            for r in eu, us:
                secrets.append(put(r, r.name + "?namespace=team"))
                for _ in range(2 if r is eu else 1):
                    transit(r, "keys/old/rotate")
                    texts.append(encrypt(r, "old"))
                transit(r, "keys/new", type="chacha20-poly1305" if r is eu else "aes256-gcm96")
                texts.append(encrypt(r, "new"))
                transit(r, "keys/signer/rotate")
                proofs += [dict(signature=transit(r, "sign/signer", input=TEXT)["signature"]),
                           dict(hmac=transit(r, "hmac/signer", input=TEXT)["hmac"])]
                r.cli("mesh", "init")
            rotate_all(eu)
            us.cli("seal", "rotate")
            secrets.append(put(eu, "after-the-rotation"))
        # The disabled mount's new secret is a conflict, and its key is kept.
        self.assertEqual(us.ask("GET", "secrets/" + orphan).status, 404)
        [conflict] = us.get("conflicts?prefix=confman/secret/gone/")["items"]
        self.assertEqual(vault(us, "sys/mounts/gone", type="kv-v2").status, 204)
        us.cli("region", "restore", conflict["id"], "--force")
        secrets.append(orphan)
        self.expect_readable((eu, us), secrets, texts)
        for proof in proofs:
            self.assertTrue(transit(us, "verify/signer", input=TEXT, **proof)["valid"])
            self.assertFalse(transit(us, "verify/signer", input="", **proof)["valid"])

        self.check_versions_are_distinct(texts)
        self.check_private_version_needs_config(private)

        # The other type of "new" is a lost setting, which must not replace the winner's key.
        self.assertIn("left for review: confman/transit/new",
                      us.cli("region", "restore-all", "eu", "--force", status=1))
        us.cli("mesh", "renew")  # needs the root key of the restored CA
        us.cli("region", "discard-all", "eu")
        new_shares(us, renew=True)
        rotate_all(us)
        self.expect_readable([us], secrets, texts)

        self.check_old_homes_versions_can_be_named()
        transit(us, "keys/old/config", deletion_allowed=True)
        self.assertEqual(vault(us, "transit/keys/old", "DELETE").status, 204)
        for path in "keys/old", "keys/old/rotate", "keys/old/rotate":
            transit(us, path)
        self.assertEqual([t for t in texts if t[0] == "old" and decrypts(us, *t)], [])

    def test_a_missing_key_is_damage_once_no_region_can_send_it(self):
        eu, us = self.eu, self.us

        def error():
            return us.ask("GET", "secrets/lost?namespace=team").json.get("code")

        put(eu, "lost?namespace=team")
        eu.cli("del", "confman/seal/team")
        eventually(lambda: error() == "corrupt")
        with self.all.without(eu):
            take_home(us)
            self.assertEqual([error(), error()], ["region_joining"] * 2)
        eventually(lambda: error() == "corrupt")
        self.assertEqual(us.door.log().count("an encryption key is damaged"), 1)

    def test_a_home_whose_seal_change_lost_returns_to_the_key_file(self):
        eu, us = self.eu, self.us
        secrets = [put(eu, "before")]
        # The tombstone goes once eu knows that us has all earlier writes. Then the seal may change.
        put(eu, "marker")
        eu.do("DELETE", "secrets/marker?all=true")
        eventually(lambda: not eu.get("regions")["tombstones"])
        self.all.settle()
        with self.all.without(eu):
            take_home(us)
            new_shares(eu, renew=True)
            secrets.append(put(eu, "late?namespace=only-eu"))
            us.cli("seal", "rotate")
        eventually(lambda: eu.get("seal")["type"] == "static")
        self.expect_readable((eu, us), secrets)

    def test_an_expelled_home_brings_its_keys_back(self):
        eu, us = self.eu, self.us
        secrets, texts = [put(eu, "before")], [encrypt(eu, "old")]
        self.all.settle()
        with self.all.without(eu):
            secrets.append(put(eu, "born"))
            rotate_all(eu)
            transit(eu, "keys/old/rotate")
            texts += [encrypt(eu, "old"), encrypt(eu, "only-eu")]
            secrets += [put(eu, "late"), put(eu, "late?namespace=only-eu")]
            take_home(us)
            us.cli("region", "remove", "eu", "--force")
            secrets.append(put(us, "since"))
            shares = new_shares(us, renew=True)
            self.all.proxy.tell("heal")
            eventually(lambda: any(a["kind"] == "removed" for a in eu.get("regions")["alarms"]))
            eu.cli("region", "rejoin")
        unseal(eu, shares)
        # The rotation has overwritten a user's write, which must not look like noise.
        born = "confman/secret/secret/born"
        self.assertIn("server for anonymous", eu.cli("region", "conflicts", born))
        self.assertIn("a user's write was lost",
                      eu.cli("region", "restore-all", "eu", born, status=1))
        eu.cli("region", "discard-all", "eu", "confman/seal")
        self.assertIn("left: 0", eu.cli("region", "restore-all", "eu", "--force"))
        self.expect_readable((eu, us), secrets, texts)

    def test_a_restored_secret_is_readable_at_once(self):
        eu, us = self.eu, self.us
        with self.all.without(eu):
            # The keys of these namespaces are replicated first, a few at a time.
            for i in range(80):
                put(eu, "db?namespace=a%d" % i)
            secret, text = put(eu, "db?namespace=z"), encrypt(eu, "k")
            eu.cli("seal", "rotate")
            us.cli("region", "remove", "eu", "--force")
            self.all.proxy.tell("heal")
            eventually(lambda: any(a["kind"] == "removed" for a in eu.get("regions")["alarms"]))
            eu.cli("region", "rejoin")
            [c] = eventually(lambda: eu.get("conflicts?prefix=confman/secret/z/")["items"])
            eventually(lambda: eu.ask("POST", "conflicts/%s:restore" % c["id"]).status == 200)
            self.assertTrue(reads(us, secret))
        # A key ring without the root key would make all later writes of secrets fail.
        self.assertIn("confman/seal first",
                      eu.cli("region", "restore-all", "eu", "confman/transit/", status=1))
        self.assertIn("left: 0", eu.cli("region", "restore-all", "eu"))
        self.assertTrue(decrypts(us, *text))


@pytest.mark.check
class Seal(Readable):
    def test_regions_follow_shares_and_key_files(self):
        both = self.enterContext(Federation(sealed=True, eu=1, us=1))
        eu, us = both.ready()
        shares = new_shares(eu)
        secrets = [put(eu, "db")]
        eu.cli("region", "add", "eu", "--peer", eu.peers[0])
        add = "region", "add", "us", "--peer", us.peers[0]
        self.assertIn("confman seal import", eu.cli(*add, status=1))  # no seal
        new_shares(us)
        self.assertIn("confman seal import", eu.cli(*add, status=1))  # another seal
        self.assertEqual(us.ask("POST", "seal/import", dict(config="AAAA")).status, 400)
        other = us.do("POST", "seal/export").json
        self.assertEqual(eu.ask("POST", "seal/import", other).status, 409)
        self.assertRegex(us.cli("seal", "import", eu.cli("seal", "export").strip()), "sealed +yes")
        unseal(us, shares)
        both.join()
        self.expect_readable([us], secrets)

        self.assertIn("against a member of eu", us.cli("seal", "init", "--renew", status=1))
        shares = new_shares(eu, renew=True)
        eventually(lambda: us.get("seal")["sealed"])
        unseal(us, shares)
        us.cli("seal", "rotate")
        self.expect_readable([us], secrets)

        first, second = (make_key(both.folder, name) for name in ("first", "second"))
        self.restart(both, "--seal-key-file", first)
        unseal(eu, shares)
        eu.cli("seal", "migrate", "static")
        self.expect_readable([us], secrets)
        self.assertEqual(us.get("seal")["type"], "static")

        os.rename(first, first + ".old")
        os.link(second, first)
        self.restart(both, "--seal-key-file-previous", first + ".old", only=[eu])
        secrets.append(put(eu, "before-us-has-the-new-file"))
        self.expect_readable([us], secrets)
        self.restart(both, "--seal-key-file-previous", first + ".old", only=[us])
        us.cli("secret", "rotate")
        for r in eu, us:
            del r.door.args[-2:]
        self.restart(both)
        self.expect_readable((eu, us), secrets)

    def test_regions_follow_a_kms(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        command = os.path.join(folder, "kms")
        with open(os.open(command, os.O_CREAT | os.O_WRONLY, 0o700), "w") as f:
            f.write("#!/bin/sh\ntr A-Za-z N-ZA-Mn-za-m\n")
        both = self.enterContext(Federation(["--seal-command", command], sealed=True, eu=1, us=1))
        eu, us = both.ready()
        for r in eu, us:
            eventually(lambda: r.get("seal")["root_keys"] and not r.get("seal")["sealed"])
        secrets = [put(eu, "db")]
        us.do("POST", "seal/import", eu.do("POST", "seal/export").json)
        eventually(lambda: not us.get("seal")["sealed"])
        both.join()
        eu.cli("seal", "migrate", "kms")
        both.settle()
        eventually(lambda: not us.get("seal")["sealed"])
        self.assertEqual(vault(us, "sys/rotate").status, 204)
        secrets.append(put(eu, "later"))
        self.expect_readable([us], secrets)
        us.cli("seal", "rewrap")
        self.restart(both, only=[us])
        self.expect_readable([us], secrets)

    @staticmethod
    def restart(both, *args, only=None):
        for r in only or both.regions:
            r.door.stop()
            r.door.args += args
            r.door.start()
        both.ready()
        both.settle()

    def test_the_seal_does_not_change_over_a_root_key_that_one_region_lacks(self):
        both = self.enterContext(Federation(eu=1, us=1))
        eu, _ = both.join()
        put(eu, "db")
        with both.without(eu):
            eu.cli("seal", "rotate")
            self.assertIn("has not reached all regions",
                          eu.cli("seal", "init", "--renew", status=1))
            old = os.path.join(both.folder, "seal.key")
            eu.door.stop()
            eu.door.args[eu.door.args.index(old)] = make_key(both.folder, "new")
            eu.door.args += ["--seal-key-file-previous", old]
            eu.door.start()
            both.ready()
            self.assertIn("has not reached all regions", eu.cli("secret", "rotate", status=1))
