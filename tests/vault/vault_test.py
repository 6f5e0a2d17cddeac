"""The door for Vault's clients, by Debian's python3-hvac."""
import base64
import hashlib
import json
import os
import unittest

import hvac
import hvac.exceptions

from lib.node import confman_only, wait_until
from lib.vault import vault_node
from lib.web import curl


@confman_only
class KvTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = vault_node()
        cls.node.start()
        cls.client = hvac.Client(url=cls.node.vault, token="any")
        cls.kv = cls.client.secrets.kv.v2

    @classmethod
    def tearDownClass(cls):
        cls.node.close()

    def put(self, path, data, **more):
        return self.kv.create_or_update_secret(path=path, secret=data, **more)["data"]

    def get(self, path, **more):
        return self.kv.read_secret_version(path=path, **more)["data"]

    def test_versions(self):
        self.assertEqual(self.put("v/a", {"user": "ann", "deep": {"n": 1}})["version"], 1)
        self.assertEqual(self.put("v/a", {"user": "bob"})["version"], 2)
        now = self.get("v/a")
        self.assertEqual((now["data"], now["metadata"]["version"]), ({"user": "bob"}, 2))
        self.assertEqual(now["metadata"]["deletion_time"], "")
        self.assertFalse(now["metadata"]["destroyed"])
        self.assertEqual(self.get("v/a", version=1)["data"], {"user": "ann", "deep": {"n": 1}})
        with self.assertRaises(hvac.exceptions.InvalidPath):
            self.get("v/none")

    def test_check_and_set(self):
        self.put("cas", {"a": 1}, cas=0)
        for cas in (0, 7):
            with self.assertRaisesRegex(hvac.exceptions.InvalidRequest, "check-and-set"):
                self.put("cas", {"a": 2}, cas=cas)
        self.put("cas", {"a": 2}, cas=1)
        self.kv.update_metadata(path="cas", cas_required=True)
        with self.assertRaises(hvac.exceptions.InvalidRequest):
            self.put("cas", {"a": 3})
        self.assertEqual(self.get("cas")["data"], {"a": 2})

    def test_delete_undelete_destroy(self):
        for i in range(3):
            self.put("d", {"i": i})
        self.kv.delete_latest_version_of_secret(path="d")
        with self.assertRaises(hvac.exceptions.InvalidPath):
            self.get("d")
        self.kv.undelete_secret_versions(path="d", versions=[3])
        self.assertEqual(self.get("d")["data"], {"i": 2})
        self.kv.delete_secret_versions(path="d", versions=[1, 2])
        self.kv.destroy_secret_versions(path="d", versions=[1])
        self.kv.undelete_secret_versions(path="d", versions=[1, 2])
        self.assertEqual(self.get("d", version=2)["data"], {"i": 1})
        with self.assertRaises(hvac.exceptions.InvalidPath):
            self.get("d", version=1)
        known = self.kv.read_secret_metadata(path="d")["data"]
        self.assertTrue(known["versions"]["1"]["destroyed"])
        self.assertFalse(known["versions"]["2"]["destroyed"])

    def test_metadata(self):
        self.put("m", {"a": 1})
        self.kv.update_metadata(path="m", max_versions=2, delete_version_after="1h30m")
        self.client.write("secret/metadata/m", custom_metadata={"team": "red", "pager": "5"})
        for i in range(3):
            self.put("m", {"a": i})
        known = self.kv.read_secret_metadata(path="m")["data"]
        self.assertEqual((known["max_versions"], known["current_version"]), (2, 4))
        self.assertEqual(sorted(known["versions"]), ["3", "4"])
        self.assertEqual(known["delete_version_after"], "1h30m0s")
        self.assertEqual(known["custom_metadata"], {"team": "red", "pager": "5"})
        self.assertNotEqual(known["versions"]["4"]["deletion_time"], "")
        self.assertEqual(self.get("m")["metadata"]["custom_metadata"]["team"], "red")
        a = curl(self.node.vault + "/v1/secret/metadata/m", "-X", "PATCH", "-H",
                 "content-type: application/merge-patch+json",
                 body=b'{"custom_metadata": {"pager": null, "more": "x"}, "max_versions": 5}')
        self.assertEqual(a.status, 204, a)
        known = self.kv.read_secret_metadata(path="m")["data"]
        self.assertEqual((known["custom_metadata"], known["max_versions"]),
                         ({"team": "red", "more": "x"}, 5))
        self.kv.delete_metadata_and_all_versions(path="m")
        with self.assertRaises(hvac.exceptions.InvalidPath):
            self.kv.read_secret_metadata(path="m")

    def test_deletes_itself(self):
        self.kv.update_metadata(path="soon", delete_version_after="1s")
        self.put("soon", {"a": 1})
        self.assertEqual(self.get("soon")["data"], {"a": 1})

        def gone():
            try:
                return not self.get("soon")
            except hvac.exceptions.InvalidPath:
                return True
        wait_until(gone, 5, "the version is deleted by itself")

    def test_list(self):
        for path in ("l/a", "l/b/c", "l/b/d"):
            self.put(path, {"a": 1})
        self.assertEqual(self.kv.list_secrets(path="l")["data"]["keys"], ["a", "b/"])
        self.assertEqual(self.client.list("secret/metadata/l/b")["data"]["keys"], ["c", "d"])
        a = self.node.vault_api.ask("GET", "secret/metadata/l?list=true")
        self.assertEqual(a.json["data"]["keys"], ["a", "b/"])
        with self.assertRaises(hvac.exceptions.InvalidPath):
            self.kv.list_secrets(path="nothing/here")

    def test_numbers_keep_their_digits(self):
        text = b'{"rate":1.10,"long":123456789012345678901234567890}'
        for path, body in (("data", b'{"data":' + text + b"}"), ("data", None)):
            a = curl("%s/v1/secret/%s/digits" % (self.node.vault, path), body=body)
            self.assertEqual(a.status, 200, a)
        self.assertIn(text, a.body)
        a = self.node.vault_api.ask("GET", "secret/subkeys/digits")
        self.assertEqual(a.json["data"]["subkeys"], {"rate": None, "long": None})

    def test_patch(self):
        self.put("p", {"a": 1, "b": {"c": 2, "d": 3}, "e": [1]})
        self.kv.patch(path="p", secret={"f": "new"})
        a = curl(self.node.vault + "/v1/secret/data/p", "-X", "PATCH", "-H",
                 "content-type: application/merge-patch+json",
                 body=b'{"data": {"b": {"c": null, "x": {"y": null, "z": 1}}, "e": 5}}')
        self.assertEqual((a.status, a.json["data"]["version"]), (200, 3), a)
        self.assertEqual(self.get("p")["data"],
                         {"a": 1, "b": {"d": 3, "x": {"z": 1}}, "e": 5, "f": "new"})
        for status, path, body in ((404, "none", b'{"data": {"a": 1}}'),
                                   (400, "p", b'{"data": {"a": 1}, "options": {"cas": 1}}')):
            a = curl(self.node.vault + "/v1/secret/data/" + path, "-X", "PATCH", "-H",
                     "content-type: application/merge-patch+json", body=body)
            self.assertEqual(a.status, status, a)
        self.assertEqual(
            self.node.vault_api.ask("PATCH", "secret/data/p", b'{"data": {}}').status, 415)

    def test_subkeys(self):
        self.put("s", {"a": "secret", "b": {"c": {"d": 1}}})
        keys = self.client.read("secret/subkeys/s")["data"]
        self.assertEqual(keys["subkeys"], {"a": None, "b": {"c": {"d": None}}})
        a = self.node.vault_api.ask("GET", "secret/subkeys/s?depth=2")
        self.assertEqual(a.json["data"]["subkeys"], {"a": None, "b": {"c": None}})

    def test_configuration_of_a_mount(self):
        self.client.sys.enable_secrets_engine("kv", path="team", options={"version": "2"})
        self.assertIn("team/", self.client.sys.list_mounted_secrets_engines()["data"])
        self.kv.configure(max_versions=3, cas_required=True, mount_point="team")
        got = self.kv.read_configuration(mount_point="team")["data"]
        self.assertEqual((got["max_versions"], got["cas_required"]), (3, True))
        with self.assertRaises(hvac.exceptions.InvalidRequest):
            self.kv.create_or_update_secret("x", {"a": 1}, mount_point="team")
        for i in range(5):
            self.kv.create_or_update_secret("x", {"a": i}, cas=i, mount_point="team")
        known = self.kv.read_secret_metadata("x", mount_point="team")["data"]
        self.assertEqual(sorted(known["versions"]), ["3", "4", "5"])
        self.client.sys.disable_secrets_engine("team")
        with self.assertRaises(hvac.exceptions.InvalidPath):
            self.kv.read_secret_version("x", mount_point="team")

    def test_server(self):
        self.assertTrue(self.client.sys.is_initialized())
        self.assertFalse(self.client.sys.is_sealed())
        self.assertTrue(self.client.sys.read_health_status(method="GET")["initialized"])
        self.assertTrue(self.client.sys.read_leader_status()["is_self"])
        self.assertEqual(self.client.sys.read_leader_status()["leader_address"], self.client.url)
        self.assertTrue(self.client.is_authenticated())
        self.assertEqual(self.client.lookup_token()["data"]["policies"], ["root"])
        a = self.node.vault_api.ask("GET", "sys/internal/ui/mounts/secret/app/db")
        self.assertEqual((a.json["data"]["path"], a.json["data"]["options"]),
                         ("secret/", {"version": "2"}))

    def test_refused(self):
        for status, method, path in ((404, "GET", "/v1/sys/nothing"), (404, "GET", "/v2/x"),
                                     (405, "POST", "/v1/sys/health"), (404, "GET", "/v1/"),
                                     (400, "GET", "/v1/secret/data/%zz"),
                                     (400, "GET", "/v1/secret/data/a//b"),
                                     (404, "GET", "/v1/config/a"), (404, "GET", "/metrics")):
            a = curl(self.node.vault + path, "-X", method)
            self.assertEqual(a.status, status, (path, a))
            self.assertIsInstance(a.json["errors"], list)
        for body in (b"{", b"[]", b'{"data": 5}', b'{"data": {}, "options": {"cas": "x"}}'):
            self.assertEqual(curl(self.node.vault + "/v1/secret/data/r", body=body).status, 400)
        for header in ("X-Vault-Wrap-Format: jwt", "X-Vault-Namespace: team"):
            a = curl(self.node.vault + "/v1/secret/data/r", "-H", header,
                     "-H", "X-Vault-Wrap-TTL: 60")
            self.assertEqual((a.status, "not offered" in a.json["errors"][0]), (400, True), a)

    def test_reason_may_be_asked_for(self):
        self.kv.create_or_update_secret("a", {"x": 1}, mount_point="why")
        self.assertEqual(curl(self.node.url + "/v1/secrets?action=configure&namespace=why",
                              body=b'{"reason_required": true}').status, 200)
        with self.assertRaisesRegex(hvac.exceptions.InvalidRequest, "reason"):
            self.kv.read_secret_version("a", mount_point="why")
        self.assertEqual(self.node.vault_api.ask("GET", "why/data/a?reason=").status, 400)
        self.assertEqual(self.node.vault_api.ask("GET", "why/data/a?reason=a%20b").status, 200)
        a = curl(self.node.vault + "/v1/why/data/a", "-H", "X-Confman-Reason: rotation")
        self.assertEqual(a.json["data"]["data"], {"x": 1})
        self.assertEqual(self.node.rest.ask("GET", "secrets/a?namespace=why").status, 400)
        self.assertEqual(curl(self.node.url + "/v1/secrets/a?namespace=why", "-H",
                              "x-confman-reason: y").status, 200)

    def test_transit(self):
        transit = self.client.secrets.transit
        transit.create_key(name="t")
        clear = base64.b64encode(b"clear text").decode()
        one = transit.encrypt_data(name="t", plaintext=clear)["data"]["ciphertext"]
        self.assertTrue(one.startswith("vault:v1:"), one)
        transit.rotate_key(name="t")
        two = transit.rewrap_data(name="t", ciphertext=one)["data"]["ciphertext"]
        self.assertTrue(two.startswith("vault:v2:"), two)
        for text in (one, two):
            self.assertEqual(transit.decrypt_data(name="t", ciphertext=text)["data"]["plaintext"],
                             clear)
        self.assertEqual(transit.read_key(name="t")["data"]["latest_version"], 2)
        self.assertEqual(transit.list_keys()["data"]["keys"], ["t"])
        batch = transit.encrypt_data(name="t", plaintext=None,
                                     batch_input=[{"plaintext": clear}] * 2)["data"]
        self.assertEqual(len(batch["batch_results"]), 2)
        for bad in (two[:-4] + "AAAA", "vault:v9:AAAA", "nothing"):
            with self.assertRaises(hvac.exceptions.InvalidRequest):
                transit.decrypt_data(name="t", ciphertext=bad)
        with self.assertRaises(hvac.exceptions.InvalidRequest):
            transit.encrypt_data(name="t", plaintext="not base64!")
        with self.assertRaisesRegex(hvac.exceptions.InvalidRequest, "deletion is not allowed"):
            transit.delete_key(name="t")
        transit.update_key_configuration(name="t", deletion_allowed=True)
        transit.rotate_key(name="t")
        self.assertTrue(transit.read_key(name="t")["data"]["deletion_allowed"])
        transit.delete_key(name="t")
        with self.assertRaises(hvac.exceptions.InvalidPath):
            transit.read_key(name="t")

    def vault(self, path, body, method="POST"):
        return self.node.vault_api.ask(method, path, body)

    def test_transit_binds_to_associated_data(self):
        def transit(op, **body):
            a = self.vault("transit/%s/bound" % op, json.dumps(body).encode())
            return a.json["data"] if a.status == 200 else a.json["errors"][0]
        clear, red, blue = (base64.b64encode(t).decode() for t in (b"clear", b"red", b"blue"))
        made = transit("encrypt", plaintext=clear, associated_data=red)
        self.assertEqual(transit("decrypt", ciphertext=made["ciphertext"],
                                 associated_data=red)["plaintext"], clear)
        for other in ({}, {"associated_data": blue}):
            self.assertIn("message authentication failed",
                          transit("decrypt", ciphertext=made["ciphertext"], **other))
        self.assertEqual(self.vault("transit/keys/bound/rotate", b"null").status, 204)
        old = transit("encrypt", batch_input=[
            {"plaintext": clear, "key_version": 1, "reference": "r1"}, {"plaintext": clear}])
        self.assertEqual([(r["key_version"], r.get("reference")) for r in old["batch_results"]],
                         [(1, "r1"), (2, "")])
        self.assertEqual(transit("encrypt", plaintext=clear, key_version=3),
                         "requested version for encryption is higher than the latest key version")
        self.assertEqual(transit("encrypt"), "missing plaintext to encrypt")
        self.assertIn("ciphertext", transit("encrypt", plaintext=clear, batch_input=None))
        self.assertIn("batch input", transit("encrypt", plaintext=clear, batch_input=[]))

    def test_what_is_not_offered_is_refused_by_name(self):
        for path, body, named in (
                ("transit/keys/odd", {"type": "ml-dsa"}, "type"),
                ("transit/keys/odd", {"managed_key_id": "1"}, "managed_key_id"),
                ("transit/encrypt/odd", {"plaintext": "", "nonce": "YQ=="}, "nonce"),
                ("transit/encrypt/odd", {"batch_input": [{"plaintext": "", "nonce": "YQ=="}]},
                 "batch_input.nonce"),
                ("sys/mounts/odd", {"type": "ssh"}, "ssh"),
                ("sys/mounts/odd", {"type": "kv", "local": True}, "local"),
                ("sys/mounts/odd", {"type": "kv", "options": {"version": "3"}}, "version"),
                ("sys/mounts/odd", {"type": "kv-v2", "config": {"plugin_name": "x"}},
                 "plugin_name"),
                ("sys/init", {"secret_shares": 1, "secret_threshold": 1, "pgp_keys": ["x"]},
                 "pgp_keys"),
                ("auth/token/create", {"entity_alias": "a"}, "entity_alias"),
                ("auth/token/create", {"policies": ["a,b"]}, "policies"),
                ("auth/approle/role/odd", {"token_bound_cidrs": ["10.0.0.0/33"]},
                 "token_bound_cidrs"),
                ("auth/approle/role/odd", {"bind_secret_id": True, "local_secret_ids": True},
                 "local_secret_ids"),
                ("secret/data/odd", {"data": {}, "options": {"later": 1}}, "options.later"),
                ("secret/data/odd", {"data": {}, "options": {"cass": 0}}, "only option is cas"),
                ("secret/data/odd", {"data": {}, "options": {"CAS": "0"}}, "only option is cas"),
                ("secret/data/odd", {"data": {}, "option": {"cas": 0}}, "option is not offered"),
                ("secret/metadata/odd", {"later" * 50: 1}, "a member that is not offered")):
            a = self.vault(path, json.dumps(body).encode())
            self.assertEqual(a.status, 400, (path, body, a))
            self.assertIn(named, a.json["errors"][0])
        for path, body in (  # as Vault's own programs send what they do not ask for
                ("sys/mounts/even", {"type": "kv-v2", "description": "", "options": None,
                                     "config": {"default_lease_ttl": "0s", "max_lease_ttl": "0s",
                                                "force_no_cache": False}}),
                ("auth/approle/role/even", {"bind_secret_id": True, "token_bound_cidrs": []}),
                ("secret/metadata/even", {"cas_required": "true", "max_versions": "3"})):
            self.assertEqual(self.vault(path, json.dumps(body).encode()).status, 204, path)
        self.assertIn("check-and-set", self.vault("secret/data/even", b'{"data": {}}')
                      .json["errors"][0])
        self.assertEqual(self.node.vault_api.ask("GET", "sys/health?activecode=299").status, 299)


@confman_only
class TokenTest(unittest.TestCase):
    """With auth enabled: what a token may, and when it ends."""
    @classmethod
    def setUpClass(cls):
        cls.node = vault_node(args=("--bcrypt-cost", "4"))
        cls.node.start()
        cls.node.rest.expect(200, "POST", "/v3/auth/user/add", dict(name="root", password="rpw"))
        cls.node.rest.expect(200, "POST", "/v3/auth/user/grant", dict(user="root", role="root"))
        cls.node.rest.expect(200, "POST", "/v3/auth/user/add",
                             dict(name="app", options={"no_password": True}))
        cls.node.rest.expect(200, "POST", "/v3/auth/user/add", dict(name="ann", password="apw"))
        cls.node.rest.expect(200, "POST", "/v3/auth/role/add", dict(name="apps"))
        key = b"confman/secret/secret/app/"
        cls.node.rest.expect(
            200, "POST", "/v3/auth/role/grant",
            dict(
                name="apps", perm={
                    "permType": "READWRITE", "key": base64.b64encode(key).decode(),
                    "range_end": base64.b64encode(key[:-1] + b"0").decode()}))
        for user in ("app", "ann"):
            cls.node.rest.expect(200, "POST", "/v3/auth/user/grant", dict(user=user, role="apps"))
        cls.node.rest.expect(200, "POST", "/v3/auth/enable", {})
        cls.root = cls.login("root", "rpw")

    @classmethod
    def tearDownClass(cls):
        cls.node.close()

    @classmethod
    def login(cls, user, password):
        client = hvac.Client(url=cls.node.vault)
        client.auth.userpass.login(user, password)
        return client

    def test_rights_are_those_of_the_user(self):
        ann = self.login("ann", "apw")
        kv = ann.secrets.kv.v2
        kv.create_or_update_secret("app/x/db", {"pw": "x"})
        self.assertEqual(kv.read_secret_version("app/x/db")["data"]["data"], {"pw": "x"})
        self.assertEqual(kv.list_secrets("app/x")["data"]["keys"], ["db"])
        for call in (lambda: kv.create_or_update_secret("other", {"a": 1}),
                     lambda: kv.read_secret_version("other"), lambda: kv.list_secrets(""),
                     lambda: ann.sys.seal(),
                     lambda: ann.secrets.transit.create_key(name="k"),
                     lambda: ann.auth.approle.create_or_update_approle("evil")):
            with self.assertRaises(hvac.exceptions.Forbidden):
                call()
        me = ann.lookup_token()["data"]
        self.assertEqual((me["policies"], me["meta"]["username"], me["path"]),
                         (["apps"], "ann", "auth/userpass/login"))

    def test_mounts_are_told_to_whom_they_are_open(self):
        """`vault kv` asks for this before each of its commands."""
        ann = self.login("ann", "apw")
        for client, mount, status in ((ann, "secret/app/db", 200), (ann, "other/app", 403),
                                      (self.root, "other", 200),
                                      (hvac.Client(url=self.node.vault), "secret", 403)):
            a = curl(self.node.vault + "/v1/sys/internal/ui/mounts/" + mount,
                     "-H", "X-Vault-Token: %s" % (client.token or ""))
            self.assertEqual(a.status, status, (mount, a))
            if status == 200:
                self.assertEqual(a.json["data"]["path"], mount.split("/")[0] + "/")
                self.assertEqual(a.json["data"]["options"], {"version": "2"})

    def test_a_token_ends_with_the_one_that_made_it(self):
        ann = self.login("ann", "apw")

        def made_by(client, **more):
            token = client.auth.token.create(**more)["auth"]["client_token"]
            return hvac.Client(url=self.node.vault, token=token)
        child = made_by(ann)
        grandchild = made_by(child)
        self.assertFalse(grandchild.lookup_token()["data"]["orphan"])
        with self.assertRaises(hvac.exceptions.Forbidden):
            made_by(ann, no_parent=True)
        ann.auth.token.revoke_self()
        for ended in (ann, child, grandchild):
            with self.assertRaisesRegex(hvac.exceptions.Forbidden, "invalid token"):
                ended.auth.token.lookup_self()
        root = self.login("root", "rpw")
        orphan = made_by(root, no_parent=True)
        root.auth.token.revoke_self()
        self.assertTrue(orphan.lookup_token()["data"]["orphan"])

    def test_nobody(self):
        for client in (hvac.Client(url=self.node.vault),
                       hvac.Client(url=self.node.vault, token="hvs.wrong.1"),
                       hvac.Client(url=self.node.vault, token="wrong")):
            with self.assertRaises(hvac.exceptions.Forbidden):
                client.secrets.kv.v2.read_secret_version("app/db")
            self.assertFalse(client.is_authenticated())
        with self.assertRaises(hvac.exceptions.InvalidRequest):
            self.login("ann", "wrong")
        with self.assertRaises(hvac.exceptions.InvalidRequest):
            self.login("nobody", "wrong")

    def test_renew_and_revoke(self):
        ann = self.login("ann", "apw")
        short = ann.auth.token.create(ttl="100s", explicit_max_ttl="150s")["auth"]
        self.assertLessEqual(short["lease_duration"], 100)
        child = hvac.Client(url=self.node.vault, token=short["client_token"])
        self.assertTrue(child.is_authenticated())
        self.assertEqual(child.auth.token.renew_self(increment="50s")["auth"]["lease_duration"], 50)
        child.auth.token.revoke_self()
        self.assertFalse(child.is_authenticated())
        self.assertTrue(ann.is_authenticated())
        root_asks = self.root.auth.token.lookup(ann.token)["data"]
        self.assertEqual(root_asks["meta"]["username"], "ann")
        with self.assertRaises(hvac.exceptions.Forbidden):
            ann.auth.token.lookup(self.root.token)
        self.root.auth.token.revoke(ann.token)
        self.assertFalse(ann.is_authenticated())

    def test_a_token_ends(self):
        ann = self.login("ann", "apw")
        token = ann.auth.token.create(ttl="3s")["auth"]["client_token"]
        child = hvac.Client(url=self.node.vault, token=token)
        self.assertTrue(child.is_authenticated())
        wait_until(lambda: not child.is_authenticated(), 5, "the token ends")
        before = self.node.rest.metric("confman_vault_tokens_ended_total")
        wait_until(lambda: self.node.rest.metric("confman_vault_tokens_ended_total") > before - 1,
                   5, "swept")

    def test_a_token_ends_with_its_user(self):
        """And is not good again for the next one of that name."""
        def add():
            self.as_root("user/add", name="old", password="opw")
            self.as_root("user/grant", user="old", role="apps")
        add()
        old = self.login("old", "opw")
        self.assertTrue(old.is_authenticated())
        kept = "confman/token/" + hashlib.sha256(
            old.token.rpartition(".")[0].encode()).hexdigest()

        def is_kept():
            a = curl(self.node.url + "/v3/kv/range", "-H", "Authorization: " + self.v3("root"),
                     body=b'{"key": "%s"}' % base64.b64encode(kept.encode()))
            return "kvs" in a.json
        self.assertTrue(is_kept())
        self.as_root("user/delete", name="old")
        self.assertFalse(old.is_authenticated())
        wait_until(lambda: not is_kept(), 10, "swept")
        add()
        self.assertFalse(old.is_authenticated())

    def test_approle(self):
        role = self.root.auth.approle
        role.create_or_update_approle("app", token_ttl="10m", secret_id_num_uses=2)
        role_id = role.read_role_id("app")["data"]["role_id"]
        made = role.generate_secret_id("app")["data"]
        self.assertEqual(role.list_roles()["data"]["keys"], ["app"])
        client = hvac.Client(url=self.node.vault)
        for i in range(2):
            got = client.auth.approle.login(role_id, made["secret_id"])
            self.assertEqual((got["auth"]["policies"], got["auth"]["lease_duration"]),
                             (["apps"], 600))
        client.secrets.kv.v2.create_or_update_secret("app/role", {"a": 1})
        for wrong in ((role_id, made["secret_id"]), (role_id, "x"), ("x", "y")):
            with self.assertRaises(hvac.exceptions.InvalidRequest):
                client.auth.approle.login(*wrong)
        made = role.generate_secret_id("app")["data"]
        self.assertEqual(role.list_secret_id_accessors("app")["data"]["keys"],
                         [made["secret_id_accessor"]])
        role.destroy_secret_id("app", made["secret_id"])
        with self.assertRaises(hvac.exceptions.InvalidRequest):
            client.auth.approle.login(role_id, made["secret_id"])
        role.delete_role("app")
        with self.assertRaises(hvac.exceptions.InvalidPath):
            role.read_role_id("app")

    def test_secret_ids_by_accessor(self):
        """The accessor of a generated secret ID leads to its key. That of a custom one, which may
        be weak, tells nothing about its hash."""
        role = self.root.auth.approle
        role.create_or_update_approle("accessors")
        self.addCleanup(role.delete_role, "accessors")
        for made, derived in ((role.generate_secret_id("accessors")["data"], True),
                              (role.create_custom_secret_id("accessors", "weak")["data"], False)):
            accessor = made["secret_id_accessor"]
            digest = hashlib.sha256(made["secret_id"].encode()).hexdigest()
            self.assertEqual(digest.startswith(accessor.replace("-", "")), derived)
            found = role.read_secret_id_accessor("accessors", accessor)["data"]
            self.assertEqual(found["secret_id_accessor"], accessor)
            with self.assertRaises(hvac.exceptions.InvalidPath):
                role.read_secret_id_accessor("accessors", accessor + "0")
            role.destroy_secret_id_accessor("accessors", accessor)
            with self.assertRaises(hvac.exceptions.InvalidPath):
                role.read_secret_id_accessor("accessors", accessor)

    def test_secret_ids_of_their_own_limits(self):
        role = self.root.auth.approle
        role.create_or_update_approle("app", secret_id_num_uses=3, secret_id_ttl="1h")
        role_id = role.read_role_id("app")["data"]["role_id"]
        made = curl(self.node.vault + "/v1/auth/approle/role/app/secret-id",
                    "-H", "X-Vault-Token: " + self.root.token,
                    body=b'{"num_uses": 1, "ttl": "10m"}').json["data"]
        self.assertEqual((made["secret_id_num_uses"], made["secret_id_ttl"]), (1, 600))
        client = hvac.Client(url=self.node.vault)
        client.auth.approle.login(role_id, made["secret_id"])
        with self.assertRaises(hvac.exceptions.InvalidRequest):
            client.auth.approle.login(role_id, made["secret_id"])
        self.assertEqual(curl(self.node.vault + "/v1/auth/approle/role/app/secret-id",
                              "-H", "X-Vault-Token: " + self.root.token,
                              body=b'{"num_uses": 4}').status, 400)
        role.delete_role("app")

    def test_approle_of_no_user(self):
        """Its name is as long as it may be. That there is no such user hears who has its secret."""
        role, name = self.root.auth.approle, "n" * 128
        role.create_or_update_approle(name)
        role_id = role.read_role_id(name)["data"]["role_id"]
        secret_id = role.generate_secret_id(name)["data"]["secret_id"]
        client = hvac.Client(url=self.node.vault)
        for shown, text in (((role_id, secret_id), "no user of the role's name"),
                            ((role_id, "x"), "invalid role"), (("x.none", "x"), "invalid role")):
            with self.assertRaisesRegex(hvac.exceptions.InvalidRequest, text):
                client.auth.approle.login(*shown)
        role.delete_role(name)

    def test_keys_of_tokens_are_roots_alone(self):
        """A role that may write everything may still not make itself anybody."""
        self.as_root("role/add", name="all")
        self.as_root("role/grant", name="all", perm={"permType": "READWRITE", "key": "AA==",
                                                     "range_end": "AA=="})
        self.as_root("user/add", name="eve", password="epw")
        self.as_root("user/grant", user="eve", role="all")
        put = b'{"key": "%s", "value": "eA=="}' % base64.b64encode(b"confman/token/abc")
        range_delete = b'{"key": "AA==", "range_end": "AA=="}'
        for path, body, status in (("put", put, 403), ("deleterange", range_delete, 403),
                                   ("put", b'{"key": "eA==", "value": "eA=="}', 200)):
            a = curl(self.node.url + "/v3/kv/" + path, "-H", "Authorization: " + self.v3("eve"),
                     body=body)
            self.assertEqual(a.status, status, a)

    def v3(self, user):
        password = {"root": "rpw", "eve": "epw"}[user]
        return curl(self.node.url + "/v3/auth/authenticate",
                    body=b'{"name": "%s", "password": "%s"}' % (user.encode(), password.encode())
                    ).json["token"]

    def as_root(self, path, **body):
        a = curl(self.node.url + "/v3/auth/" + path, "-H", "Authorization: " + self.v3("root"),
                 body=json.dumps(body).encode())
        self.assertEqual(a.status, 200, a)


@confman_only
class ShamirTest(unittest.TestCase):
    def test_shares(self):
        node = vault_node(seal=False)
        self.addCleanup(node.close)
        node.start()
        client = hvac.Client(url=node.vault, token="any")
        self.assertFalse(client.sys.is_initialized())
        made = client.sys.initialize(secret_shares=5, secret_threshold=3)
        self.assertEqual(len(made["keys"]), 5)
        self.assertTrue(client.sys.is_initialized())
        self.assertFalse(client.sys.is_sealed())
        with self.assertRaises(hvac.exceptions.VaultError):
            client.sys.initialize(secret_shares=1, secret_threshold=1)
        client.secrets.kv.v2.create_or_update_secret("a", {"x": 1})
        client.sys.seal()
        self.assertTrue(client.sys.is_sealed())
        with self.assertRaises(hvac.exceptions.VaultDown):
            client.secrets.kv.v2.read_secret_version("a")
        self.assertEqual(node.rest.ask("PUT", "config/x", b'{"value": 1}').status,
                         201)  # all else works
        keys = made["keys"]
        for bad in ("00" * 33, "zz", keys[0][:-2]):
            with self.assertRaises(hvac.exceptions.InvalidRequest):
                client.sys.submit_unseal_key(bad)
        self.assertEqual(client.sys.submit_unseal_key(keys[4])["progress"], 1)
        self.assertEqual(client.sys.submit_unseal_key(keys[4])["progress"], 1)
        client.sys.submit_unseal_key(reset=True)
        client.sys.submit_unseal_keys([keys[1], made["keys_base64"][3]])
        self.assertFalse(client.sys.submit_unseal_key(keys[2])["sealed"])
        self.assertEqual(client.secrets.kv.v2.read_secret_version("a")["data"]["data"], {"x": 1})
        node.stop()
        node.start()
        self.assertTrue(client.sys.is_sealed())
        wrong = keys[0][:10] + ("00" if keys[0][10:12] != "00" else "11") + keys[0][12:]
        client.sys.submit_unseal_keys([keys[1], keys[2]])
        with self.assertRaises(hvac.exceptions.InvalidRequest):
            client.sys.submit_unseal_key(wrong)
        self.assertEqual(client.seal_status["progress"], 0)
        client.sys.submit_unseal_keys(keys[:3])
        self.assertEqual(client.secrets.kv.v2.read_secret_version("a")["data"]["data"], {"x": 1})


@confman_only
class AuditTest(unittest.TestCase):
    def test_who_read_and_who_decrypted(self):
        node = vault_node(args=["--bcrypt-cost", "4"])
        log = os.path.join(node.folder, "audit.log")
        node.args += ["--audit-log", log]
        node.start()
        self.addCleanup(node.close)
        for user in ("root", "ann"):
            node.rest.put("users/" + user, {"roles": ["root"]})
            node.rest.post("users/%s?action=password" % user, {"password": "pw"})
        node.rest.ask("POST", "/v3/auth/enable", b"{}")
        client = hvac.Client(url=node.vault)
        client.auth.userpass.login("ann", "pw")
        client.secrets.kv.v2.create_or_update_secret(path="a", secret={"x": 1})
        client.secrets.kv.v2.read_secret_version(path="a")
        client.secrets.transit.create_key(name="t")
        text = client.secrets.transit.encrypt_data(name="t", plaintext="eA==")["data"]["ciphertext"]
        client.secrets.transit.generate_data_key(name="t", key_type="plaintext")
        client.write("cubbyhole/mine", x="eA==")
        client.read("cubbyhole/mine")
        client.secrets.transit.decrypt_data(name="t", ciphertext=text)
        client.logout(revoke_token=True)

        def told():
            with open(log, encoding="utf-8") as f:
                lines = [json.loads(line) for line in f]
            return {line["request"]: line for line in lines if line["door"] == "vault"}
        wait_until(lambda: "transit_decrypt" in told(), 10, "it is in the log")
        for request in ("secret_read", "transit_decrypt", "transit_datakey", "cubbyhole_read",
                        "txn"):
            self.assertEqual((told()[request]["user"], told()[request]["result"]), ("ann", "ok"))
        self.assertEqual(told()["transit_decrypt"]["key"], "t")
        self.assertEqual(told()["cubbyhole_read"]["path"], "mine")
        with open(log, encoding="utf-8") as f:
            self.assertNotIn("eA==", f.read())

        client.auth.userpass.login("ann", "pw")
        client.token = client.auth.token.create(policies=["default"])["auth"]["client_token"]
        for path in ("secret/subkeys/a", "transit/export/encryption-key/t", "transit/backup/t"):
            self.assertRaises(hvac.exceptions.Forbidden, client.read, path)
        wait_until(lambda: "transit_backup" in told(), 10, "the denial is in the log")
        self.assertEqual(told()["secret_read"]["result"], "permission_denied")
        for line in (told()["transit_export"], told()["transit_backup"]):
            self.assertEqual((line["key"], line["result"]), ("t", "permission_denied"))
