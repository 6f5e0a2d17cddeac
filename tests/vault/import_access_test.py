"""An import from Vault gives no role more access than it had; AppRole names ignore case.

import_differential.py checks the former against a real Vault."""
import json
import subprocess
import unittest
from urllib.parse import unquote

import pytest

from lib.node import confman_bin, wait_until
from lib.release import RELEASES
from lib.sink_targets import Web
from lib.vault_servers import Confman

ROLE = "auth/approle/role/"
ALIAS = "{{identity.entity.aliases.auth_approle_1234abcd.metadata.role_name}}"


def rule(path, *capabilities, more=""):
    return 'path "%s" { capabilities = %s\n%s }\n' % (path, json.dumps(capabilities), more)


class Source(Web):
    """Serves `paths`, and lists their folders. A number is an HTTP status."""

    def __init__(self):
        super().__init__()
        self.paths = {"sys/mounts": {}, "sys/auth": {
            name + "/": dict(type=name, config={}) for name in ("approle", "token", "jwt")}}
        self.policy("wide", rule("secret/data/app/*", "read", "update"))

    def policy(self, name, text):
        self.paths["sys/policies/acl/" + name] = dict(policy=text)

    def approle(self, name, *policies, **fields):
        self.paths[ROLE + name] = dict(token_policies=policies, bind_secret_id=True, **fields)
        self.paths[ROLE + name + "/role-id"] = dict(role_id="id-" + name)

    def answer(self, request, body):
        path, _, query = unquote(request.path)[len("/v1/"):].partition("?")
        data = self.paths.get(path, 404)
        if query == "list=true" and data == 404:
            keys = {p[len(path):].split("/")[0] for p in self.paths if p.startswith(path)}
            data = dict(keys=sorted(keys)) if keys else 404
        return (data, dict(errors=[])) if isinstance(data, int) else (200, dict(data=data))


class ImportCase(unittest.TestCase):
    def setUp(self):
        self.source, self.target = self.enterContext(Source()), Confman()
        self.addCleanup(self.target.close)

    def run_import(self, *more):
        return subprocess.run(
            [confman_bin(), "secret", "import", "--from-vault", self.source.url, "--endpoint",
             self.target.node.endpoint, "--user", "root:pw", *more],
            check=False, text=True, env=dict(VAULT_TOKEN="t"), capture_output=True).stdout


class ImportAccessTest(ImportCase):
    def check(self, outcomes):
        """Maps each role to None if it must arrive, or else to a part of the reason."""
        planned, done = (json.loads(self.run_import("--output", "json", *more))["left_behind"]
                         for more in (["--dry-run"], []))
        self.assertEqual(planned, done)
        for name, reason in outcomes.items():
            path = name if "/" in name else ROLE + name
            with self.subTest(name):
                self.assertEqual(self.target.status(path), 404 if reason else 200, done.get(path))
                self.assertIn(reason or "", done.get(path, ""))
        return done

    def test_a_role_needs_every_policy_with_its_meaning(self):
        self.target.write("sys/policy/edited", policy=rule("secret/*", "read"))
        self.target.write("sys/policy/local", policy=rule("secret/*", "read"))
        cases = {
            "unsupported": (rule("x/{{identity.entity.metadata.a}}", "deny"), "was left behind"),
            "edited": ("# nothing", "was left behind"),
            "entity": (rule("kv/{{identity.entity.name}}", "read"), "other IDs and names"),
            "entity-deny": (rule("secret/data/app/{{identity.entity.name}}", "deny"), "restrict"),
            "narrower": (rule("secret/data/app/" + ALIAS, "read"), "may restrict"),
            "additive": (rule("secret/data/own/" + ALIAS, "read"), None),
            "alias-deny": (rule("secret/data/app/" + ALIAS, "deny"), None),
            "unserved": (rule("identity/entity/id/{{identity.entity.id}}", "read"), None),
            "typed": (rule("kv/a", "update", more="allowed_parameters = { n = [1] }"), "strictly"),
            "capital": (rule("kv/a", "update", more='required_parameters = ["N"]'), "strictly"),
            "texts": (rule("kv/a", "update", more='allowed_parameters = { n = ["a*"] }'), None),
            "importer": (rule("sys/import/*", "update", "sudo"), "sys/import/"),
        }
        for name, (text, _) in cases.items():
            self.source.policy(name, text)
        self.source.paths["sys/policies/acl/hidden"] = 403
        outcomes = dict({name: reason for name, (_, reason) in cases.items()}, missing=None,
                        hidden="was left behind", local="not in Vault", root="everything")
        for name in outcomes:
            self.source.approle(name, "wide", name)
        self.check(outcomes)

    def test_a_dry_run_and_a_repeated_import_agree_with_the_import(self):
        self.source.approle("a", "wide", "Other", "wide", token_bound_cidrs=["10.0.0.0/8", "::1"])
        for name, most in dict(plain=0, tuned=3).items():
            self.source.paths["sys/mounts"][name + "/"] = dict(
                type="kv", options=dict(version="2"), config={})
            self.source.paths[name + "/config"] = dict(max_versions=most)
        planned = self.run_import("--dry-run")
        self.assertIn("settings: 0 created, 1 updated, 1 unchanged", planned)
        self.assertEqual(self.run_import() + "This was a dry run: nothing was written.\n",
                         planned.replace("In auth/jwt/ (1):\n", ""))
        self.source.paths[ROLE + "a"]["token_bound_cidrs"].reverse()
        self.assertIn("roles: 0 created, 0 updated, 1 unchanged", self.run_import())
        for policies in ["wide"], ["wide", "other", "more"]:
            self.source.paths[ROLE + "a"]["token_policies"] = policies
            self.assertIn("roles: 0 created, 1 updated", self.run_import())

    def test_the_default_policy_counts(self):
        self.source.policy("default", rule("x/{{identity.groups.names.a.id}}", "deny"))
        self.source.approle("with", "wide")
        self.source.approle("without", "wide", token_no_default_policy=True)
        self.check({"with": "its policy default", "without": None})

    def test_policies_never_join_roles(self):
        self.target.native("PUT", "projects/shop")
        for name in "Ops", "dev":
            self.target.native("PUT", "roles/" + name, grants=[])
        for name in "ops", "owner@shop":
            self.source.policy(name, rule("secret/*", "read"))
        for name, policy in dict(a="ops", b="owner@shop", c="dev", d="wide").items():
            self.source.approle(name, policy)
        self.source.paths["auth/token/roles/glob"] = dict(allowed_policies_glob=["d*"])
        self.source.paths["auth/token/roles/safe"] = dict(allowed_policies_glob=["w*"])
        self.check({"sys/policies/acl/ops": "role Ops", "a": "ops", "b": "owner@shop", "d": None,
                    "sys/policies/acl/owner@shop": "role owner@shop", "c": "role dev",
                    "auth/token/roles/glob": "role dev", "auth/token/roles/safe": None})

    def test_no_role_reaches_what_confman_has_of_its_own(self):
        self.target.write("secret/data/app/own", data=dict(k="v"))
        self.target.write("sys/mounts/first", type="kv")
        self.target.write("sys/remount", **{"from": "first", "to": "moved"})
        self.target.write("transit/keys/own")
        self.target.write(ROLE + "own")
        self.target.native("PUT", "projects/shop")
        cases = {"secret": (rule("secret/+/app/*", "read"), "secret/app/own"),
                 "beside": (rule("secret/data/other/*", "read"), None),
                 "project": (rule("shop/data/prod/*", "read"), "shop/"),
                 "mount": (rule("moved/*", "read"), "moved/"),
                 "key": (rule("transit/decrypt/+", "update"), "transit/"),
                 "login": (rule(ROLE + "OWN/secret-id", "update"), ROLE + "own"),
                 "admin": (rule("sys/policies/*", "update"), "hand out")}
        for name, (text, _) in cases.items():
            self.source.policy(name, text)
            self.source.approle(name, name)
        self.check({name: reason for name, (_, reason) in cases.items()})

    def test_restrictions_of_logins_arrive_or_keep_the_role_out(self):
        limits = dict(token_bound_cidrs=["10.0.0.0/8"], secret_id_num_uses=2, token_max_ttl=60)
        self.source.approle("limited", "wide", **limits)
        self.source.approle("unknown", "wide", bound_to_something=True)
        self.source.policy("less", rule("secret/data/app/a", "read"))
        self.source.policy("more", rule("secret/data/b", "read"))
        self.source.paths["identity/group/id/g"] = dict(policies=["less"])
        for name, entity in dict(off=dict(disabled=True), member=dict(group_ids=["g"]),
                                 extended=dict(policies=["more"])).items():
            self.source.approle(name, "wide")
            self.source.paths["identity/entity/id/" + name] = dict(entity, aliases=[
                dict(mount_path="auth/approle/", mount_type="approle", name="id-" + name)])
        self.source.paths.update({
            "sys/mounts/auth/approle/tune": dict(max_lease_ttl=900, default_lease_ttl=900),
            "auth/jwt/role/ci": dict(user_claim="sub", role_type="jwt", bound_subject="a"),
            "identity/mfa/login-enforcement/m": dict(auth_method_types=["jwt"])})
        self.check({"limited": None, "unknown": "bound_to_something", "off": "disabled",
                    "member": "secret/data/app/a", "extended": None, "auth/jwt/role/ci": "MFA"})
        arrived = self.target.read(ROLE + "limited")
        self.assertEqual({name: arrived[name] for name in limits}, limits)
        self.assertEqual(self.target.read("sys/auth/approle/tune")["max_lease_ttl"], 900)

    def test_unknown_restrictions_keep_roles_out(self):
        self.target.write("sys/auth/jwt", type="jwt")
        self.target.write("sys/auth/approle/tune", max_lease_ttl=9000)
        self.source.paths["sys/auth"]["approle/"]["config"]["max_lease_ttl"] = 60
        self.source.approle("a", "wide")
        self.source.paths.update({"identity/entity/id/": 403, "auth/token/roles/t": {}})
        self.check({"a": "sys/auth/approle/tune", "auth/token/roles/t": "cannot read"})

    def test_browser_logins_are_referred_to_single_sign_on(self):
        self.source.paths["sys/auth"]["oidc/"] = dict(type="oidc", config={})
        self.source.paths.update({
            "auth/oidc/config": dict(oidc_client_id="vault"),
            "auth/oidc/role/dev": dict(user_claim="sub", role_type="oidc")})
        left = self.check({"auth/oidc/role/dev": "single sign-on"})
        self.assertIn("oidc-issuer", left["auth/oidc/config"])
        self.assertIn("write it again", left["auth/jwt/config"])

    def test_an_unrelated_role_of_the_same_name_is_a_conflict(self):
        old = self.target.approle("web", token_policies="wide")
        self.source.approle("web", "wide")
        self.assertIn("In auth/approle/ (1):\n  auth/approle/role/web: it differs in confman",
                      self.run_import("--dry-run"))
        self.assertIn("roles: 0 created, 1 updated", self.run_import("--overwrite"))
        self.assertEqual(
            self.target.ask("PUT", "auth/approle/login", dict(old, role_id="id-web"))[0], 400)
        self.assertIn("roles: 0 created, 0 updated, 1 unchanged", self.run_import())


class AppRoleCaseTest(unittest.TestCase):
    @pytest.mark.soak
    @pytest.mark.old_release
    def test_names_ignore_case_and_existing_twins_stay_apart(self):
        with RELEASES["0.2"].running():
            root = Confman()
        self.addCleanup(root.close)

        def role_id(name):
            return root.read(ROLE + name + "/role-id")["role_id"]
        ids = {name: root.approle(name)["role_id"] for name in ("twin", "Twin", "Shop-Web")}
        self.assertEqual(root.status(ROLE + "shop-web"), 404)
        root.node.stop()
        root.node.start()
        wait_until(lambda: root.status(ROLE + "shop-web") == 200, 30, "the version rises")
        root.login("approle/login", **root.approle("SHOP-WEB", token_policies="p"))
        self.assertEqual({name: role_id(name) for name in ids}, ids)
        self.assertEqual(len(set(ids.values())), 3)
        self.assertEqual(root.status(ROLE + "TWIN"), 404)
        root.native("PUT", "users/shop-web", roles=[])
        self.assertEqual(root.status(ROLE + "shop-web"), 404)

    def test_another_spelling_evades_no_rule(self):
        root = Confman()
        self.addCleanup(root.close)
        for name in "admin", "web":
            root.write(ROLE + name)
        for text, statuses in (
                (rule(ROLE + "*", "update") + rule(ROLE + "admin/*", "deny"),
                 dict(admin=403, Admin=403, Web=200)),
                (rule(ROLE + "*", "update") + rule(ROLE + "admin/*", "read"), dict(Admin=403)),
                (rule(ROLE + "*", "read") + rule(ROLE + "Web/secret-id", "update"),
                 dict(Web=200, web=403))):
            root.write("sys/policy/p", policy=text)
            job = root.login("token/create", policies=["p"])
            self.assertEqual({name: job.ask("PUT", ROLE + name + "/secret-id", {})[0]
                              for name in statuses}, statuses)


class RepeatedImportTest(ImportCase):
    """A repeated import copies what changed in Vault, and never undoes a change in confman."""

    def left(self, *more: str) -> dict[str, str]:
        return dict(json.loads(self.run_import("--output", "json", *more))["left_behind"])

    def text(self, policy: str) -> str:
        return str(self.target.read("sys/policies/acl/" + policy)["policy"])

    def test_unedited_items_are_updated(self) -> None:
        self.source.approle("app", "wide", token_ttl=60)
        self.source.paths["sys/auth"]["approle/"]["config"] = {"max_lease_ttl": 900}
        self.assertEqual(set(self.left()), {"auth/jwt/config"})
        narrow = rule("secret/data/app/*", "read")
        self.source.policy("wide", narrow)
        self.source.approle("app", "wide", token_ttl=30)
        self.source.paths["sys/auth"]["approle/"]["config"] = {"max_lease_ttl": 600}
        self.assertEqual(set(self.left("--dry-run")), {"auth/jwt/config"})
        self.assertNotEqual(self.text("wide"), narrow)
        self.assertEqual(set(self.left()), {"auth/jwt/config"})
        self.assertEqual(self.text("wide"), narrow)
        self.assertEqual(self.target.read(ROLE + "app")["token_ttl"], 30)
        self.assertEqual(self.target.read("sys/auth/approle/tune")["max_lease_ttl"], 600)

    def test_changes_and_deletions_here_are_kept(self) -> None:
        for name in "edited", "deleted":
            self.source.policy(name, rule("secret/data/a", "read"))
            self.source.approle(name, "wide")
        self.source.paths["sys/mounts"] = {"secret/": {"type": "kv", "options": {"version": "2"}}}
        self.source.paths.update({
            "secret/config": {}, "secret/data/a": {"data": {"k": "v"}},
            "secret/metadata/a": {"current_version": 1, "versions": {"1": {}}}})
        self.left()
        self.assertEqual(self.target.status("secret/data/a"), 200)
        self.target.write("sys/policy/edited", policy="# nothing")
        self.target.write(ROLE + "edited", token_policies="default")
        gone = ("sys/policies/acl/deleted", ROLE + "deleted", "sys/auth/jwt", "sys/mounts/secret")
        for path in gone:
            self.target.must("DELETE", path)
        for _ in range(2):
            left = self.left()
            for path in gone:
                self.assertIn("deleted in confman", left[path])
            for path in "sys/policies/acl/edited", ROLE + "edited":
                self.assertIn("changed in confman", left[path])
        self.assertEqual(self.text("edited"), "# nothing")
        self.assertEqual([self.target.status(p) for p in (*gone[:2], "secret/data/a")], [404] * 3)
        self.left("--overwrite", "--yes")
        self.assertEqual(set(self.left()), {"auth/jwt/config"})
        self.assertEqual([self.target.status(p) for p in (*gone[:2], "secret/data/a")], [200] * 3)

    def test_a_policy_deleted_before_any_record_stays_deleted(self) -> None:
        self.target.write("sys/policy/wide", policy="# old")
        self.target.must("DELETE", "sys/policy/wide")
        self.assertIn("deleted in confman", self.left()["sys/policies/acl/wide"])

    def test_an_update_reaches_no_secret_of_confman(self) -> None:
        self.left()
        for path in "own", "app/own":
            self.target.write("secret/data/" + path, data={"k": "v"})
        self.source.policy("wide", rule("secret/data/*", "read"))
        self.assertIn("gives access to secret/own", self.left()["sys/policies/acl/wide"])
        self.source.policy("wide", rule("secret/data/app/*", "read"))
        self.assertNotIn("sys/policies/acl/wide", self.left())

    def test_what_vault_has_deleted_is_named(self) -> None:
        self.source.approle("app", "wide")
        self.left()
        for path in ROLE + "app", ROLE + "app/role-id":
            del self.source.paths[path]
        self.assertIn("deleted in Vault", self.left()[ROLE + "app"])
        self.target.must("DELETE", ROLE + "app")
        self.assertNotIn(ROLE + "app", self.left())
