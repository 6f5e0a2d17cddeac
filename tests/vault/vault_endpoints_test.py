"""Single endpoints of Vault's API: their fields and limits, backups of transit keys, and health."""
import base64
import contextlib
import json
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from lib.cluster import Cluster
from lib.dns_client import connects
from lib.http_client import b64
from lib.hung_disk import hung_disk
from lib.node import confman_only, free_port, wait_until
from lib.seal import make_key
from lib.threads import thread_names
from lib.vault_servers import Client, Confman
from lib.web import curl

SELF = "auth/token/lookup-self"


def rule(path, capability):
    return 'path "%s" { capabilities = ["%s"] }\n' % (path, capability)


@confman_only
class VaultFieldsTest(unittest.TestCase):
    """Vault's API keeps what it accepts, answers the fields clients expect, and limits its work."""

    @classmethod
    def setUpClass(cls):
        cls.root = Confman()
        cls.addClassCleanup(cls.root.close)
        cls.nobody = Client(cls.root.port)

    def refused(self, client, path, text, /, **body):
        status, answer = client.ask("PUT", path, body)
        self.assertGreaterEqual(status, 400, answer)
        self.assertIn(text, answer["errors"][0])

    def assert_has(self, path, **fields):
        found = self.root.read(path)
        self.assertEqual({name: found.get(name, "absent") for name in fields}, fields)

    def test_display_name_and_mount_type(self):
        for given, shown in (("", "token"), ("token", "token-token"), ("cron", "token-cron")):
            made = self.root.login("token/create", display_name=given)
            self.assertEqual(made.read(SELF)["display_name"], shown)
        self.assertEqual([self.root.ask("PUT", path, body)[1]["mount_type"] for path, body in (
            ("auth/userpass/login/root", dict(password="pw")), ("auth/token/create", {}))],
            ["", "token"])

    def test_a_staleness_limit_is_refused(self):
        self.root.write("secret/data/fresh", data={})
        status, answer = self.root.ask("GET", "secret/data/fresh?max_staleness_ms=1000")
        self.assertEqual(status, 400)
        self.assertIn("max_staleness_ms is not offered", answer["errors"][0])
        with self.assertRaisesRegex(AssertionError, "400.*max_staleness_ms is not offered"):
            self.root.native("GET", "vault/sys/mounts?max_staleness_ms=1000")

    def test_a_body_with_too_many_values(self):
        self.refused(self.root, "transit/encrypt/many", "too many bytes or values",
                     batch_input=[0] * (1 << 18))

    def test_null_in_a_metadata_patch(self):
        path = "secret/metadata/nulls"
        full = dict(max_versions=3, cas_required=True, custom_metadata={"a": "b"},
                    delete_version_after="1h0m0s")
        for name, after in dict(full, max_versions=0, cas_required=False,
                                custom_metadata=None).items():
            self.root.write(path, **full)
            status, _ = self.root.ask("PATCH", path, {name: None},
                                      {"Content-Type": "application/merge-patch+json"})
            self.assertEqual(status, 204)
            self.assert_has(path, **{**full, name: after})

    def test_null_resets_only_settings_that_grant_access(self):
        self.root.write("sys/auth/reset", type="approle")
        self.root.write("transit/keys/reset")
        for path, name, before, after in (
                ("auth/reset/role/r", "token_bound_cidrs", "10.0.0.0/8", ["10.0.0.0/8"]),
                ("auth/reset/role/r", "policies", "admin", "absent"),
                ("auth/reset/role/r", "token_ttl", 5, 5),
                ("auth/reset/role/r", "bind_secret_id", True, True),
                ("auth/token/roles/reset", "allowed_policies", "admin", []),
                ("auth/token/roles/reset", "orphan", True, False),
                ("secret/metadata/reset", "max_versions", 50, 50),
                ("secret/metadata/reset", "custom_metadata", dict(a="b"), dict(a="b")),
                ("sys/auth/reset/tune", "listing_visibility", "unauth", "absent"),
                ("transit/keys/reset/config", "deletion_allowed", True, False)):
            self.root.write(path, **{name: before})
            self.root.write(path, **{name: None})
            self.assert_has(path.removesuffix("/config"), **{name: after})

    def test_blank_values(self):
        self.root.write("auth/approle/role/blank", token_policies="p")
        for blank in ([""], " ", ","):
            self.refused(self.root, "auth/approle/role/blank/secret-id", "blank", cidr_list=blank)
        body = dict(data=dict(k="v"), options=dict(cas=None))
        self.root.write("secret/data/blank", **body)
        self.assertEqual(self.root.write("secret/data/blank", **body)["version"], 2)
        self.root.write("secret/data/blank", data=dict(k={}), cas=0)  # as Terraform sends it
        self.assert_has("secret/subkeys/blank", subkeys=dict(k=None))
        self.refused(self.root, "auth/token/lookup", "bad token", token=None)

    def test_deleting_a_folder_keeps_the_secret_of_its_name(self):
        self.root.write("sys/mounts/folders", type="kv")
        paths = ("folders/app", "cubbyhole/app", "secret/data/app")
        for path in paths:
            self.root.write(path + "/", data=dict(k="v"))
            self.assertEqual(self.root.ask("DELETE", path + "/")[0], 400)
        for folder in ("secret/delete", "secret/destroy"):
            self.refused(self.root, folder + "/app/", "ending in '/'", versions=[1])
        for path in paths:
            self.assert_has(path, data=dict(k="v"))
        self.assert_has("folders/?list=t", keys=["app"])

    def test_new_bound_claims_are_literal(self):
        self.root.write("sys/auth/claims", type="jwt")
        role, claims = "auth/claims/role/r", dict(bound_claims=dict(ref="v*"))
        self.root.write(role, user_claim="sub", bound_claims_type="glob", **claims)
        for body, kind in ((dict(token_ttl=5), "glob"), (claims, "string")):
            self.root.write(role, **body)
            self.assert_has(role, bound_claims_type=kind)

    def test_a_mount_keeps_its_settings(self):
        mount = "sys/mounts/kept"
        self.refused(self.root, mount, "max_versions", type="kv", options=dict(max_versions=50))
        self.root.write(mount + "2", type="kv-v2", options=dict(team="a"))
        self.assert_has(mount + "2/tune", options=dict(team="a", version="2"))
        self.root.write(mount, type="kv-v2", description="d", options=dict(type="kv-v2"),
                        config=dict(description="", force_no_cache=True))
        self.root.write(mount + "/tune", options=None, force_no_cache=False)
        self.assert_has(mount + "/tune", description="d", force_no_cache=True,
                        options=dict(type="kv-v2", version="2"))

    def test_the_mount_caps_the_ttl_of_a_secret_id(self):
        self.root.write("sys/auth/capped", type="approle", config=dict(max_lease_ttl=100))
        for ttl, granted in ((1000, 100), (50, 50), (0, 0)):
            self.root.write("auth/capped/role/r", secret_id_ttl=ttl)
            made = self.root.write("auth/capped/role/r/secret-id")
            self.assertEqual(made["secret_id_ttl"], granted)

    def test_an_undeleted_version_expires_again(self):
        for name, settings in (("a", "metadata/a"), ("b", "config")):
            self.root.write("expiring/data/" + name, data=dict(k="v"))
            self.root.write("expiring/" + settings, delete_version_after="1h")
            self.root.write("expiring/delete/" + name, versions=[1])
            self.root.write("expiring/undelete/" + name, versions=[1])
            self.assertTrue(self.root.read("expiring/data/" + name)["metadata"]["deletion_time"])

    def test_tune(self):
        tune = "sys/auth/short/tune"
        self.root.write("sys/auth/short", type="approle")
        self.root.write(tune, default_lease_ttl="10m", max_lease_ttl="1h", options=None,
                        listing_visibility="unauth", audit_non_hmac_request_keys=[""],
                        allowed_response_headers=[""])
        self.refused(self.root, tune, "not offered", allowed_response_headers=["", "0"])
        # This is how `vault auth tune -description=x` leaves the TTLs alone.
        self.root.write(tune, description="x", default_lease_ttl="", max_lease_ttl="")
        self.assert_has(tune, default_lease_ttl=600, max_lease_ttl=3600, description="x")
        login = self.root.approle("r", "short", token_policies="p")
        self.assertEqual(self.nobody.write("auth/short/login", **login)["lease_duration"], 600)
        self.root.write(tune, max_lease_ttl="system", listing_visibility="")
        self.assert_has(tune, max_lease_ttl=32 * 86400, listing_visibility="absent")

    def test_body_may_repeat_the_names_in_the_path(self):
        write = self.root.write
        write("sys/mounts/team/keys", type="transit", mount_point="team/keys/")
        write("team/keys/keys/k", name="k")
        sealed = write("team/keys/encrypt/k", name="k", plaintext="bQ==")["ciphertext"]
        self.assertEqual(write("team/keys/decrypt/k", name="k", ciphertext=sealed),
                         dict(plaintext="bQ=="))
        write("sys/auth/people", type="userpass", mount_point="people")
        write("auth/people/users/Ann", username="Ann", mount_point="people", password="pw")
        self.nobody.login("people/login/ann", username="ann", mount_point="people", password="pw")
        write("sys/mounts/plain", type="kv")
        write("plain/a", name="a", path="a")
        self.assertEqual(self.root.read("plain/a"), dict(name="a", path="a"))
        for field, value in (("name", "other"), ("name", "K"), ("mount_point", "k"), ("x", "k")):
            self.refused(self.root, "team/keys/encrypt/k", field + " is not offered",
                         plaintext="bQ==", **{field: value})

    def test_a_lowered_maximum_caps_renewals(self):
        def renewed(token):
            return token.write("auth/token/renew-self", increment="100h")["lease_duration"]

        self.root.write("sys/auth/lowered", type="approle")
        token, periodic = (
            self.nobody.login("lowered/login", **self.root.approle(
                name, "lowered", token_policies="p", **{field: "10h"}))
            for name, field in (("r", "token_ttl"), ("periodic", "token_period")))
        self.assertEqual([renewed(token), renewed(periodic)], [360000, 36000])
        self.root.write("auth/lowered/role/r", token_ttl="1h", token_max_ttl="2h")
        self.assertIn(renewed(token), range(3601, 7201))
        self.root.write("sys/auth/lowered/tune", max_lease_ttl="1h")
        self.assertIn(renewed(token), range(1, 3601))
        self.assertEqual(renewed(periodic), 3600)
        self.root.write("sys/auth/lowered/tune", max_lease_ttl="system")
        self.assertIn(renewed(token), range(3601, 7201))

    def test_renewals_follow_the_period_of_the_role(self):
        def renewed(token, **body):
            return token.write("auth/token/renew-self", **body)["lease_duration"]

        self.root.write("sys/auth/period", type="approle")
        token = self.nobody.login("period/login", **self.root.approle(
            "r", "period", token_policies="p", token_period="10h"))
        self.root.write("auth/period/role/r", token_period="1h")
        self.assertEqual(renewed(token), 3600)
        self.root.write("auth/period/role/r", token_period=0, token_ttl="2h", token_max_ttl="20h")
        self.assertEqual(renewed(token), 7200)
        self.assertIn(renewed(token, increment="100h"), range(36001, 72001))
        token = self.nobody.login("period/login", **self.root.approle(
            "later", "period", token_policies="p", token_ttl="10h"))
        self.root.write("auth/period/role/later", token_period="1h")
        self.assertEqual(renewed(token), 3600)
        self.root.write("auth/token/roles/period", token_period="10h", allowed_policies="p")
        token = self.root.login("token/create/period")
        self.root.write("auth/token/roles/period", token_explicit_max_ttl="1h")
        self.assertIn(renewed(token), range(1, 3601))

    def test_a_user_cannot_renew_a_removed_policy(self):
        self.root.write("sys/auth/staff", type="userpass")
        self.root.write("auth/staff/users/ann", password="secret", token_policies="Admin,p")
        token = self.nobody.login("staff/login/ann", password="secret")
        token.write("auth/token/renew-self")
        self.root.write("auth/staff/users/ann", token_policies="p")
        self.refused(token, "auth/token/renew-self", "policies have changed")

    def test_empty_token_policies_remove_the_policies(self):
        self.root.write("sys/auth/cleared", type="approle")
        role = "auth/cleared/role/r"
        for body in (dict(policies=["p"], token_policies=[]), dict(token_policies=None),
                     dict(token_policies=[], policies=["p"])):
            self.root.write(role, policies="p")
            self.root.write(role, **body)
            self.assertEqual(self.root.read(role)["token_policies"], [], body)

    def test_fields_that_are_not_offered_read_as_empty(self):
        public = ec.generate_private_key(ec.SECP256R1()).public_key().public_bytes(
            serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo).decode()
        self.root.write("sys/auth/jwt", type="jwt")
        self.root.write("sys/auth/k8s", type="kubernetes")
        for path, given, empty in (
                ("auth/jwt/config", dict(jwt_validation_pubkeys=[public]),
                 dict(oidc_client_id="", oidc_response_mode="", oidc_response_types=[],
                      provider_config={}, jwks_pairs=[])),
                ("auth/jwt/role/r", dict(user_claim="sub", bound_subject="s"),
                 dict(groups_claim="", max_age=0, oidc_scopes=None, verbose_oidc_logging=False)),
                ("auth/k8s/config", dict(kubernetes_host="https://127.0.0.1:1"),
                 dict(use_annotations_as_alias_metadata=False)),
                ("auth/k8s/role/r", dict(bound_service_account_names="a",
                                         bound_service_account_namespaces="a"),
                 dict(bound_service_account_namespace_selector=""))):
            self.root.write(path, **given)
            self.assert_has(path, **empty)
            self.root.write(path, **self.root.read(path))
        self.refused(self.root, "auth/jwt/role/r", "groups_claim", groups_claim="groups")
        self.assert_has("auth/jwt/role/r", allowed_redirect_uris=None)
        self.root.write("secret/data/authors", data=dict(k="v"))
        self.assert_has("secret/metadata/authors", last_updated_by=None)
        version = self.root.read("secret/metadata/authors")["versions"]["1"]
        self.assertEqual((version["created_by"], version["deleted_by"]), (None, None))

    def test_old_names_are_read_back(self):
        user = "auth/userpass/users/old"
        self.root.write(user, password="x", policies="a", ttl=5)
        self.assert_has(user, policies=["a"], token_policies=["a"], ttl=5, max_ttl="absent")
        self.root.write(user, token_policies="b")
        self.assert_has(user, policies="absent", token_policies=["b"], ttl=5)
        self.root.write("auth/approle/role/old", policies="a")
        self.assert_has("auth/approle/role/old", policies=["a"])
        self.assert_has("auth/approle/role/old/policies", policies=["a"], token_policies=["a"])
        self.root.write("auth/token/roles/old", period=5)
        self.assert_has("auth/token/roles/old", period=5, token_period=5, explicit_max_ttl=0)

    def test_sign_takes_no_hmac(self):
        self.root.write("transit/keys/ed", type="ed25519")
        self.refused(self.root, "transit/sign/ed", "hmac is not offered",
                     batch_input=[dict(input="YQ==", hmac="x")])

    def test_deleting_a_policy_adds_no_permission(self):
        self.root.write("secret/data/wide", data=dict(k="v"))
        self.root.native("PUT", "roles/ops",
                         grants=[dict(namespace="secret", prefix="", verbs=["reveal"])])
        self.root.write("sys/policy/ops", policy=rule("secret/data/narrow", "read"))
        login = self.root.approle("ops", token_policies="ops")
        before = self.nobody.login("approle/login", **login)
        self.root.must("DELETE", "sys/policy/ops")
        for token in (before, self.nobody.login("approle/login", **login)):
            self.assertEqual(token.status("secret/data/wide"), 403)

    def test_template_values_reach_no_other_path(self):
        self.root.write("sys/auth/teams", type="approle")
        team = "{{identity.entity.aliases.%s.metadata.team}}" % self.root.read(
            "sys/auth/teams")["accessor"]
        self.root.write("sys/policy/teams", policy=rule(f"own/{team}/c", "read") +
                        rule("all/*", "read") + rule(f"all/{team}/c", "deny"))
        for value, own in (("a", "read"), ("a/b", "deny"), ("a+b", "deny"), ("+", "deny"),
                           ("a*", "deny")):
            token = self.nobody.login("teams/login", **self.root.approle(
                "r", "teams", token_policies="teams", alias_metadata=dict(team=value)))
            paths = [f"own/{value}/c", f"all/{value}/c"]
            found = token.write("sys/capabilities-self", paths=paths)
            self.assertEqual([found[path] for path in paths], [[own], ["deny"]], value)

    def test_versions_in_one_batch(self):
        self.root.write("transit/keys/many")
        for _ in range(16):
            self.root.write("transit/keys/many/rotate")
        items = [dict(plaintext="YQ==", key_version=version) for version in range(1, 18)]
        done = self.root.write("transit/encrypt/many", batch_input=items[:16])["batch_results"]
        self.assertEqual([one["key_version"] for one in done], list(range(1, 17)))
        self.refused(self.root, "transit/encrypt/many", "16 key versions", batch_input=items)

    def test_work_of_policies_is_limited(self):
        self.root.write("sys/policy/large", policy="#" * 200000 + '\npath "kv/data/a" {\n'
                        'policy = "write"\nallowed_parameters = { data = [], list = ["a"] }\n}')
        token = self.root.login("token/create", policies="large")
        self.assertEqual(token.write("sys/capabilities-self", paths=["a"] * 100)["a"], ["deny"])
        self.refused(token, "sys/capabilities-self", "too many paths", paths=["a"] * 1000)
        self.refused(token, "kv/data/a", "not offered", data={}, list=["a"] * 1000)
        self.refused(token, "kv/data/a", "permission denied", data={}, list=["a"] * 1001)

    def test_walks_over_more_tokens_than_one_page(self):
        parent = self.root.login("token/create")
        with ThreadPoolExecutor(8) as pool:
            made = list(pool.map(lambda i: (self.root if i % 10 else parent).write(
                "auth/token/create", id="custom-%d" % i), range(560)))
        listed = self.root.must("LIST", "auth/token/accessors")["keys"]
        self.assertEqual(len(listed), len(set(listed)))
        self.assertLessEqual({one["accessor"] for one in made}, set(listed))
        for accessor in listed[:2] + listed[-10:]:
            found = self.root.write("auth/token/lookup-accessor", accessor=accessor)
            self.assertEqual(found["accessor"], accessor)
        self.refused(self.root, "auth/token/revoke-accessor", "invalid accessor", accessor="x" * 24)
        self.root.write("auth/token/revoke-orphan", token=parent.token)
        self.assertEqual(parent.status(SELF), 403)
        for child in made[::10]:
            self.assertTrue(Client(self.root.port, child["client_token"]).read(SELF)["orphan"])


# Backups of transit keys: many versions, concurrent requests, and settings from Vault.


def create_key(vault):
    vault.write("transit/keys/k", exportable=True, allow_plaintext_backup=True)


def read_backup(vault, name):
    return json.loads(base64.b64decode(vault.read("transit/backup/" + name)["backup"]))


def restore(vault, name, **policy):
    backup = read_backup(vault, "k")
    backup["policy"].update(policy)
    return vault.ask("PUT", "transit/restore/" + name, {"backup": b64(json.dumps(backup))})[0]


@confman_only
@pytest.mark.parametrize("kind", ["ecdsa-p256", "ed25519", "rsa-2048"])
def test_a_transit_key_with_many_versions_survives_a_backup(kind):
    def export_one_by_one(name, what):
        return {str(v): vault.read(f"transit/export/{what}/{name}/{v}")["keys"][str(v)]
                for v in range(1, 7)}

    with contextlib.closing(Confman()) as vault:
        vault.write("transit/keys/k", type=kind, exportable=True, allow_plaintext_backup=True)
        for _ in range(5):
            vault.write("transit/keys/k/rotate")
        threads = thread_names(vault.node).count("confman-vault")
        backup = vault.read("transit/backup/k")["backup"]
        vault.write("transit/restore/copy", backup=backup)
        assert thread_names(vault.node).count("confman-vault") > threads
        for what in "signing-key", "public-key", "hmac-key":
            assert vault.read(f"transit/export/{what}/copy")["keys"] == export_one_by_one("k", what)

        damaged = json.loads(base64.b64decode(backup))
        damaged["policy"]["keys"]["6"].update(key="", ec_d="x", rsa_key={})
        status, answer = vault.ask("PUT", "transit/restore/bad",
                                   {"backup": b64(json.dumps(damaged))})
        assert status == 400 and "version 6" in answer["errors"][0]
        assert vault.status("transit/keys/bad") == 404


@confman_only
def test_a_restore_keeps_or_refuses_restrictions():
    with contextlib.closing(Confman()) as vault:
        create_key(vault)
        assert restore(vault, "a", version_template="x{{version}}:") == 400
        assert restore(vault, "a", soft_deleted=True) == 400
        for name, allowed in ("fixed", False), ("free", True):
            assert restore(vault, name, Imported=True, AllowImportedKeyRotation=allowed) == 204
            assert read_backup(vault, name)["policy"]["AllowImportedKeyRotation"] == allowed
            assert vault.ask("PUT", f"transit/keys/{name}/rotate")[0] == (204 if allowed else 500)
            key = vault.read("transit/keys/" + name)
            assert (key["latest_version"], key["imported_key"]) == (1 + allowed, not allowed)


@confman_only
def test_a_restore_warns_that_it_omits_a_certificate_chain():
    with contextlib.closing(Confman()) as vault:
        create_key(vault)
        backup = read_backup(vault, "k")
        backup["policy"]["keys"]["1"]["certificate_chain"] = ["AAAA"]
        answer = vault.write("transit/restore/copy", backup=b64(json.dumps(backup)))
        assert "certificate chain of version 1" in answer["warnings"][0]


@confman_only
def test_a_backup_above_the_request_limit_has_a_warning():
    with contextlib.closing(Confman(args=["--request-bytes-max", "16384"])) as vault:
        create_key(vault)
        assert not vault.ask("GET", "transit/backup/k")[1]["warnings"]
        for _ in range(30):
            vault.write("transit/keys/k/rotate")
        assert "--request-bytes-max" in vault.ask("GET", "transit/backup/k")[1]["warnings"][0]


@confman_only
def test_concurrent_backups_write_the_key_once():
    with (contextlib.closing(Confman(args=["--election-timeout-ms", "50000"])) as vault,
          ThreadPoolExecutor(4) as pool):
        create_key(vault)
        before = vault.native("GET", "status")["revision"]
        with hung_disk(vault.node):
            backups = [pool.submit(read_backup, vault, "k") for _ in range(4)]
            wait_until(
                lambda: b"\netcd_server_proposals_pending 4\n" in vault.node.rest.ask(
                    "GET", "/metrics").body, 60, "all are proposed")
        assert [b.result()["policy"]["latest_version"] for b in backups] == [1] * 4
        assert vault.native("GET", "status")["revision"] == before + 1


@pytest.mark.cluster
@pytest.mark.check
class VaultHealthTest(unittest.TestCase):
    """Vault's sys/health at a member that cannot serve requests."""

    def test_it_follows_the_quorum(self):
        cluster, port = Cluster(2), free_port()
        for member in cluster.members.values():
            self.addCleanup(member.close)
        first, second = cluster.members.values()
        first.args = ["--vault-listen", "127.0.0.1:%d" % port,
                      "--seal-key-file", make_key(self.enterContext(tempfile.TemporaryDirectory()))]
        health = "http://127.0.0.1:%d/v1/sys/health" % port
        first.start()
        wait_until(lambda: connects(port) and first.status(), 60, "the member runs")
        self.assertEqual(curl(health).status, 474)
        self.assertEqual(curl(health + "?haunhealthycode=299").status, 299)
        second.start()
        wait_until(lambda: curl(health).status == 200, 60, "it has a leader")
        second.kill()
        wait_until(lambda: curl(health).status == 474, 60, "it has lost its leader")
