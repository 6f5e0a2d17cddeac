"""`confman auth can-i` and GET /v1/can-i agree with what the real requests do."""
import itertools
import json
import unittest
from urllib.parse import urlencode

import pytest

from lib.command import run
from lib.http_client import Http, b64
from lib.node import confman_only, free_port
from lib.vault import vault_node

CONFIG_VERBS = ("read", "propose", "approve", "put", "delete", "publish", "write", "admin")
ROLES = {
    **{verb: dict(grants=[dict(environment="prod", prefix="", verbs=[verb])])
       for verb in (*CONFIG_VERBS, "override")},
    "base": dict(grants=[dict(environment="default", prefix="", verbs=["write"])]),
    "base-read": dict(grants=[dict(environment="default", prefix="", verbs=["read"])]),
    **{"secret-" + verb: dict(grants=[dict(namespace="secret", prefix="db/", verbs=[verb])])
       for verb in ("reveal", "write", "admin")},
    **{"service-" + verb: dict(grants=[dict(services="default", prefix="web", verbs=[verb])])
       for verb in ("read", "write")},
    **{"keys-" + right: dict(permissions=[dict(right=right, prefix=prefix)
                                          for prefix in ("mine/", "confman/kv/mine/")])
       for right in ("read", "write", "readwrite")},
    "records": dict(permissions=[dict(right="readwrite", prefix="confman/service/default/web/")]),
    "blind": dict(permissions=[dict(right="write", prefix=prefix)
                               for prefix in ("confman/service/", "confman/flagset/")]),
}
USERS = {**{"u-" + role: [role] for role in ROLES if role != "override"}, "u-none": [],
         "u-both": ["put", "delete", "keys-read"], "u-override": ["put", "override"],
         "u-base-override": ["base", "override"], "u-waves": ["approve", "base-read"]}
CONFIG_USERS = dict(config=("root", "u-none", "u-both", "service:on", "service:off",
                            *("u-" + verb for verb in CONFIG_VERBS)),
                    flag=("u-read", "u-put", "u-publish", "u-admin"))
GUARDS = {"review": dict(approvals=1, author_may_approve=True), "staged": dict(rollout=True),
          "strict": dict(refuse_raw=True)}
POLICIES = {
    "wide": 'path "secret/*" { capabilities = ["read", "list", "create", "update", "delete"] }',
    "narrow": 'path "secret/data/db/*" { capabilities = ["read"] }',
    "closed": 'path "secret/data/db/*" { capabilities = ["deny"] }',
}


@confman_only
@pytest.mark.check
class CanI(unittest.TestCase):
    numbers = itertools.count(1)

    @classmethod
    def setUpClass(cls):
        cls.node = vault_node(args=["--bcrypt-cost", "4"])
        cls.consul_port = free_port()
        cls.node.args += ["--listen-consul", "127.0.0.1:%d" % cls.consul_port,
                          "--consul-config-prefix", "mine/configs"]
        cls.enterClassContext(cls.node)
        cls.tokens = {"root": None}
        cls.must("PUT", "/v1/environments/prod", dict(parent="default"))
        for name, role in ROLES.items():
            cls.must("PUT", "/v1/roles/" + name, role)
        users = dict(USERS, root=["root"])
        for name, roles in users.items():
            cls.must("PUT", "/v1/users/" + name, dict(roles=roles))
            cls.must("POST", f"/v1/users/{name}?action=password", dict(password="p"))
        cls.must("POST", "/v3/auth/enable", {})
        for name in users:
            login = cls.send(None, "POST", "/v1/login", dict(user=name, password="p"))[1]
            cls.tokens[name] = login["token"]
        for name in ("on", "off"):
            path = "/v1/service-accounts/" + name
            cls.must("PUT", path, dict(roles=["write"]))
            cls.tokens["service:" + name] = cls.must("POST", path + "?action=key", {})["key"]
            cls.must("PUT", path, dict(roles=["write"], disabled=name == "off"))
        for name, guard in GUARDS.items():
            cls.must("PUT", "/v1/guards/" + name,
                     dict(guard, environments=["prod"], flags="/" not in name))
        for name, text in POLICIES.items():
            cls.must("POST", "/v1/sys/policies/acl/" + name, dict(policy=text), cls.node.vault_port)

    @classmethod
    def send(cls, user, method, path, body=None, port=None):
        answer = Http(port or cls.node.port).ask(method, path, body, token=cls.tokens.get(user))
        try:
            return answer.status, answer.json
        except json.JSONDecodeError:
            return answer.status, None

    @classmethod
    def must(cls, *request):
        status, body = cls.send("root", *request)
        assert status < 300, (request, status, body)
        return body

    def succeeds(self, user, *request):
        status, body = self.send(user, *request)
        if status in (400, 409):
            self.assertIn("guard", json.dumps(body), (user, request))
        else:
            self.assertIn(status, (200, 201, 204, 401, 403), (user, request, body))
        return status < 300

    def ask(self, user, verb, resource, **more):
        return self.must("GET", "/v1/can-i?" + urlencode(
            dict(more, user=user, verb=verb, resource=resource)))

    def compare(self, cases, attempt, **more):
        """Each case is a user, a verb and a resource. `attempt` makes the real request."""
        wrong, seen = [], set()
        for case in cases:
            really = attempt(*case)
            answer = self.ask(*case, **more)
            seen.add(really)
            self.assertEqual("remedy" in answer, not answer["allowed"], answer)
            if (answer["allowed"] and "api" not in answer) != really:
                wrong.append(answer)
        self.assertFalse(wrong)
        self.assertEqual(seen, {True, False})

    def value(self, kind):
        n = next(self.numbers)
        return str(n) if kind == "config" else dict(state="ENABLED", variants=dict(a=n),
                                                    defaultVariant="a")

    def store(self, kind, environment, name):
        """Writes a new value as root with a raw write, which every guard lets pass."""
        self.must("POST", "/v3/kv/put", dict(key=b64(f"confman/{kind}/{environment}/{name}"),
                                             value=b64(json.dumps(self.value(kind)))))

    def attempt_config(self, kind, environment, user, verb, name):
        path = f"/v1/{'flags' if kind == 'flag' else kind}/{name}?environment={environment}"
        home = "default" if name == "inherited" else environment
        self.store(kind, home, name)
        value = self.value(kind)
        draft = dict(changes=[dict(kind=kind, key=name, environment=environment, value=value)])
        rules = dict(kind="flagset", environment=environment,
                     value={"$evaluators": {"r": {"==": [1, next(self.numbers)]}}})
        if verb == "write":
            return all(self.attempt_config(kind, environment, user, part, name)
                       for part in ("put", "delete"))
        if verb in ("approve", "publish"):
            path = "/v1/drafts/%d" % self.must("POST", "/v1/drafts", draft)["id"]
            if verb == "publish":
                self.must("POST", path + ":approve", {})
            allowed = self.succeeds(user, "POST", f"{path}:{verb}", {})
        else:
            allowed = self.succeeds(user, *{
                "read": ("GET", path), "delete": ("DELETE", path),
                "put": ("PUT", path, dict(value=value) if kind == "config" else value),
                "propose": ("POST", "/v1/drafts", draft),
                "admin": ("PUT", "/v1/schemas/" + name, {}) if kind == "config" else (
                    "POST", "/v1/txn", dict(changes=[rules]))}[verb])
        self.store(kind, home, name)
        return allowed

    def test_configs_and_flags(self):
        guarded = ("review", "staged")
        for kind in ("config", "flag"):
            for environment, users, verbs, names in (
                    ("default", ("u-base",), ("put", "delete", "publish"), guarded),
                    ("prod", ("u-write",), CONFIG_VERBS, guarded),
                    ("prod", ("root", "u-base", "u-read"), ("read",), ("inherited",)),
                    ("prod", CONFIG_USERS[kind], CONFIG_VERBS, ("open",))):
                self.compare(itertools.product(users, verbs, names),
                             lambda *case, k=kind, e=environment: self.attempt_config(k, e, *case),
                             kind=kind, environment=environment)

    def test_secrets(self):
        def attempt(user, verb, name):
            put = ("PUT", "/v1/secrets/" + name, dict(data=dict(a="b")))
            self.must(*put)
            return self.succeeds(user, *{
                "reveal": ("GET", put[1]), "write": put,
                "admin": ("POST", "/v1/secrets?namespace=secret&action=rotate", {})}[verb])
        users = ("root", "u-write", "u-secret-reveal", "u-secret-write", "u-secret-admin")
        self.compare(itertools.product(users, ("reveal", "write", "admin"), ("db/a", "other")),
                     attempt, namespace="secret")

    def test_services(self):
        def attempt(user, verb, name):
            register = ("POST", "/v1/register", dict(service=name, port=next(self.numbers)))
            self.must(*register)
            register[2]["port"] = next(self.numbers)
            return self.succeeds(user, *(register if verb == "write"
                                         else ("GET", "/v1/services/" + name)))
        users = ("root", "u-write", "u-service-read", "u-service-write", "u-blind", "u-records")
        self.compare(itertools.product(users, ("read", "write"), ("web", "other")), attempt,
                     services="default")

    def test_consul_keys(self):
        def attempt(user, verb, name):
            self.must("PUT", "/v1/kv/" + name, 1, self.consul_port)
            return self.succeeds(user, "GET" if verb == "read" else verb.upper(), "/v1/kv/" + name,
                                 2 if verb == "put" else None, self.consul_port)
        users = ("root", "u-none", "u-keys-read", "u-keys-write", "u-keys-readwrite")
        self.compare(itertools.product(users, ("read", "put", "delete"), ("mine/a", "other")),
                     attempt, kind="consul")

    def test_configs_through_consul(self):
        def attempt(user, verb, name):
            return self.succeeds(user, "GET" if verb == "read" else verb.upper(), "/v1/kv/" + name,
                                 2 if verb == "put" else None, self.consul_port)
        self.must("PUT", "/v1/config/mapped/own?environment=prod", dict(value=1))
        self.must("PUT", "/v1/config/mapped/inherited", dict(value=1))
        keys = ("mine/configs/prod/mapped/own", "mine/configs/prod/mapped/inherited")
        self.compare(itertools.product(("root", "u-read", "u-base", "u-keys-readwrite"),
                                       ("read", "put", "delete"), keys), attempt, kind="consul")
        for key in "mine/configs/prod:yaml/mapped", "mine/configs/prod/":
            path = "/v1/can-i?kind=consul&verb=read&resource=" + key
            self.assertEqual(self.send("root", "GET", path)[0], 400)

    def test_raw_keys(self):
        def attempt(user, verb, key):
            path = dict(read="range", put="put", delete="deleterange")[verb]
            return self.succeeds(user, "POST", "/v3/kv/" + path, dict(key=b64(key)))
        users = ("root", "u-keys-read", "u-keys-write", "u-put", "u-write", "u-override",
                 "u-propose", "u-service-write", "service:off")
        keys = ("mine/a", "confman/config/prod/raw", "confman/config/prod/strict",
                "confman/draft/x", "confman/service/default/web/x", "confman/policy/x")
        self.compare(itertools.product(users, ("read", "put", "delete"), keys), attempt, kind="key")
        self.assertEqual(self.ask("u-write", "put", keys[2], kind="key")["names"], ["strict"])
        for environment in "prod", "default":
            self.compare(itertools.product(("u-write", "u-override", "u-base", "u-base-override"),
                                           ["override"], ("raw", "strict")),
                         lambda user, _, key, e=environment: attempt(
                             user, "put", f"confman/config/{e}/{key}"), environment=environment)

    def test_raw_shared_rules(self):
        def attempt(user, _, key):
            return self.succeeds(user, "POST", "/v3/kv/put", dict(
                key=b64(key), value=b64('{"$evaluators": {"beta": {"var": "b"}}}')))
        self.must("POST", "/v3/kv/put", dict(key=b64("confman/flagset/default"),
                                             value=b64('{"$evaluators": {"beta": {"var": "a"}}}')))
        self.must("POST", "/v3/kv/put", dict(key=b64("confman/flag/prod/strict-rule"), value=b64(
            '{"variants": {"a": 1}, "defaultVariant": "a", "targeting": {"$ref": "beta"}}')))
        self.compare([("u-blind", "put", "confman/flagset/" + environment)
                      for environment in ("prod", "default", "other")], attempt, kind="key")

    def test_approving_the_waves_of_an_inherited_flag(self):
        name, flag = "staged-waves", dict(state="ENABLED", variants=dict(a=0, b=1))
        self.must("POST", "/v3/kv/put", dict(key=b64("confman/flag/default/" + name),
                                             value=b64(json.dumps(dict(flag, defaultVariant="a")))))
        path = "/v1/rollouts/%d" % self.must("POST", "/v1/rollouts", dict(
            changes=[dict(kind="flag", key=name, value=dict(flag, defaultVariant="b"))],
            gates=[dict(person=1)]))["id"]
        for user, allowed, reason in (("u-waves", True, "but not for drafts"),
                                      ("u-base", False, "but not for the waves")):
            answer = self.ask(user, "approve", name, kind="flag")
            self.assertTrue(answer["allowed"], answer)
            self.assertIn(reason, answer["reason"])
            self.assertEqual(self.send(user, "POST", path + ":approve", {})[0] != 403, allowed)
        self.assertFalse(self.ask("u-waves", "approve", "unguarded", kind="flag")["allowed"])

    def test_vault_paths(self):
        port = self.node.vault_port
        users = ["root", "u-none", "u-secret-reveal", "u-secret-write", "service:off"]
        for names in ("wide", "narrow", "wide,narrow", "wide,closed", "secret-reveal"):
            token = self.must("POST", "/v1/auth/token/create", dict(policies=names.split(",")),
                              port)["auth"]
            for user in ("policy:" + names, "accessor:" + token["accessor"]):
                self.tokens[user] = token["client_token"]
                users.append(user)
        role = "/v1/auth/approle/role/app"
        self.must("POST", role, dict(token_policies=["narrow"]), port)
        login = dict(self.must("GET", role + "/role-id", None, port)["data"], secret_id=self.must(
            "POST", role + "/secret-id", {}, port)["data"]["secret_id"])
        self.tokens["approle:app"] = self.must("POST", "/v1/auth/approle/login", login,
                                               port)["auth"]["client_token"]

        def attempt(user, verb, path):
            body = dict(data=dict(a="b"))
            for name in ("db/a", "other"):
                self.must("POST", "/v1/secret/data/" + name, body, port)
            method = dict(read="GET", write="POST").get(verb, verb.upper())
            return self.succeeds(user, method, "/v1/" + path, body if verb == "write" else None,
                                 port)
        requests = [("list", "secret/metadata/db/"), ("read", "sys/policies/acl/wide"),
                    *itertools.product(("read", "write", "delete"),
                                       ("secret/data/db/a", "secret/data/other"))]
        self.compare([(user, *r) for user in (*users, "approle:app") for r in requests], attempt,
                     kind="vault")
        escaped = self.ask("policy:wide,closed", "read", "secret/data/db%2Fa", kind="vault")
        self.assertEqual((escaped["allowed"], escaped["names"]), (False, ["closed"]))
        for user, decider in (("policy:wide,closed", ("policy", ["closed"])),
                              ("approle:app", ("policy", ["narrow"])),
                              ("u-secret-reveal", ("role", ["secret-reveal"]))):
            answer = self.ask(user, "read", "secret/data/db/a", kind="vault")
            self.assertEqual((answer["decided_by"], answer["names"]), decider)

    def test_a_deleted_policy_still_denies(self):
        path, port = "/v1/sys/policies/acl/gone", self.node.vault_port
        self.must("POST", path, dict(policy='path "secret/data/db/a" { capabilities = ["deny"] }'),
                  port)
        self.must("DELETE", path, None, port)
        answer = self.ask("policy:wide,gone", "read", "secret/data/db/a", kind="vault")
        self.assertFalse(answer["allowed"])
        self.assertIn("deleted policy", answer["reason"])

    def test_a_deny_of_the_creator_is_named(self):
        create, port = ("POST", "/v1/auth/token/create"), self.node.vault_port
        self.must("POST", "/v1/sys/policies/acl/creates",
                  dict(policy='path "auth/token/create" { capabilities = ["update"] }'), port)
        parent = self.must(*create, dict(policies=["creates", "wide", "closed"]), port)["auth"]
        self.tokens["parent"] = parent["client_token"]
        child = self.send("parent", *create, dict(policies=["wide"]), port)[1]["auth"]
        self.tokens["child"] = child["client_token"]
        self.assertFalse(self.succeeds("child", "GET", "/v1/secret/data/db/a", None, port))
        answer = self.ask("accessor:" + child["accessor"], "read", "secret/data/db/a", kind="vault")
        self.assertEqual((answer["allowed"], answer["names"]), (False, ["closed"]))
        self.assertIn("creator", answer["reason"])

    def command(self, words, status, user="root"):
        done = run(self.node.endpoint, self.node.folder, "auth", "can-i", *words.split(),
                   "--token", self.tokens[user])
        self.assertEqual(done.returncode, status, done)
        return done.stdout + done.stderr

    def test_the_command_names_what_decides(self):
        self.assertEqual(self.command("u-both put a --environment prod", 0, "u-both"),
                         'yes: role "put" allows it\n')
        self.assertIn("together", self.command("u-both write a --environment prod", 0))
        self.assertIn("confman role grant ROLE a --environment prod --verbs put",
                      self.command("u-read put a --environment prod", 1))
        self.assertIn("confman role grant ROLE web/ --services default --verbs write",
                      self.command("u-none write web --services default", 1))
        self.assertIn("--disabled=false", self.command("service:off read a", 1))
        answer = json.loads(self.command("root publish staged --environment prod --json", 1))
        self.assertEqual((answer["decided_by"], answer["names"]), ("guard", ["staged"]))

    def test_a_no_does_not_reveal_that_a_key_exists(self):
        self.store("config", "default", "there")
        there, absent = (self.command(f"u-none read {name} --environment prod", 1, "u-none")
                         for name in ("there", "absent"))
        self.assertEqual(there, absent.replace("absent", "there"))
        self.assertIn("inherited from environment default",
                      self.command("u-read read there --environment prod", 1, "u-read"))

    def test_bad_questions_are_errors(self):
        for words, reason in (("nobody read a", "does not exist"), ("root fly a", "verb must be"),
                              ("root reveal a", "verb must be"),
                              ("root read a --kind table", "kind must be"),
                              ("root read a --kind key --environment prod", "does not apply"),
                              ("root read a --environment prod --services x", "once"),
                              ("root read a --environment a/b", "environment's name"),
                              ("root read nowhere/a --kind vault", "cannot read"),
                              ("root read secret/data/a?version=1 --kind vault", "no query"),
                              ("policy:typo read secret/data/a --kind vault", "does not exist"),
                              ("approle:typo read secret/data/a --kind vault", "does not exist"),
                              ("accessor:%s read sys/mounts --kind vault" % ("0" * 32), "no valid"),
                              ("root read", "RESOURCE")):
            self.assertIn(reason, self.command(words, 2))
        for other in ("root", "nobody", "policy:wide"):
            self.assertIn("only the role root",
                          self.command(other + " read secret/data/a --kind vault", 2, "u-write"))
        self.assertEqual(self.send(None, "GET", "/v1/can-i?verb=read&resource=a")[0], 401)
