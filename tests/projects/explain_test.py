"""can-i, who-can, the text of refusals and `role get` agree with what really happens."""
import os
import pty
import subprocess
from urllib.parse import urlencode

import pytest

from lib.events import read_until
from lib.http_client import b64
from lib.node import confman_bin, confman_only, free_port
from lib.projects import FLAG, ProjectTest, Team, add_user

SECRET = dict(resource="prod/db", namespace="shop")


def add_holder(root, name, **role):
    """Adds a user with a role of the same name, and returns the user's token."""
    add_user(root, name)
    root.put("roles/" + name, role)
    root.put("users/" + name, dict(roles=[name]))
    return root.login(name)


class VaultTest(ProjectTest):
    @classmethod
    def setUpClass(cls):
        cls.args += ("--vault-listen", "127.0.0.1:%d" % free_port())
        super().setUpClass()
        cls.vault = cls.node.vault_api.using(token=cls.root.login("root"))


@confman_only
class WhoCan(VaultTest):
    args = ("--oidc-issuer", "http://127.0.0.1:1", "--oidc-client-id", "confman", "--oidc-map",
            "groups=leads:approver@shop,groups=guests:viewer@shop,groups=gone:missing,"
            "groups=admins:root,groups=audit:audit")

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.root.put("secrets/prod/db?namespace=shop", dict(data=dict(password="x")))
        cls.policy("audit", "shop/data/prod/*", "read")
        cls.policy("viewer@shop", "shop/data/prod/*", "read")
        cls.audit = add_holder(cls.root, "audit", grants=[])

    @classmethod
    def policy(cls, name, path, capability):
        cls.vault.put("sys/policies/acl/" + name,
                      dict(policy='path "%s" { capabilities = ["%s"] }' % (path, capability)))

    def can(self, user, verb, asker=None, **query):
        return (asker or self.root).get("can-i?" + urlencode(dict(query, user=user, verb=verb)))

    def who(self, verb, **query):
        """Returns the subjects by type and name, after comparing the users with can-i."""
        answer = self.root.get("who-can?" + urlencode(dict(query, verb=verb)))
        found = {(s.pop("type"), s.pop("name")): s for s in answer["subjects"]}
        users = {name: s for (kind, name), s in found.items() if kind in ("user", "account", "key")}
        # An account without a credential has permissions, but nobody can use them.
        for user in {u["name"] for u in self.root.get("users")["users"]} - {"service:keyless"}:
            single = self.can(user, verb, **query)
            if single["allowed"] or single["decided_by"] == "guard":
                self.assertLessEqual(users.pop(user).items(), single.items())
        self.assertEqual(users, {})
        return found

    def test_a_vault_path_names_the_project_role_that_allows_it(self):
        add_user(self.root, "sre")
        for name in "one", "two":
            self.root.put("projects/" + name, {})
            self.root.post("projects/%s/members" % name, dict(user="sre", role="approver"))
        answer = self.can("sre", "read", kind="vault", resource="two/data/dev/db")
        self.assertEqual([answer[field] for field in ("allowed", "decided_by", "names")],
                         [True, "role", ["approver@two"]])

    def test_a_policy_with_the_name_of_a_role(self):
        self.vault.get("shop/data/prod/db", token=self.audit)
        self.root.expect(403, "GET", "secrets/prod/db?namespace=shop", token=self.audit)
        answer = self.can("audit", "reveal", **SECRET)
        self.assertEqual([answer[field] for field in ("allowed", "api", "decided_by", "names")],
                         [True, "vault", "policy", ["audit"]])
        self.assertFalse(self.can("audit", "write", **SECRET)["allowed"])

    def test_a_userpass_login_writes_through_a_moved_mount(self):
        add_user(self.root, "Pat")
        self.vault.post("sys/mounts/old", dict(type="kv", options=dict(version="1")))
        self.vault.post("sys/remount", {"from": "old", "to": "new/place"})
        self.policy("writer", "new/place/*", "create")
        self.vault.post("auth/userpass/users/pat", dict(password="pw", policies="writer"))
        found = self.who("write", resource="a", namespace="old")
        self.assertIn("auth/userpass", found["user", "Pat"]["reason"])
        self.assertEqual(found["login_role", "userpass/pat"]["names"], ["writer"])
        login = self.vault.post("auth/userpass/login/pat", dict(password="pw"))["auth"]
        self.vault.post("new/place/a", dict(b="c"), token=login["client_token"])
        self.root.get("secrets/a?namespace=old")

    def test_a_raw_write_passes_a_guard_without_refuse_raw(self):
        token = add_holder(self.root, "raw", grants=[
            dict(environment="dev", prefix="open/", verbs=["write"])])
        put = dict(key=b64("confman/config/dev/open/a"), value=b64("1"))
        for refuse_raw in False, True:
            self.root.put("guards/open/", dict(approvals=1, refuse_raw=refuse_raw))
            found = self.who("put", resource="open/a", environment="dev")["user", "raw"]
            self.assertEqual(self.root.ask("POST", "/v3/kv/put", put, token=token).status == 200,
                             found["allowed"])
            self.assertEqual(found.get("api"), None if refuse_raw else "etcd")
            self.assertIn('guard "open/" refuses it', found["reason"])

    def test_every_type_of_subject_is_listed(self):
        def token(**fields):
            return self.vault.post("auth/token/create", fields)["auth"]
        for name in "on", "off", "keyless":
            self.root.put("service-accounts/" + name, dict(roles=["audit"]))
        for name in "on", "off":
            self.root.post("service-accounts/%s?action=key" % name, {})
        self.root.put("service-accounts/off", dict(roles=["audit"], disabled=True))
        self.vault.post("sys/auth/ci", dict(type="jwt"))
        for name in "audit", "default":
            self.vault.post("auth/approle/role/" + name, dict(token_policies=[name]))
            self.vault.post("auth/ci/role/" + name, dict(
                token_policies=[name], role_type="jwt", user_claim="sub", bound_subject="a"))
        self.policy("closed", "shop/data/prod/db", "deny")
        live, revoked = token(policies=["audit"], display_name="job"), token(policies=["audit"])
        denied = token(policies=["audit", "closed"])
        owners = self.vault.post("auth/token/create", {}, token=self.shop.tokens["owner"])["auth"]
        self.vault.post("auth/token/revoke", dict(token=revoked["client_token"]))
        found = self.who("reveal", **SECRET)
        self.assertEqual({subject: s["names"] for subject, s in found.items()}, {
            ("user", "root"): ["root"], ("user", "audit"): ["audit"],
            ("user", "shop-approver"): ["approver@shop"], ("user", "shop-owner"): ["owner@shop"],
            ("group", "groups=leads"): ["approver@shop"], ("group", "groups=admins"): ["root"],
            ("group", "groups=audit"): ["audit"], ("account", "service:on"): ["audit"],
            ("key", "service:shop--prod"): ["app-prod@shop"],
            ("login_role", "approle/audit"): ["audit"], ("login_role", "ci/audit"): ["audit"],
            ("token", live["accessor"]): ["audit"], ("token", owners["accessor"]): ["owner@shop"]})
        for status, auth in (200, live), (200, owners), (403, denied), (403, revoked):
            self.vault.expect(status, "GET", "shop/data/prod/db", token=auth["client_token"])
        printed = self.node.cli.must("who-can", "reveal", "prod/db", "--namespace", "shop",
                                     token=self.shop.tokens["owner"])
        self.assertIn("token\t%s\tyes\tthrough Vault's API" % live["accessor"], printed)
        self.assertIn("token-job", printed)
        self.assertNotIn(live["client_token"], printed)
        # A token with policies of its own works only at Vault's API.
        found = self.who("read", resource="shop/a", environment="dev")
        self.assertEqual([name for kind, name in found if kind == "token"], [owners["accessor"]])

    def test_the_roles_of_a_project(self):
        def members(verb, **query):
            return {name.split("-")[-1]: s["allowed"] for (_, name), s in
                    self.who(verb, **query).items() if "shop-" in name}
        config = dict(resource="shop/a", environment="prod")
        self.assertEqual(members("put", **config), dict(approver=False, owner=False))
        self.assertEqual(members("approve", **config), dict(approver=True, owner=True))
        self.assertEqual(members("approve", resource="shop/a", environment="dev"),
                         dict(developer=True, approver=True, owner=True))
        self.assertEqual(members("manage", kind="project", resource="shop"), dict(owner=True))
        self.assertEqual(self.who("put", **config)["group", "groups=leads"]["names"],
                         ["project:shop"])
        self.assertTrue(self.can("shop-viewer", "read", kind="project", resource="shop")["allowed"])
        self.assertIn("draft", self.root.get("can-i?user=shop-developer&verb=put&resource=shop/a"
                                             "&environment=prod")["remedy"])
        self.assertIn("member add shop USER --as developer",
                      self.can("shop-viewer", "propose", **config)["remedy"])

    def test_who_may_ask(self):
        Team(self.root, "other", environments=["dev"], review=[])
        own = ("reveal&resource=a&namespace=shop", "read&resource=shop.a&kind=flag",
               "write&resource=shop&services=dev", "manage&resource=shop&kind=project")
        foreign = ("reveal&resource=a&namespace=other", "read&resource=shopping/a",
                   "read&resource=other&services=dev", "admin&resource=shop.a&kind=flag",
                   "read&resource=missing&kind=project", "read&resource=shop/a&kind=key",
                   "read&resource=other/data/a&kind=vault", "read&resource=shop/config&kind=vault",
                   "delete&resource=shop/data/a&kind=vault", "read&resource=sys/mounts&kind=vault")
        for role, client in self.shop.rest.items():
            for question in own + foreign:
                for path, roles in (("who-can?", ("approver", "owner")),
                                    ("can-i?user=root&", ("owner",))):
                    client.expect(200 if role in roles and question in own else 403, "GET",
                                  path + "verb=" + question)
        answer = self.can("other-owner", "reveal", self.shop.rest["owner"], **SECRET)
        self.assertNotIn("owner@other", str(answer))

    def test_an_owner_asks_about_a_path_of_her_mount(self):
        def names(question):
            return {s["name"] for s in owner.get("who-can?verb=" + question)["subjects"]}

        owner, path = self.shop.rest["owner"], "read&resource=shop/data/prod/db&kind=vault"
        self.assertIn("audit", names(path))
        self.assertLessEqual(names(path), names("reveal&resource=prod/db&namespace=shop"))
        self.assertIn("audit", self.node.cli.must(
            "who-can", "read", "shop/data/prod/db", "--kind", "vault", "--project", "shop",
            env=dict(CONFMAN_TOKEN=self.shop.tokens["owner"])))
        self.shop.rest["developer"].expect(403, "GET", "who-can?verb=" + path)
        owner.expect(403, "GET", "can-i?user=policy:audit&verb=" + path)

    def test_bad_questions(self):
        for status, query in ((400, "verb=read&resource=a&user=root"), (400, "verb=fly&resource=a"),
                              (400, "verb=read&resource=a&environment=a/b"),
                              (400, "verb=read&resource=nowhere/a&kind=vault"),
                              (404, "verb=read&resource=missing&kind=project")):
            self.root.expect(status, "GET", "who-can?" + query)


@confman_only
@pytest.mark.check
class LongList(VaultTest):
    def test_the_list_is_truncated(self):
        token = self.vault.post("auth/token/create", {})["auth"]
        stored = self.root.post("/v3/kv/range", dict(
            key=b64("confman/token/"), range_end=b64("confman/token0")))["kvs"][0]
        for page in range(200):
            self.root.post("/v3/kv/txn", dict(success=[dict(request_put=dict(
                key=b64("confman/token/%064x" % (page * 100 + i)), value=stored["value"]))
                for i in range(100)]))
        answer = self.root.get("who-can?verb=read&resource=a")
        self.assertEqual((len(answer["subjects"]), answer["truncated"]), (20000, True))
        self.assertEqual(answer["subjects"][-1]["name"], token["accessor"])


@confman_only
class Refusals(ProjectTest):
    INHERITED = "permission denied: web needs read on web/%s in default, which prod inherits from"

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.root.set_config("web/a", 1)
        cls.root.put("flags/web-a", FLAG)
        cls.token = add_holder(cls.root, "web", grants=[
            dict(environment="prod", prefix="web/", verbs=["read"])])
        cls.web = cls.root.using(token=cls.token)

    def denied(self, client, *request):
        return self.refused(403, "permission_denied", client, *request)

    def test_each_native_api_names_the_grant(self):
        expected = self.INHERITED % "a"
        self.assertEqual(self.denied(self.web, "GET", "config/web/a?environment=prod"), expected)
        self.assertEqual(self.node.grpc.using(token=self.token).refusal(
            "Configs/Get", key="web/a", environment="prod"), ("PERMISSION_DENIED", expected))
        self.assertIn(expected, self.web.ask("POST", "/mcp", dict(
            jsonrpc="2.0", id=1, method="tools/call",
            params=dict(name="read_config", arguments=dict(key="web/a", environment="prod")))).text)
        for query, text in (("prefix=web/&environment=prod", self.INHERITED % ""),
                            ("topic=services&service=db", "needs read on the service db")):
            events = read_until(self.node.url + "/v1/subscribe?" + query, b'denied"',
                                dict(authorization="Bearer " + self.token))
            self.assertIn(text, events.text)
        self.assertIn(self.INHERITED % "", self.node.cli.expect(
            1, "run", "--prefix", "web/", "-e", "prod", "--", "true", token=self.token).stderr)

    def test_compatible_apis_keep_their_text(self):
        self.assertEqual(self.node.etcd.using(token=self.token).refusal("Range", key=b"a"),
                         ("PERMISSION_DENIED", "etcdserver: permission denied"))
        self.assertEqual(self.web.ask("GET", "vault/secret/data/a").json["errors"],
                         ["1 error occurred:\n\t* permission denied\n\n"])

    def test_each_kind_of_grant(self):
        for needs, *request in (
                ("put on web/a in prod", "PUT", "config/web/a?environment=prod", dict(value=1)),
                ("delete on web-a in default", "DELETE", "flags/web-a"),
                ("put on b in dev", "POST", "txn",
                 dict(changes=[dict(key="b", environment="dev", value=1)])),
                ("read on b/ in dev", "GET", "document?prefix=b/&environment=dev&format=yaml"),
                ("reveal on db in namespace secret", "GET", "secrets/db"),
                ("write on db in namespace secret", "PUT", "secrets/db", dict(data=dict(a="b"))),
                ("write on the service db in service namespace default", "POST", "register",
                 dict(service="db", port=1)),
                ("admin on web/a", "PUT", "schemas/web/a", {}), ("the role root", "GET", "users")):
            self.assertEqual(self.denied(self.web, *request),
                             "permission denied: web needs " + needs)

    def test_nothing_hidden_is_named(self):
        for path in "config/web/a", "config/missing", "flags/web-a", "flags/missing":
            self.assertEqual(
                self.denied(self.shop.rest["owner"], "GET", path + "?environment=prod"),
                "permission denied: shop-owner needs read on %s in prod" % path.split("/", 1)[1])
        self.assertEqual(self.denied(self.web, "GET", "config/shop/a"),
                         "permission denied: web needs read on shop/a in default")
        draft = "drafts/%d" % self.root.post(
            "drafts", dict(changes=[dict(key="hidden", value=1)]))["id"]
        for request in (("GET", draft), ("POST", draft + ":approve", {}),
                        ("POST", draft + ":publish", {}), ("DELETE", draft)):
            self.assertNotIn("hidden", self.shop.rest["owner"].expect(403, *request).text)


@confman_only
class RoleGet(ProjectTest):
    def on_terminal(self, role):
        ours, theirs = pty.openpty()
        subprocess.run([confman_bin(), "role", "get", role, "--endpoint", self.node.endpoint,
                        "--user", "root:pw"], stdout=theirs, check=True)
        os.close(theirs)
        with open(ours, "rb", buffering=0) as terminal:
            return terminal.read(65536).decode().splitlines()

    def test_grants_are_shown_as_given(self):
        self.root.put("roles/dev", dict(grants=[
            dict(environment="prod", prefix="web/", verbs=["read", "propose"]),
            dict(environment="dev", prefix="", verbs=["write"]),
            dict(environment="staging", prefix="web/", verbs=["admin"]),
            dict(namespace="secret", prefix="web/", verbs=["write"]),
            dict(services="default", prefix="web app", verbs=["read"])], permissions=[
            dict(right="read", prefix="jobs/"), dict(right="write", key="lock"),
            dict(right="write", prefix="confman/config/prod/blind/")]))
        self.assertEqual(self.on_terminal("dev"), [
            "all configs and flags in dev: read, write", "web/ in prod: read, propose",
            "services web app in namespace default: read",
            "secrets web/ in namespace secret: reveal, write", "web/ in staging: admin",
            "keys with the prefix confman/config/prod/blind/: write",
            "keys with the prefix jobs/: read", "the key lock: write"])
        self.assertIn("readwrite  confman/draft/  to before  confman/draft0",
                      self.node.cli.must("role", "get", "dev", user="root:pw"))

    def test_the_role_of_a_project_is_described(self):
        lines = self.on_terminal("viewer@shop")
        self.assertEqual(len(lines), 2)
        self.assertIn("a role of the project shop", lines[0])
