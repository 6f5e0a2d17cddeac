"""Recovery after two homes have written: versions stay unique, and nothing that either home revoked
or deleted comes back."""
import base64
import contextlib
import fcntl
import json
import os
import shutil
import subprocess
import time
import unittest

import pytest

from lib.cluster import TOKEN
from lib.node import confman_bin, confman_only
from lib.region_secrets import (TEXT, Readable, decrypts, encrypt, new_shares, put, reads,
                                rotate_all, transit, unseal, vault)
from lib.regions import PATIENCE, Federation, eventually, request

pytestmark = [pytest.mark.cluster, pytest.mark.check]


@confman_only
class TwoHomes(unittest.TestCase):
    """Two homes write after a forced move: versions stay unique, revocations win, and one request
    lists the conflicts of all regions."""

    @classmethod
    def setUpClass(cls):
        cls.all = Federation(eu=1, us=1, ap=1)
        cls.addClassCleanup(cls.all.close)
        cls.eu, cls.us, cls.ap = cls.all.join()
        eventually(lambda: all(r.get("regions")["upgraded"] for r in cls.all.regions))
        cls.eu.cli("region", "share", "carts/", "replicated")

    def setUp(self):
        if self.eu.ask("POST", "regions:home", dict(prefix="confman/", region="eu")).status == 200:
            self.all.settle()
        for c in self.conflicts():
            self.eu.cli("region", "discard", c["id"])

    def conflicts(self, query=""):
        return self.eu.get("conflicts?region=*" + query)["items"]

    @contextlib.contextmanager
    def two_homes(self):
        self.all.settle()
        with self.all.without(self.eu):
            self.us.cli("region", "home", "confman/", "us", "--force")
            yield

    def test_config_versions(self):
        self.eu.do("PUT", "config/k", dict(value="first"))
        with self.two_homes():
            old = self.eu.do("PUT", "config/k", dict(value="old"))
            new = self.us.do("PUT", "config/k", dict(value="new"))
            self.assertEqual(self.us.ask("PUT", "config/fresh", dict(value=1)).status, 201)
        self.assertEqual(new.status, 200)
        self.assertLess(new.json["version"], 2 ** 53)
        for answer, status in ((old, 412), (new, 200)):
            a = self.eu.ask("PUT", "config/k", dict(value="x"), if_match=answer.headers["etag"])
            self.assertEqual(a.status, status)
        self.assertEqual(a.json["version"], new.json["version"] + 1)

    def test_versions_of_a_replicated_key(self):
        eu, key = self.eu, "keys/carts/tagged"
        first = eu.do("PUT", key, "first")
        self.all.settle()
        with self.all.without(eu):
            lost, won = [r.do("PUT", key, r.name, if_match=first.headers["etag"])
                         for r in (eu, self.us)]
        self.assertGreater(won.json["version"], first.json["version"])
        for region in self.all.regions:
            [item] = region.get("keys?prefix=carts/tagged")["items"]
            self.assertEqual('"%d"' % item["version"], won.headers["etag"])
        for answer, status in ((lost, 200), (won, 304)):
            a = eu.ask("GET", key, if_none_match=answer.headers["etag"])
            self.assertEqual(a.status, status)
        query = "?version=%d" % lost.json["version"]
        for a in (eu.ask("PUT", key, "x", if_match=lost.headers["etag"]),
                  eu.ask("PUT", key, "x", if_match='"2"'), eu.ask("PUT", key + query, "x"),
                  eu.ask("PUT", key + query + "&dry_run=true", "x"), eu.ask("DELETE", key + query)):
            self.assertEqual(a.status, 412)
            self.assertIn(str(won.json["version"]), a.body.decode())
        preview = eu.do("PUT", key + "?dry_run=true", "x", if_match=won.headers["etag"]).json
        self.assertEqual(preview["from"]["version"], won.json["version"])
        last = self.ap.do("PUT", key, "x", if_match=won.headers["etag"]).json
        self.ap.do("DELETE", key + "?version=%d" % last["version"])
        self.ap.do("PUT", key + "?version=0", "again")
        self.ap.do("DELETE", key, if_match="*")

    def test_secret_versions(self):
        def put(region, text):
            return region.do("PUT", "secrets/db", dict(data=dict(p=text))).json["version"]

        first, second = put(self.eu, "first"), put(self.eu, "second")
        with self.two_homes():
            old = put(self.eu, "old")
            self.eu.cli("secret", "destroy", "db", "--versions", str(first))
            new = [put(self.us, "new"), put(self.us, "newer")]
            self.us.cli("secret", "destroy", "db", "--versions", str(second))
        self.assertEqual(new[1], new[0] + 1)
        self.assertNotIn(old, new)
        self.assertEqual(self.ap.get("secrets/db")["data"], dict(p="newer"))
        self.assertEqual(self.ap.ask("GET", "secrets/db?version=%d" % first).status, 404)
        self.assertEqual(self.eu.ask("PUT", "secrets/db?version=%d" % old,
                                     dict(data=dict(p="x"))).status, 412)
        self.us.cli("region", "restore", self.conflicts()[-1]["id"], "--force")
        self.assertEqual(self.us.get("secrets/db")["data"], dict(p="old"))
        self.assertEqual(self.us.ask("GET", "secrets/db?version=%d" % second).status, 404)
        self.assertGreater(put(self.us, "last"), new[1])

    def test_deletions_of_secrets_win_against_a_rotation(self):
        def status(name):
            return self.ap.ask("GET", "secrets/%s?namespace=rotated" % name).status

        def secret(region, *words):
            return region.cli("secret", *words, "--namespace", "rotated")

        for name in ("soft", "gone", "extended", "undeleted", "configured"):
            secret(self.eu, "put", name, "v=1")
        first = str(self.eu.get("secrets/soft?namespace=rotated")["version"])
        with self.two_homes():
            secret(self.us, "rotate")
            eventually(lambda: not self.us.get("seal")["rewrap_waiting"])
            secret(self.us, "put", "extended", "v=2")
            for name in ("soft", "extended", "undeleted"):
                secret(self.eu, "delete", name)
            secret(self.eu, "undelete", "undeleted", "--versions", first)
            self.call(self.us, "rotated/metadata/configured", max_versions=3)
            for name in ("gone", "configured"):
                secret(self.eu, "remove", name)
        self.assertEqual([status(name) for name in ("soft", "gone", "extended")], [404, 404, 200])
        self.assertEqual(
            self.ap.ask("GET", "secrets/extended?namespace=rotated&version=" + first).status, 404)
        self.assertNotIn("gone", secret(self.ap, "list"))
        self.assertIn("configured", secret(self.ap, "list"))
        self.assertEqual({c["key"].split("/")[-1] for c in self.conflicts()},
                         {"undeleted", "configured"})
        secret(self.us, "undelete", "soft", "--versions", first)
        self.all.settle()
        self.assertEqual(status("soft"), 200)

    def test_a_rotation_keeps_a_global_quorum_write(self):
        us, path = self.us, "secrets/db?namespace=quorum"
        quorum = path + "&consistency=GLOBAL_QUORUM"
        self.eu.do("PUT", path, dict(data=dict(p="old")))
        self.all.settle()
        with self.all.without(us):
            eventually(lambda: self.eu.ask("PUT", quorum, dict(data=dict(p="new"))).status == 200)
            us.cli("region", "home", "confman/", "us", "--force")
            us.cli("secret", "rotate", "--namespace", "quorum")
            eventually(lambda: us.door.metrics()["confman_secrets_rewrap_waiting"],
                       "the background job has seen the rotation")
        eventually(lambda: not us.get("seal")["rewrap_waiting"])
        self.assertEqual(us.get(path)["data"], dict(p="new"))

    def test_deleted_user_stays_deleted(self):
        self.eu.cli("user", "add", "bob:pw")
        self.eu.cli("role", "add", "ops")
        with self.two_homes():
            self.eu.cli("user", "delete", "bob")
            self.us.cli("user", "grant-role", "bob", "ops")
            exposed = self.eu.get("regions/eu:what-if-lost")
            self.assertNotIn("confman/revocation", json.dumps(exposed))
        for r in self.all.regions:
            self.assertNotIn("bob", r.cli("user", "list"))
        [c] = self.conflicts()
        self.assertEqual((c["key"], c["why"], c["lost"]["region"]), ("bob", "revoked", "us"))
        self.assertEqual(c["won"]["region"], "eu")
        self.eu.cli("user", "add", "bob:other")
        self.all.settle()
        self.assertIn("bob", self.ap.cli("user", "list"))

    def call(self, region, path, method="POST", **body):
        a = vault(region, path, method, **body)
        self.assertLess(a.status, 300, (path, a))
        return a.json if a.body else None

    def test_deleted_parents_take_new_children_with_them(self):
        call = self.call
        sides = {"old": (self.eu, self.us), "new": (self.us, self.eu)}
        ids = {}
        call(self.eu, "sys/auth/apps", type="approle")
        call(self.eu, "auth/approle/role/first")
        call(self.eu, "transit/keys/first")
        call(self.eu, "implicit/data/a", data=dict(v=1))
        for m in sides:
            call(self.eu, "sys/auth/" + m, type="userpass")
            call(self.eu, "auth/apps/role/" + m)
            call(self.eu, "sys/mounts/kv-" + m, type="kv")
            call(self.eu, "kv-%s/a" % m, v=1)
            call(self.eu, "sys/mounts/transit-" + m, type="transit")
        with self.two_homes():
            for m, (revoker, other) in sides.items():
                for path in ("sys/auth/", "auth/apps/role/", "sys/mounts/kv-",
                             "sys/mounts/transit-"):
                    call(revoker, path + m, "DELETE")
                call(other, "auth/%s/users/bob" % m, password="pw")
                ids[m] = call(other, "auth/apps/role/%s/secret-id" % m)["data"]["secret_id"]
                call(other, "kv-%s/a" % m, v=2)
                call(other, "kv-%s/b" % m, v=2)
                call(other, "transit-%s/keys/k" % m)
            call(self.us, "sys/mounts/kv-old/tune", description="tuned")
            for path in ("sys/auth/approle", "sys/mounts/transit", "sys/mounts/implicit"):
                call(self.eu, path, "DELETE")
            call(self.us, "auth/approle/role/second")
            call(self.us, "transit/keys/second")
            call(self.us, "implicit/data/b", data=dict(v=2))
        for path in ("auth/approle/role/second", "transit/keys/second", "implicit/data/b"):
            self.assertEqual(vault(self.ap, path, "GET").status, 404, path)
        lost = {c["key"]: c for c in self.conflicts()}
        self.assertNotIn("confman/vault/disabled-store", lost)
        self.assertNotIn("kv-old/", call(self.ap, "sys/mounts", "GET"))
        for m in sides:
            for key in ("vault/data/auth:%s/role/bob", "secret/kv-%s/b", "transit/~transit-%s/k"):
                self.assertTrue(lost["confman/" + key % m]["may_undo_revocation"])
            for name in "ab":
                self.assertEqual(vault(self.ap, "kv-%s/data/%s" % (m, name), "GET").status, 404)
            call(self.ap, "sys/auth/" + m, type="userpass")
            call(self.ap, "auth/apps/role/" + m)
            call(self.ap, "sys/mounts/kv-" + m, type="kv")
            call(self.ap, "sys/mounts/transit-" + m, type="transit")
            role = call(self.ap, "auth/apps/role/%s/role-id" % m, "GET")["data"]["role_id"]
            self.assertEqual(
                [vault(self.ap, "auth/%s/login/bob" % m, password="pw").status,
                 vault(self.ap, "auth/apps/login", role_id=role, secret_id=ids[m]).status,
                 vault(self.ap, "transit-%s/keys/k" % m, "GET").status], [400, 400, 404])
            self.us.cli("region", "restore", lost["confman/secret/kv-%s/b" % m]["id"], "--force")
            self.assertEqual(call(self.us, "kv-%s/b" % m, "GET")["data"], dict(v=2))

    def test_auth_method_that_both_homes_enabled(self):
        with self.two_homes():
            for region in (self.eu, self.us):
                self.call(region, "sys/auth/twice", type="userpass")
        self.call(self.us, "sys/auth/other", type="userpass")
        self.call(self.us, "sys/auth/twice", "DELETE")
        accessors = self.us.cli("get", "confman/vault/accessor/", "--prefix")
        self.assertIn("auth:other", accessors)
        self.assertNotIn("auth:twice", accessors)

    def test_restored_auth_method_issues_valid_tokens(self):
        self.call(self.eu, "sys/auth/gone", type="userpass")
        with self.two_homes():
            self.call(self.eu, "sys/auth/gone/tune", description="tuned")
            self.call(self.us, "sys/auth/gone", "DELETE")
        record, accessor = sorted(self.conflicts(), key=lambda c: c["key"])
        self.us.cli("region", "restore", record["id"], "--force")
        self.call(self.us, "auth/gone/users/ann", password="secret")
        token = self.call(self.us, "auth/gone/login/ann", password="secret")["auth"]["client_token"]
        self.call(self.us, "auth/token/lookup", token=token)
        self.all.settle()
        self.us.cli("region", "restore", accessor["id"])

    def test_narrowed_token_role_stays_narrow(self):
        role = "auth/token/roles/deploy"
        self.call(self.eu, role, allowed_policies="app,admin")
        with self.two_homes():
            self.call(self.eu, role, allowed_policies="app", token_num_uses=5)
            self.call(self.us, role, renewable=False)
        data = self.call(self.ap, role, "GET")["data"]
        self.assertEqual([data[f] for f in ("allowed_policies", "token_num_uses", "renewable")],
                         [["app"], 5, False])
        self.assertEqual(vault(self.ap, "auth/token/create/deploy", policies=["admin"]).status, 400)
        self.call(self.us, role, allowed_policies="app,admin")
        self.all.settle()
        self.call(self.ap, "auth/token/create/deploy", policies=["admin"])

    def test_reported_role_id_logs_in(self):
        def login(role_id):
            return vault(self.ap, "auth/ids/login", role_id=role_id).status

        self.call(self.eu, "sys/auth/ids", type="approle")
        for name in "abc":
            self.call(self.eu, "auth/ids/role/" + name, role_id=name + "-old", bind_secret_id=False,
                      token_bound_cidrs="127.0.0.0/8")
        self.all.settle()
        self.assertEqual(login("shared"), 400)  # The miss must not be remembered.
        with self.two_homes():
            self.call(self.eu, "auth/ids/role/a/role-id", role_id="a-new")
            self.call(self.us, "auth/ids/role/a", token_ttl="1h")
            self.call(self.eu, "auth/ids/role/b/role-id", role_id="b-lost")
            self.call(self.us, "auth/ids/role/b/role-id", role_id="b-new")
            # The new home's deletion of this index entry wins.
            self.call(self.eu, "auth/ids/role/c/role-id", role_id="shared")
            self.call(self.us, "auth/ids/role/d", role_id="shared")
            self.call(self.us, "auth/ids/role/d", "DELETE")
        for name, role_id in dict(a="a-new", b="b-new", c="shared").items():
            reported = self.call(self.ap, "auth/ids/role/%s/role-id" % name, "GET")["data"]
            self.assertEqual((reported["role_id"], login(role_id)), (role_id, 200))
        self.assertEqual([login(i) for i in ("a-old", "b-old", "b-lost", "c-old")], [400] * 4)
        self.assertEqual(vault(self.us, "auth/ids/role/e", role_id="shared").status, 400)

    def test_reviewer_token_belongs_to_its_config(self):
        self.call(self.eu, "sys/auth/pods", type="kubernetes")
        with self.two_homes():
            self.call(self.eu, "auth/pods/config", kubernetes_host="https://127.0.0.1:1",
                      token_reviewer_jwt="for the first server")
            self.call(self.us, "auth/pods/config", kubernetes_host="https://127.0.0.1:2")
        data = self.call(self.ap, "auth/pods/config", "GET")["data"]
        self.assertEqual((data["kubernetes_host"], data["token_reviewer_jwt_set"]),
                         ("https://127.0.0.1:2", False))

    def test_transit_keys_of_different_types(self):
        self.call(self.eu, "sys/mounts/typed", type="transit")
        with self.two_homes():
            for key, old, new in (("e", "aes256-gcm96", "ed25519"),
                                  ("s", "ed25519", "aes256-gcm96")):
                self.call(self.eu, "typed/keys/" + key, type=old)
                self.call(self.us, "typed/keys/" + key, type=new)
            ciphertext = self.call(self.eu, "typed/encrypt/e", plaintext=TEXT)["data"]["ciphertext"]
            signature = self.call(self.eu, "typed/sign/s", input=TEXT)["data"]["signature"]
        self.assertEqual(self.call(self.ap, "typed/decrypt/e", ciphertext=ciphertext)["data"],
                         dict(plaintext=TEXT))
        for text, valid in ((TEXT, True), ("AAAA", False)):
            self.assertEqual(self.call(self.ap, "typed/verify/s", input=text, signature=signature)
                             ["data"], dict(valid=valid))
        for path, body in (("encrypt/e", dict(plaintext=TEXT)), ("sign/s", dict(input=TEXT)),
                           ("rewrap/e", dict(ciphertext=ciphertext))):
            self.assertEqual(vault(self.us, "typed/" + path, **body).status, 400, path)

    def test_schedule_does_not_publish_the_other_homes_edit(self):
        draft = self.eu.do("POST", "drafts", dict(changes=[dict(key="due", value="seen")])).json
        path = "drafts/%d" % draft["id"]
        with self.two_homes():
            self.eu.do("PUT", path, dict(changes=[dict(key="due", value="unseen")]))
            at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 5))
            self.us.do("POST", path + ":schedule", dict(at=at))
        eventually(lambda: self.us.get(path)["state"] != "scheduled")
        self.assertNotIn(b"unseen", self.us.ask("GET", "config/due").body)

    def test_homes_give_out_different_ids(self):
        def post_in_both(path, body):
            """IDs follow the revision, so both homes first get the same one."""
            def pad(region):
                return region.do("PUT", "keys/pad", "x").json["revision"]
            last = max(map(pad, homes)) + 1
            for region in homes:
                while pad(region) < last:
                    pass
            return [r.do("POST", path, body(r.name)).json for r in homes]

        def change(name):
            return dict(changes=[dict(key="id/" + name, value=1)])

        homes = self.eu, self.us
        shared = "drafts/%d" % self.eu.do("POST", "drafts", change("shared")).json["id"]
        with self.two_homes():
            old, new = post_in_both("drafts", change)
            self.eu.do("POST", "drafts/%d:publish" % old["id"], {})
            post_in_both(shared + ":comment", lambda name: dict(text=name))
            rollouts = post_in_both("rollouts?force=true", lambda name: change("rolled/" + name))
        self.assertEqual(self.ap.get("drafts/%d" % new["id"])["state"], "open")
        self.assertEqual([c["text"] for c in self.ap.get(shared)["reviews"]], ["eu", "us"])
        self.ap.cli("draft", "publish", str(new["id"]))
        for rollout in rollouts:
            self.ap.cli("rollout", "abort", str(rollout["id"]))

    def test_conflicts_of_all_regions(self):
        keys = ["carts/%d" % i for i in range(4)]
        with self.all.without(self.eu):
            for region in (self.eu, self.us):
                for key in keys:
                    region.do("PUT", "keys/" + key, region.name)
                region.do("PUT", "keys/carts/equal", "same")
        ids = [c["id"] for c in self.conflicts()]
        for region, gone in ((self.eu, ids[:3]), (self.us, ids[1:2])):
            for name in gone:
                region.ask("DELETE", "conflicts/" + name)
        found, token = [], ""
        while token is not None:
            page = self.eu.get("conflicts?region=*&limit=1&page_token=" + token)
            found += [c["key"] for c in page["items"]]
            token = page.get("next_page_token")
        self.assertEqual(found, keys)
        self.assertEqual(self.conflicts()[1]["regions"], ["ap"])
        with self.all.without(self.ap):
            self.assertIn("no answer from region ap", self.eu.cli("region", "conflicts"))
            self.assertEqual(self.eu.ask("GET", "conflicts/%s?region=*" % ids[1]).status, 503)
        self.eu.cli("region", "restore", ids[0])
        self.eu.cli("region", "restore", ids[2], "--region", "*")
        self.eu.cli("region", "discard", ids[1])
        self.all.settle()
        self.assertEqual(self.eu.do("GET", "keys/carts/2").body, b"eu")
        self.assertEqual([c["key"] for c in self.conflicts() if c["why"] != "replaced"], keys[3:])
        self.assertNotIn(ids[2], [c["id"] for c in self.ap.get("conflicts")["items"]])
        self.assertEqual(self.eu.ask("DELETE", "conflicts/%s?region=*" % ids[1]).status, 404)
        self.assertEqual(self.eu.ask("GET", "conflicts?region=us").status, 400)


# Recovery after two homes have written must not undo what either of them revoked or destroyed.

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


class RevokedByOneHome(Readable):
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
                self.eu.do("PUT", "config/series", {"value": str(value)})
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
            for key in "busy", "superseded":
                self.us.do("PUT", "config/" + key, {"value": "won"})
            for value, key in enumerate(("busy", "superseded", "busy")):
                self.eu.do("PUT", "config/" + key, {"value": str(value)})
        self.us.do("PUT", "config/superseded", {"value": "later"})
        self.all.settle()
        # A full pipe pauses the command when it reports the superseded key.
        reader, writer = os.pipe()
        os.write(writer, b" " * fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ))
        with subprocess.Popen([confman_bin(), "region", "restore-all", "eu", "--endpoint",
                               f"127.0.0.1:{self.us.door.port}"], stderr=writer), \
                open(reader, "rb") as errors:
            os.close(writer)
            eventually(lambda: self.us.get("config/busy")["value"] == "0")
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
            for r in us, eu:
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
        self.us.cli("environment", "set", "a", "--parent", "")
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
        self.assertEqual([[c["why"] for c in conflicts(r)] for r in (eu, us)], [[], ["replaced"]])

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
        self.assertEqual([c["why"] for c in conflicts(us)], ["replaced"])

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

    @pytest.mark.check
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
