"""Dry runs and previews, and other options that guard or narrow a write: each is honored or
refused, never ignored."""
import json
import os
import re
import select
import socket
import tempfile
import unittest

from lib.command import CommandTest, run
from lib.consul import consul_node
from lib.node import ROOT, Node, ServerTest, confman_only
from lib.web import curl

FLAG = '{"variants": {"on": true, "off": false}, "defaultVariant": "%s"}'
# These declare --dry-run themselves.
DRY_RUNS = {
    "apply": ("apply", "changes.json"),
    "rollback": ("rollback", "v1", "k"),
    "import": ("import", "configs.json"),
    "import spring": ("import", "spring", "spring"),
    "flag import": ("flag", "import", "flags.json"),
    "rollout start": ("rollout", "start", "f", FLAG % "on", "--flag"),
}
INSTANCE = {"instance": {"instanceId": "i", "app": "APP", "hostName": "h", "ipAddr": "127.0.0.1",
                         "status": "UP", "port": {"$": 1, "@enabled": "true"},
                         "dataCenterInfo": {"name": "MyOwn"}}}


# An option or parameter that guards or narrows a write is honored or refused, never ignored.


@confman_only
class Refusals(unittest.TestCase):
    """The endpoint is a socket of the test, which shows whether a command has connected."""

    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory())
        self.listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))

    def run_command(self, *words):
        return run("127.0.0.1:%d" % self.listener.getsockname()[1], self.folder, *words)

    def assert_did_nothing(self, done):
        self.assertEqual(select.select([self.listener], [], [], 0)[0], [], done)
        self.assertEqual(os.listdir(self.folder), [], done)

    def refused(self, words, reason):
        done = self.run_command(*words)
        self.assertEqual(done.returncode, 2, done)
        self.assertIn(reason, done.stderr)
        self.assert_did_nothing(done)

    def test_options_that_would_be_ignored(self):
        for line in ("config set k v --revision 3", "config set k v --revision 0",
                     "config delete k --revision 3", "secret delete s --version 1",
                     "secret remove s --versions 1", "secret put s a=b --versions 1",
                     "secret import --namespace team", "role delete r --environment prod",
                     "role grant-permission r read k --environment prod",
                     "role grant r --verbs read --environment prod --from-key",
                     "service-account delete a --roles r", "service-account key add a --roles r",
                     "service-account key revoke a 1 --grace 60", "quota delete user u --rate 1",
                     "region discard-all eu --limit 1", "region discard-all eu --preview siblings",
                     "approle secret-id a --ttl 60", "draft publish 1 --environment prod",
                     "service deregister i --region us", "member promote 1 --learner",
                     "seal rotate --shares 7", "environment delete e --parent p"):
            with self.subTest(line):
                option = re.findall(r"--[a-z-]+", line)[-1]
                self.refused(line.split(), "does not support " + option)

    def test_scopes_that_contradict_each_other(self):
        for line in ("rollback 1 --everything --environment prod", "rollback 1 k --everything",
                     "rollback 1 --prefix --everything", "rollback 1 a/ b/ --prefix",
                     "rollout start --draft 1 --environment prod"):
            with self.subTest(line):
                self.refused(line.split(), re.findall(r"--[a-z-]+", line)[-1])

    def test_short_options_are_not_arguments(self):
        for line in ("snapshot save -h", "snapshot restore -h", "user add -h --no-password",
                     "rollout abort 1 -h", "config set k v -h", "config set k -h", "put -h"):
            with self.subTest(line):
                done = self.run_command(*line.split())
                self.assertEqual(done.returncode, 0, done)
                self.assertIn("confman " + line.split()[0], done.stdout)
                self.assert_did_nothing(done)
        for line in ("config list -r", "rollout abort 1 -dry-run"):
            with self.subTest(line):
                self.refused(line.split(), "unknown option " + line.split()[-1])
        self.refused(["snapshot", "save", "-"], "standard output")


class Commands(CommandTest):
    def write(self, name, text):
        path = os.path.join(self.node.folder, name)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "w", encoding="utf-8") as f:
            f.write(text)

    def test_dry_runs_change_nothing(self):
        self.cli("config", "set", "k", "1")
        self.cli("config", "set", "k", "2")
        self.cli("flag", "set", "f", FLAG % "off")
        self.write("changes.json", '[{"key": "a", "value": 1}]')
        self.write("configs.json", '{"b": 1}')
        self.write("flags.json", '{"flags": {"g": %s}}' % (FLAG % "on"))
        self.write("spring/shop-prod.properties", "c=1\n")
        for name, words in DRY_RUNS.items():
            with self.subTest(name):
                before = self.state()
                self.cli(*words, "--dry-run")
                self.assertEqual(self.state(), before)
                self.cli(*words)
                self.assertNotEqual(self.state(), before)

    def test_harmless_words_are_still_accepted(self):
        self.cli("flag", "set", "f", FLAG % "off", "--dry-run=false")
        self.assertIn("defaultVariant", self.cli("flag", "get", "f", "--dry-run"))
        for value in ("-Xmx1g", "-5"):
            self.cli("config", "set", "k", value)
            self.assertEqual(self.cli("config", "get", "k"), value + "\n")
        self.cli("put", "--", "-k", "-h")
        self.assertEqual(self.cli("txn", text="\nget -k\n"), "SUCCESS\n-k\n-h\n")


class Routes(CommandTest):
    INSTANCE = {"service": "web", "host": "127.0.0.1", "port": 1, "ttl_s": 0}
    PROPOSAL = {"title": "t", "changes": [{"key": "d", "value": 1}]}
    FLAG = {"variants": {"on": True}, "defaultVariant": "on"}
    # A valid PUT for each of these creates something that a DELETE would remove.
    RESOURCES = {"config/x": {"value": 1}, "keys/x": 1, "environments/x": {"parent": "default"},
                 "schemas/x": {}, "guards/x": {}, "quotas/prefix/x": {"max_keys": 9},
                 "quotas/user/x": {"rate": 9}, "flags/x": FLAG, "secrets/x": {"data": {"a": "b"}},
                 "roles/x": {}, "users/x": {"roles": []}, "service-accounts/x": {"roles": []}}

    def setUp(self):
        super().setUp()
        for path, body in self.RESOURCES.items():
            self.assertLess(self.http("PUT", "/v1/" + path, body).status, 300, path)

    def test_dry_run_never_writes(self):
        draft = "drafts/%d" % self.http("POST", "/v1/drafts", self.PROPOSAL).json["id"]
        instance = {"instance_id": self.http("POST", "/v1/register", self.INSTANCE)
                    .json["instance_id"]}
        requests = [("PUT", path[:-1] + "new", body) for path, body in self.RESOURCES.items()]
        requests += [("DELETE", path, {}) for path in (*self.RESOURCES, draft)]
        requests += [("PUT", draft, self.PROPOSAL),
                     ("PUT", "maintenance", dict(instance, on=True))]
        requests += [("POST", path, body) for path, body in {
            "txn": {"changes": self.PROPOSAL["changes"]}, "drafts": self.PROPOSAL,
            "rollback": {"revision": 1, "key": "x"}, "import?format=json": {"i": 1},
            "rollouts": {"changes": [{"kind": "flag", "key": "y", "value": self.FLAG}]},
            draft + ":comment": {"text": "t"}, draft + ":approve": {}, draft + ":reject": {},
            draft + ":publish": {}, draft + ":schedule": {"at": "2099-01-01T00:00:00Z"},
            "secrets/x?action=destroy&versions=1": {}, "secrets?action=rotate": {},
            "secrets/x?action=configure": {"max_versions": 3}, "seal/rotate": {},
            "service-accounts/x?action=key": {}, "users/x?action=password": {"password": "p"},
            "roles/x?action=grant": {"environment": "e", "verbs": ["read"]},
            "register": dict(self.INSTANCE, port=2), "deregister": instance, "mesh/init": {},
        }.items()]
        before = self.state()
        for method, path, body in requests:
            with self.subTest(method + " " + path):
                self.http(method, "/v1/%s%sdry_run=true" % (path, "&" if "?" in path else "?"),
                          body)
                if method == "DELETE" or not re.match("keys|schemas|import", path):
                    answer = self.http(method, "/v1/" + path, dict(body, dry_run=True))
                    self.assertEqual(answer.status, 400, answer)
                self.assertEqual(self.state(), before, (method, path))

    def test_every_route_refuses_dry_run_in_the_body(self):
        with open(os.path.join(ROOT, "src/api/rest/route.def"), encoding="utf-8") as f:
            routes = re.findall(r'^ROUTE\((\w+), "([^"]+)", "([^"]+)"', f.read(), re.M)
        documents = {("KEY", "PUT"), ("SCHEMA", "PUT"), ("SCHEMA", "POST"), ("IMPORT", "POST")}
        writes = [(method, re.sub("{.*}", "x", path)) for name, methods, path in routes
                  for method in re.findall("PUT|POST|DELETE", methods)
                  if (name, method) not in documents]
        self.assertGreater(len(writes), 50)
        for method, path in writes:
            with self.subTest(method + " " + path):
                answer = self.http(method, path, {"dry_run": True})
                self.assertEqual(answer.status, 400, answer)
                self.assertIn("dry_run", str(answer.json))
        self.assertEqual(self.http("PUT", "/v1/users/x", ["dry_run"]).status, 400)
        for path in "/v1/config/x", "/v1/vault/sys/policy/x":
            answer = curl(self.node.url + path, "-X", "DELETE", body=rb'{"dry\u005frun": true}')
            self.assertIn("dry_run", str(answer.json))

    def test_parameters_that_would_be_ignored(self):
        before = self.state()
        for method, path, body in (
                ("PUT", "config/x?revision=1", {"value": 2}),
                ("DELETE", "config/x?revision=1", None), ("DELETE", "keys/x?prefix=y", None),
                ("DELETE", "guards/x?environment=prod", None),
                ("DELETE", "environments/x?version=7", None),
                ("DELETE", "secrets/x?version=7", None), ("DELETE", "secrets/x?versions=", None),
                ("DELETE", "secrets/x?all=true&versions=7", None),
                ("POST", "rollback?environment=default", {"revision": 1, "everything": True}),
                ("POST", "rollback?environment=default",
                 {"revision": 1, "prefix": "", "environment": "prod"}),
                ("POST", "rollback", {"revision": 1, "everything": True, "environment": "prod"})):
            with self.subTest(method + " " + path):
                self.assertEqual(self.http(method, "/v1/" + path, body).status, 400)
                self.assertEqual(self.state(), before)


def send(method, url, body, *more):
    return curl(url, "-X", method, "-H", "Content-Type: application/json", *more,
                body=json.dumps(body).encode())


@confman_only
class DryRunTest(unittest.TestCase):
    """HTTP APIs refuse a request for a dry run that they cannot honor."""

    def test_writes_are_refused(self):
        node = self.enterContext(consul_node())
        for method, url, body, read in (
                ("PUT", node.consul + "kv/k", 1, node.consul + "kv/k"),
                ("PUT", node.consul + "agent/service/register", {"Name": "web"},
                 node.consul + "agent/service/web"),
                ("POST", node.url + "/eureka/apps/APP", INSTANCE, node.url + "/eureka/apps/APP/i"),
                ("POST", node.url + "/v3/kv/put", {"key": "aw==", "value": "MQ=="},
                 node.url + "/v1/keys/k")):
            with self.subTest(url):
                for answer in (send(method, url + "?dry_run=true", body),
                               send(method, url, body, "-H", "Dry-Run: true")):
                    self.assertEqual(answer.status, 400, answer)
                    self.assertIn("has no dry_run", str(answer.body))
                self.assertEqual(curl(read).status, 404)
                self.assertLess(send(method, url + "?dry_run=false", body).status, 300)
                self.assertEqual(curl(read).status, 200)
        for url in (node.consul + "kv/k", node.url + "/eureka/apps/APP/i"):
            self.assertEqual(send("DELETE", url + "?dry_run=true", {}).status, 400)
            self.assertEqual(curl(url + "?dry_run=true").status, 200)

    def test_rest_refuses_what_it_cannot_honor(self):
        node = self.enterContext(consul_node())
        key, header = node.url + "/v1/keys/k", ("-H", "Dry-Run: true")
        self.assertEqual(send("PUT", key, 1).status, 201)
        for answer in (send("DELETE", key, {}, *header),
                       send("DELETE", node.url + "/v1/cluster/change?dry_run=true", {})):
            self.assertEqual(answer.status, 400, answer)
            self.assertIn("dry_run", answer.json["detail"])
        self.assertTrue(send("DELETE", key + "?dry_run=true", {}, *header).json["dry_run"])
        self.assertEqual(curl(key, *header).status, 200)
        evaluated = send("POST", node.url + "/ofrep/v1/evaluate/flags", {"context": {}}, *header)
        self.assertEqual(evaluated.status, 200)


@confman_only
class PreviewTest(ServerTest):
    """Looking before changing: dry runs as a draft, inherited differences, unsaved flags, their
    history and usage; and `secret patch`."""

    def ok(self, method, path, body=None, node=None):
        answer = (node or self.node).rest.ask(method, path, body)
        self.assertLess(answer.status, 300, answer)
        return answer.json

    def test_dry_run_as_a_draft(self):
        for value in (1, 2):
            self.ok("PUT", "config/guarded/a", {"value": value})
        self.ok("PUT", "guards/guarded/", {"approvals": 1})
        for path, body in (("rollback?", {"version": 1, "key": "guarded/a"}),
                           ("txn?", [{"key": "guarded/a", "value": 1}]),
                           ("import?format=json&", {"guarded/a": 1})):
            plan = self.ok("POST", path + "dry_run=draft", body)
            self.assertEqual(plan["items"][0]["to"]["value"], 1)
            self.assertEqual(plan["approvals_needed"], 1)
            for query in ("dry_run=true", "dry_run=draft&dry_run=false"):
                self.assertIn(self.node.rest.ask("POST", path + query, body).status, (400, 409))
        self.assertEqual(self.ok("GET", "config/guarded/a")["value"], 2)

    def test_rights(self):
        with Node() as node:
            self.ok("PUT", "environments/prod", {"parent": "default"}, node)
            self.ok("PUT", "schemas/a/", {"maximum": 5}, node)
            self.ok("POST", "/v3/auth/role/add", {"name": "root"}, node)
            for name in ("read", "propose", "root"):
                if name != "root":
                    grant = {"environment": "prod", "prefix": "a", "verbs": [name]}
                    self.ok("PUT", "roles/" + name, {"grants": [grant]}, node)
                self.ok("PUT", "users/" + name, {"roles": [name]}, node)
                self.ok("POST", "users/%s?action=password" % name, {"password": "pw"}, node)
            self.ok("POST", "/v3/auth/enable", {}, node)
            reader, proposer = (self.ok("POST", "login", {"user": x, "password": "pw"},
                                        node)["token"] for x in ("read", "propose"))
            for token, mode, value, status in ((reader, "draft", 1, 403), (reader, "draft", 9, 403),
                                               (proposer, "true", 1, 403),
                                               (proposer, "draft", 1, 200),
                                               (proposer, "draft", 9, 422)):
                answer = node.rest.ask("POST", "txn?environment=prod&dry_run=" + mode,
                                       [{"key": "a/b", "value": value}], token=token)
                self.assertEqual(answer.status, status, answer)
            for own, status in (("true", 200), ("false", 403)):
                path = "diff?prefix=a/&environment=prod&own=" + own
                self.assertEqual(node.rest.ask("GET", path, token=reader).status, status)
            for prefix, status in (("a", 200), ("a&after=0", 200), ("b", 403)):
                path = "flags?own=true&environment=prod&prefix=" + prefix
                self.assertEqual(node.rest.ask("GET", path, token=reader).status, status)
            root = self.ok("POST", "login", {"user": "root", "password": "pw"}, node)["token"]
            for name in ("a1", "b1"):
                made = node.rest.ask("PUT", "flags/%s?environment=prod" % name, {"enabled": True},
                                     token=root)
                self.assertEqual(made.status, 201)
            listed = node.rest.ask("GET", "flags?own=true&environment=prod", token=reader).json
            self.assertTrue(listed["filtered"])
            self.assertEqual([flag["name"] for flag in listed["flags"]], ["a1"])
            for method, path, body in (
                    ("POST", "flags/b:explain?", {"definition": {"enabled": True}}),
                    ("GET", "flags/b?history=true&", None)):
                answer = node.rest.ask(method, path + "environment=prod", body, token=reader)
                self.assertEqual(answer.status, 403)

    def test_difference_with_inheritance(self):
        self.node.add_environments("base")
        for name in ("left", "right"):
            self.ok("PUT", "environments/" + name, {"parent": "base"})
        self.ok("POST", "txn", [{"environment": e, "key": k, "value": v} for e, k, v in (
            ("base", "a", 1), ("base", "b", 1), ("base", "c", 1), ("left", "a", 1),
            ("right", "b", 2), ("right", "d", 2))])

        def found(query):
            items = self.ok("GET", "diff?environment=left&to_environment=right&" + query)["items"]
            return [x["key"] + " " + x["change"] for x in items]

        self.assertEqual(found("prefix="), ["a removed", "b added", "d added"])
        self.assertEqual(found("prefix=&own=false"), ["b changed", "d added"])
        self.assertEqual(found("key=a&own=false"), [])
        self.assertIn("changed",
                      self.node.cli.must("diff", "b", "--inherited", "--environment", "left",
                                         "--to-environment", "right", "--output", "json"))

    def test_unsaved_flags_and_usage(self):
        needs = {"target_users": ["u"], "prerequisites": [{"flag": "base", "variant": "on"}]}
        for name, flag in (("base", {"enabled": True}), ("idle", needs), ("used", needs)):
            self.ok("PUT", "flags/" + name, flag)
        asking = {"context": {"targetingKey": "u"}}
        for name, flag, member, want in (("new", needs, "variant", "on"),
                                         ("idle", {"percentage": 0}, "variant", "off"),
                                         ("idle", 7, "errorCode", "PARSE_ERROR")):
            answer = self.ok("POST", "flags/%s:explain" % name, {**asking, "definition": flag})
            self.assertEqual(answer[member], want)
        for path in ("idle:explain", "used:evaluate", "used:evaluate"):
            self.assertEqual(self.ok("POST", "flags/" + path, asking)["variant"], "on")
        counts = {x["name"]: sum(x["usage"].get("hours", []))
                  for x in self.ok("GET", "flags?usage=true")["flags"]}
        self.assertEqual(counts, {"base": 2, "idle": 0, "used": 2})
        self.assertEqual([x["name"] for x in self.ok("GET", "flags?prefix=i")["flags"]], ["idle"])

    def test_flag_history(self):
        self.ok("POST", "txn", {"change_log": "a start", "changes": [
            {"kind": "flag", "key": "old", "value": {"percentage": 5}}]})
        self.ok("DELETE", "flags/old")
        items = self.ok("GET", "flags/old?history=true")["items"]
        self.assertEqual([(x["deleted"], x["definition"], x.get("change_log")) for x in items],
                         [(True, None, None), (False, {"percentage": 5}, "a start")])

    def test_secret_patch(self):
        self.ok("POST", "seal/init", {"shares": 3, "threshold": 2})
        self.node.cli.must("secret", "put", "db", "user=app", "password=one", "note=x")
        self.assertEqual(self.node.cli.must("secret", "patch", "db", "password=-", stdin="two"),
                         "version 2\n")
        self.node.cli.must("secret", "patch", "db", "-", stdin='{"note": null}')
        for words in (("db", "a=b", "--version", "1"), ("missing", "a=b")):
            self.assertNotEqual(self.node.cli.run("secret", "patch", *words).returncode, 0)
        self.assertEqual(self.ok("GET", "secrets/db")["data"], {"user": "app", "password": "two"})
