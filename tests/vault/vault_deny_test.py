"""A new token, a new or lost role, or a deleted policy never lifts a limit of a Vault token."""
import json
import unittest
import urllib.request
from base64 import b64encode
from hashlib import sha256

from lib.node import confman_only, wait_until
from lib.vault_servers import Client, Confman

OPEN, HIDDEN = "secret/data/app/open", "secret/data/app/hidden"


def rule(path, *capabilities):
    return 'path "%s" { capabilities = %s }\n' % (path, json.dumps(capabilities))


@confman_only
class DenyTest(unittest.TestCase):
    root: Confman

    @classmethod
    def setUpClass(cls):
        cls.root = root = Confman()
        cls.addClassCleanup(root.close)
        cls.nobody = Client(root.port)
        for path in (OPEN, HIDDEN):
            root.write(path, data=dict(k="v"))
        root.write("sys/policy/app", policy=rule("secret/data/app/*", "read") +
                   rule("auth/token/create*", "update") +
                   rule("sys/capabilities-self", "update"))
        root.write("sys/policy/hide", policy=rule(HIDDEN, "deny"))
        root.write("auth/token/roles/child", allowed_policies="app")
        root.write("auth/token/roles/orphan", allowed_policies="app", orphan=True)

    def role(self, name):
        self.root.native("PUT", "roles/" + name,
                         grants=[dict(namespace="secret", prefix="app/", verbs=["reveal"])])

    def assert_bound(self, client):
        self.assertEqual((client.status(OPEN), client.status(HIDDEN)), (200, 403))
        self.assertEqual(client.write("sys/capabilities-self", paths=[HIDDEN])[HIDDEN], ["deny"])

    def assert_descendants_bound(self, parent):
        self.assert_bound(parent)
        for way in ("create", "create-orphan", "create/child", "create/orphan"):
            with self.subTest(way):
                child = parent.login("token/" + way, policies=["app"], no_default_policy=True)
                self.assert_bound(child)
                self.assert_bound(child.login("token/create"))
                self.assert_bound(child.login("token/create-orphan"))

    def test_blank_policy_name_inherits_nothing(self):
        for parent in (self.root, self.root.login("token/create", policies=["app"])):
            for way in ("token/create", "token/create-orphan", "token/create/child"):
                self.assertEqual(parent.login(way, policies=[]).status(OPEN), 200)
                self.assertEqual(parent.login(way, policies=",").status(OPEN), 403)
                for no_default in (False, True):
                    child = parent.login(way, policies=[""], no_default_policy=no_default)
                    self.assertEqual(child.status(OPEN), 403)

    def test_descendants_of_a_token(self):
        self.assert_descendants_bound(self.root.login("token/create", policies=["app", "hide"]))
        self.assertEqual(self.root.login("token/create", policies=["app"]).status(HIDDEN), 200)

    def test_descendants_of_a_user(self):
        for name in ("app", "hide"):
            self.root.native("PUT", "roles/" + name, grants=[])
        self.root.native("PUT", "users/ann", roles=["app", "hide"])
        self.root.native("POST", "users/ann?action=password", password="pw")
        self.assert_descendants_bound(self.nobody.login("userpass/login/ann", password="pw"))

    def test_a_lost_role_keeps_its_deny(self):
        def recorded():
            return self.root.native(
                "POST", "/v3/kv/range", key=b64encode(key.encode()).decode())["kvs"]

        for name in "app", "hide":
            self.root.native("PUT", "roles/" + name, grants=[])
        self.root.native("PUT", "users/eve", roles=["app"])
        self.root.native("POST", "users/eve?action=password", password="pw")
        earlier = self.nobody.login("userpass/login/eve", password="pw")
        key = "confman/token/" + sha256(earlier.token.rsplit(".", 1)[0].encode()).hexdigest()
        before = recorded()
        self.root.native("PUT", "users/eve", roles=["app", "hide"])
        wait_until(lambda: recorded() != before, 30, "the role is recorded")
        login = self.nobody.login("userpass/login/eve", password="pw")
        tokens = [login.login("token/" + way, policies=policies) for way, policies in (
            ("create", []), ("create", ["app", "hide"]), ("create/child", []),
            ("create/orphan", []))]
        self.root.native("PUT", "users/eve", roles=["app"])
        for token in tokens:
            self.assert_bound(token)
        for token in earlier, login:
            self.assert_descendants_bound(token)
        self.assertEqual(Client(self.root.node.port).ask(
            "GET", "me", None, {"Authorization": "Bearer " + login.token})[0], 401)
        accessor = tokens[3].read("auth/token/lookup-self")["accessor"]
        self.assertIn('former role "hide" still denies', self.root.native(
            "GET", "can-i?user=accessor:%s&verb=read&kind=vault&resource=%s" % (accessor, HIDDEN)
        )["reason"])
        self.assertEqual(self.nobody.login("userpass/login/eve", password="pw").status(HIDDEN), 200)

    def user(self, name):
        self.role(name)
        self.root.native("PUT", "users/" + name, roles=[name])
        self.root.native("POST", "users/%s?action=password" % name, password="pw")
        return self.nobody.login("userpass/login/" + name, password="pw")

    def test_a_token_does_not_escape_a_deny_through_another_api(self):
        def over_rest(client, path="secrets/app/hidden"):
            return Client(self.root.node.port).ask(
                "GET", path, None, {"Authorization": "Bearer " + client.token})[0]

        parent = self.user("bob")
        tokens = (parent, parent.login("token/create"))
        self.assertEqual([over_rest(t) for t in tokens], [200, 200])
        self.root.write("sys/policy/bob", policy=rule(HIDDEN, "deny"))
        for token in tokens:
            self.assertEqual((over_rest(token), over_rest(token, "secrets/app/open")), (403, 200))
            self.assertEqual((token.status(OPEN), token.status(HIDDEN)), (200, 403))
        self.root.write("sys/policy/bob", policy=rule(OPEN, "read"))
        self.assertEqual([over_rest(t) for t in tokens], [200, 200])

    def test_the_deny_of_a_lost_role_ends_a_watch_before_its_next_event(self):
        self.root.write("sys/policy/lost", policy="# no rules yet")
        self.root.native("PUT", "roles/lost", grants=[])
        self.user("wanda")
        self.root.native("PUT", "users/wanda", roles=["wanda", "lost"])
        token = self.nobody.login("userpass/login/wanda", password="pw").token
        self.root.native("PUT", "users/wanda", roles=["wanda"])
        self.root.native("PUT", "roles/wanda",
                         grants=[dict(environment="default", prefix="", verbs=["read"])])
        request = urllib.request.Request(self.root.node.url + "/v1/watch?prefix=w/",
                                         headers={"Authorization": "Bearer " + token})
        flags = self.root.node.rest.ask("POST", "/ofrep/v1/evaluate/flags", b'{"context": {}}',
                                        token=token).json
        ticket = self.root.node.url + flags["eventStreams"][0]["endpoint"]["requestUri"]
        urllib.request.urlopen(ticket, timeout=60).close()
        with urllib.request.urlopen(request, timeout=60) as watch:
            self.root.write("sys/policy/lost", policy=rule(HIDDEN, "deny"))
            self.root.native("PUT", "config/w/late", value=1)
            events = watch.read()
        self.assertIn(b"denied", events)
        self.assertNotIn(b"w/late", events)
        with self.assertRaisesRegex(OSError, "401"):
            urllib.request.urlopen(ticket, timeout=60)

    def test_a_policy_binds_a_role_in_any_letter_case(self):
        parent = self.user("Shop")
        tokens = (parent, parent.login("token/create"))
        self.root.write("sys/policy/Shop", policy=rule(HIDDEN, "deny"))
        for _ in "written", "deleted":
            for token in tokens:
                self.assertEqual((token.status(OPEN), token.status(HIDDEN)), (200, 403))
                self.assertEqual(Client(self.root.node.port).ask(
                    "GET", "secrets/app/hidden", None,
                    {"Authorization": "Bearer " + token.token})[0], 403)
            self.assertFalse(self.root.native(
                "GET", "can-i?user=Shop&verb=read&kind=vault&resource=" + HIDDEN)["allowed"])
            self.root.ask("DELETE", "sys/policy/Shop")

    def test_a_token_can_name_a_role_with_capital_letters(self):
        user = self.user("Crew")
        login = self.root.approle("crew", token_policies="Crew")
        tokens = [self.nobody.login("approle/login", **login),
                  *(t.login("token/create", policies=["Crew"]) for t in (user, self.root))]
        self.assertEqual([t.status(OPEN) for t in tokens], [200] * 3)
        self.assertTrue(self.root.native(
            "GET", "can-i?user=policy:crew&verb=read&kind=vault&resource=" + OPEN)["allowed"])
        # A role that differs only in case is another role.
        self.root.native("PUT", "roles/crew",
                         grants=[dict(namespace="secret", prefix="", verbs=["reveal"])])
        tokens.append(user.login("token/create", policies=["crew"]))
        self.assertEqual([t.status("secret/data/other") for t in tokens], [403] * 4)

    def test_a_token_role_disallows_a_name_in_any_letter_case(self):
        user = self.user("Ops")
        self.root.write("sys/policy/ops", policy=rule("auth/token/create/*", "update"))
        self.root.write("auth/token/roles/no-ops", disallowed_policies="Ops")
        status, answer = user.ask("POST", "auth/token/create/no-ops", {})
        self.assertEqual(status, 400)
        self.assertIn("disallowed", answer["errors"][0])

    def test_a_templated_deny_binds_orphans(self):
        self.root.write("sys/auth/people", type="userpass")
        accessor = self.root.read("sys/auth")["people/"]["accessor"]
        self.root.write("sys/policy/own", policy=rule(
            "secret/data/app/{{identity.entity.aliases.%s.name}}" % accessor, "deny"))
        self.root.write("auth/people/users/hidden", password="pw", token_policies="app,own")
        self.assert_descendants_bound(self.nobody.login("people/login/hidden", password="pw"))

    def test_can_i_fills_templates_from_an_approle(self):
        self.root.write("sys/auth/previews", type="approle")
        name = "{{identity.entity.aliases.%s.metadata.role_name}}" % (
            self.root.read("sys/auth")["previews/"]["accessor"])
        self.root.write("sys/policy/named", policy=rule("secret/data/app/" + name, "read"))
        login = self.root.approle("open", "previews", token_policies="named")
        token = self.nobody.login("previews/login", **login)
        for path, status in (OPEN, 200), (HIDDEN, 403):
            answer = self.root.native(
                "GET", "can-i?user=approle:previews/open&verb=read&kind=vault&resource=" + path)
            self.assertEqual((token.status(path), answer["allowed"]), (status, status == 200))

    def test_a_template_without_a_value_keeps_its_deny(self):
        self.root.write("sys/policy/cat", policy=rule("secret/data/+/x/+/key", "read") + rule(
            "secret/data/app/x/exact/key", "read") + rule(
            "secret/data/+/x/{{identity.entity.name}}/key", "deny") + rule(
            "secret/data/app/team-{{identity.entity.aliases.none.name}}", "deny") + rule(
            "secret/data/own/{{identity.entity.id}}", "read"))
        expected = {"app/open": 200, "app/x/cat/other": 404, "app/x/cat/key": 403,
                    "app/x/exact/key": 403, "app/x/a/b/key": 403, "app/team-a": 403,
                    "own/cat": 403}
        user = self.user("cat")
        for token in (user, user.login("token/create")):
            self.assertEqual({p: token.status("secret/data/" + p) for p in expected}, expected)
        answer = self.root.native(
            "GET", "can-i?user=cat&verb=read&kind=vault&resource=secret/data/app/x/exact/key")
        self.assertIn('{{identity.entity.name}}/key" in policy "cat" denies', answer["reason"])

    def test_a_wildcard_in_a_value_does_not_outrank_its_deny(self):
        self.root.write("sys/auth/apps", type="approle")
        accessor = self.root.read("sys/auth")["apps/"]["accessor"]
        self.root.write("sys/policy/team", policy=rule("secret/data/+/x/y", "read") + rule(
            "secret/data/{{identity.entity.aliases.%s.metadata.team}}/*" % accessor, "deny"))
        login = self.root.approle("team", "apps", token_policies="team")
        for team in ("a", "+"):
            login["secret_id"] = self.root.write("auth/apps/role/team/secret-id",
                                                 metadata=json.dumps(dict(team=team)))["secret_id"]
            client = self.nobody.login("apps/login", **login)
            self.assertEqual(client.status("secret/data/%s/x/y" % team), 403)

    def test_a_slash_or_wildcard_in_a_value_keeps_a_narrower_rule(self):
        self.root.write("sys/auth/teams", type="approle")
        name = "{{identity.entity.aliases.%s.metadata.team}}" % (
            self.root.read("sys/auth")["teams/"]["accessor"])
        self.root.write("sys/policy/narrow", policy=rule("secret/data/n/*", "read") + rule(
            "secret/data/n/drop/" + name, "create") + rule(
            "secret/data/n/both/" + name, "read") + rule("secret/data/own/" + name, "read"))
        login = self.root.approle("narrow", "teams", token_policies="narrow")
        for team in ("a/b", "a+b", "+", "*"):
            login["secret_id"] = self.root.write("auth/teams/role/narrow/secret-id",
                                                 metadata=json.dumps(dict(team=team)))["secret_id"]
            client = self.nobody.login("teams/login", **login)
            expected = {"n/drop/" + team: 403, "n/drop/other": 404, "n/both/" + team: 404,
                        "own/" + team: 403}
            self.assertEqual({p: client.status("secret/data/" + p) for p in expected}, expected)
            answer = self.root.native(
                "GET", "can-i?user=accessor:%s&verb=read&kind=vault&resource=secret/data/n/drop/%s"
                % (client.read("auth/token/lookup-self")["accessor"], team.replace("+", "%2B")))
            self.assertFalse(answer["allowed"])
            self.assertIn('policy "narrow"', answer["reason"])

    def test_revoking_only_the_parent_keeps_its_deny(self):
        parent = self.root.login("token/create", policies=["app", "hide"])
        child = parent.login("token/create", policies=["app"])
        self.root.write("auth/token/revoke-orphan", token=parent.token)
        self.assert_bound(child)

    def test_a_chain_of_orphans_is_limited(self):
        names = ["p%d" % i for i in range(17)]
        client = self.root.login("token/create", policies=["app"] + names)
        while len(names) > 1:
            names.pop()
            client = client.login("token/create-orphan", policies=["app"] + names)
        status, answer = client.ask("PUT", "auth/token/create-orphan", dict(policies=["app"]))
        self.assertEqual(status, 400)
        self.assertIn("at most 16 tokens", answer["errors"][0])

    def test_a_later_role_grants_nothing(self):
        self.root.write("sys/policy/maker", policy=rule("auth/token/create", "update"))
        early = self.root.login("token/create", policies=["later", "maker"])
        login = self.nobody.login("approle/login", **self.root.approle("a", token_policies="later"))
        self.role("later")
        tokens = (early, early.login("token/create"), login)
        self.assertEqual([t.status(OPEN) for t in tokens], [403] * 3)
        self.assertEqual(self.root.login("token/create", policies=["later"]).status(OPEN), 200)
        self.root.write("sys/policy/later", policy=rule(OPEN, "read"))
        self.assertEqual([t.status(OPEN) for t in tokens], [200] * 3)

    def test_a_deleted_policy_does_not_become_a_role(self):
        self.role("ops")
        self.root.write("sys/policy/ops", policy=rule(OPEN, "read"))
        client = self.root.login("token/create", policies=["ops"])
        self.root.must("DELETE", "sys/policy/ops")
        self.assertEqual((client.status(OPEN), client.status(HIDDEN)), (403, 403))

    def test_a_deleted_policy_keeps_its_deny(self):
        self.root.write("sys/policy/gone", policy=rule(HIDDEN, "deny"))
        parent = self.root.login("token/create", policies=["app", "gone"])
        orphan = parent.login("token/create-orphan", policies=["app"])
        login = self.root.approle("gone", token_policies="app,gone")
        self.assertIn("still apply", self.root.must("DELETE", "sys/policy/gone")["warnings"][0])
        self.root.must("DELETE", "sys/policy/gone")
        self.assertEqual(self.root.status("sys/policy/gone"), 404)
        self.assert_descendants_bound(parent)
        self.assert_bound(orphan)
        self.assert_bound(self.nobody.login("approle/login", **login))
        answer = self.root.native(
            "GET", "can-i?user=approle:gone&verb=read&kind=vault&resource=" + HIDDEN)
        self.assertEqual((answer["allowed"], answer["names"]), (False, ["gone"]))
        self.assertIn('deleted policy "gone" still denies', answer["reason"])

        self.root.write("sys/policy/gone", policy=rule(OPEN, "read"))
        self.assertEqual(self.root.ask("DELETE", "sys/policy/gone"), (204, {}))
        self.assertEqual([t.status(p) for t in (parent, orphan) for p in (OPEN, HIDDEN)], [200] * 4)

    def test_a_deleted_policy_that_cannot_be_parsed(self):
        client = self.root.login("token/create", policies=["app", "garbled"])
        self.root.native("POST", "/v3/kv/put", key=b64encode(b"confman/policy/garbled").decode(),
                         value=b64encode(b"path {").decode())
        self.root.must("DELETE", "sys/policy/garbled")
        status, answer = client.ask("GET", OPEN)
        self.assertEqual(status, 500)
        self.assertIn('deleted policy "garbled"', answer["errors"][0])
        self.root.write("sys/policy/garbled", policy="# no rules")
        self.root.must("DELETE", "sys/policy/garbled")
        self.assertEqual(client.status(OPEN), 200)

    def test_a_deleted_policy_keeps_binding_a_role(self):
        user = self.user("dan")
        self.root.write("sys/policy/dan", policy=rule(HIDDEN, "deny"))
        self.root.must("DELETE", "sys/policy/dan")
        self.assertEqual((user.status(OPEN), user.status(HIDDEN)), (200, 403))
        self.assertEqual(Client(self.root.node.port).ask(
            "GET", "secrets/app/hidden", None, {"Authorization": "Bearer " + user.token})[0], 403)

    def test_a_deleted_policy_keeps_narrowing_others(self):
        def allowed():
            return [client.ask(method, "secret/" + path, body)[0] != 403 for method, path, body in (
                ("GET", "data/n/fixed", None), ("PUT", "data/n/fixed", dict(data={})),
                ("PUT", "data/n/cas", dict(data={})),
                ("PUT", "data/n/cas", dict(data={}, options={})),
                ("LIST", "metadata/n/sub", None), ("GET", "data/extra", None))]

        self.root.write("sys/policy/wide", policy=rule("secret/+/n/*", "create", "read", "list"))
        self.root.write("sys/policy/fixed", policy=rule("secret/data/n/fixed", "read") +
                        rule("secret/metadata/n/sub/", "read") + rule("secret/data/extra", "read"))
        self.root.write("sys/policy/cas", policy='path "secret/data/n/cas" { capabilities = '
                        '["create"]\n required_parameters = ["options"] }')
        client = self.root.login("token/create", policies=["wide", "fixed", "cas"])
        self.assertEqual(allowed(), [True, False, False, True, False, True])
        for name in "fixed", "cas":
            self.root.must("DELETE", "secret/metadata/n/cas")
            self.root.must("DELETE", "sys/policy/" + name)
            self.assertEqual(allowed(), [True, False, False, True, False, False])

    def test_a_deny_that_cannot_bind_gets_a_warning(self):
        self.role("staff")
        body = dict(policy=rule(HIDDEN, "deny"))
        self.assertEqual(self.root.ask("PUT", "sys/policy/staff", body), (204, {}))
        self.addCleanup(self.root.write, "sys/policy/default",
                        policy=self.root.read("sys/policies/acl/default")["policy"])
        self.assertIn("does not bind confman users",
                      self.root.ask("PUT", "sys/policy/default", body)[1]["warnings"][0])


@confman_only
class OrderOfRefusalsTest(unittest.TestCase):
    """The user "ann" may read app/ and nothing else, through Vault's API and through REST."""

    def setUp(self):
        self.root = root = Confman()
        self.addCleanup(root.close)
        root.native("PUT", "roles/reader",
                    grants=[dict(namespace="secret", prefix="app/", verbs=["reveal"])])
        root.native("PUT", "users/ann", roles=["reader"])
        root.native("POST", "users/ann?action=password", password="pw")
        self.ann = root.login("userpass/login/ann", password="pw")

    def rest(self, method, path, body=None):
        return Client(self.root.node.port).ask(method, "secrets/%s?namespace=secret" % path, body,
                                               {"Authorization": "Bearer " + self.ann.token})

    def test_a_denial_counts_against_the_rate_limit_only_in_rest(self):
        self.assertEqual(self.rest("GET", "other")[0], 403)
        self.root.native("PUT", "quotas/user/ann", rate=1, burst=1)
        self.assertEqual({self.ann.ask("GET", "secret/data/other")[0] for _ in range(10)}, {403})
        self.assertEqual(self.ann.ask("GET", OPEN)[0], 404)
        wait_until(lambda: self.rest("GET", "other")[0] == 429, 30, "the rate limit")

    def test_the_corrupt_alarm_and_denials(self):
        self.assertEqual(self.rest("PUT", "app/a", dict(data={}))[0], 403)
        self.root.native("POST", "/v3/maintenance/alarm", alarm="CORRUPT", memberID="1",
                         action="ACTIVATE")
        self.assertIn("corrupt cluster", str(self.ann.ask("GET", "secret/data/other")))
        self.assertEqual(self.rest("GET", "other")[0], 403)
        self.assertIn("corrupt cluster", str(self.rest("PUT", "app/a", dict(data={}))))
