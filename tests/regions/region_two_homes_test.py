"""Two homes write after a forced move: versions stay unique, revocations win, and one request
lists the conflicts of all regions."""
import contextlib
import json
import time
import unittest

import pytest

from lib.node import confman_only
from lib.region_secrets import TEXT, vault
from lib.regions import Federation, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.check]


@confman_only
class TwoHomes(unittest.TestCase):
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
            batches = post_in_both("import?format=json",
                                   lambda name: {"%s%d" % (name, i): i for i in range(200)})
        self.assertEqual(self.ap.get("drafts/%d" % new["id"])["state"], "open")
        self.assertEqual([c["text"] for c in self.ap.get(shared)["reviews"]], ["eu", "us"])
        self.assertNotEqual(batches[0]["batch"], batches[1]["batch"])
        self.ap.cli("draft", "publish", str(new["id"]))
        for rollout in rollouts:
            self.ap.cli("rollout", "abort", str(rollout["id"]))
        self.ap.do("POST", "rollback", dict(batch=batches[1]["batch"]))
        self.assertEqual([self.us.ask("GET", "config/%s0" % r.name).status for r in homes],
                         [200, 404])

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
        self.assertEqual([c["key"] for c in self.conflicts()], keys[3:])
        self.assertNotIn(ids[2], [c["id"] for c in self.ap.get("conflicts")["items"]])
        self.assertEqual(self.eu.ask("DELETE", "conflicts/%s?region=*" % ids[1]).status, 404)
        self.assertEqual(self.eu.ask("GET", "conflicts?region=us").status, 400)
