"""Looking before changing: dry runs as a draft, inherited differences, unsaved flags, their history
and usage; and `secret patch`."""
import json
import subprocess

from lib.node import Node, ServerTest, confman_bin, confman_only
from lib.web import curl


def ask(node, method, path, body=None, token=None):
    return curl(node.url + (path if path[0] == "/" else "/v1/" + path), "-X", method,
                "-H", "content-type: application/json",
                *(["-H", "authorization: Bearer " + token] if token else []),
                body=None if body is None else json.dumps(body).encode())


@confman_only
class PreviewTest(ServerTest):
    def ok(self, method, path, body=None, node=None):
        answer = ask(node or self.node, method, path, body)
        self.assertLess(answer.status, 300, answer)
        return answer.json

    def cli(self, *words, text=""):
        return subprocess.run([confman_bin(), *words, "--endpoint", self.node.endpoint], input=text,
                              capture_output=True, text=True, timeout=60, check=True).stdout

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
                self.assertIn(ask(self.node, "POST", path + query, body).status, (400, 409))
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
                answer = ask(node, "POST", "txn?environment=prod&dry_run=" + mode,
                             [{"key": "a/b", "value": value}], token)
                self.assertEqual(answer.status, status, answer)
            for own, status in (("true", 200), ("false", 403)):
                path = "diff?prefix=a/&environment=prod&own=" + own
                self.assertEqual(ask(node, "GET", path, token=reader).status, status)
            for prefix, status in (("a", 200), ("a&after=0", 200), ("b", 403)):
                path = "flags?own=true&environment=prod&prefix=" + prefix
                self.assertEqual(ask(node, "GET", path, token=reader).status, status)
            root = self.ok("POST", "login", {"user": "root", "password": "pw"}, node)["token"]
            for name in ("a1", "b1"):
                made = ask(node, "PUT", "flags/%s?environment=prod" % name, {"enabled": True}, root)
                self.assertEqual(made.status, 201)
            listed = ask(node, "GET", "flags?own=true&environment=prod", token=reader).json
            self.assertTrue(listed["filtered"])
            self.assertEqual([flag["name"] for flag in listed["flags"]], ["a1"])
            for method, path, body in (
                    ("POST", "flags/a:explain?", {"definition": {"enabled": True}}),
                    ("GET", "flags/b?history=true&", None)):
                answer = ask(node, method, path + "environment=prod", body, reader)
                self.assertEqual(answer.status, 403)

    def test_difference_with_inheritance(self):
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
        self.assertIn("changed", self.cli("diff", "b", "--inherited", "--environment", "left",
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
        self.cli("secret", "put", "db", "user=app", "password=one", "note=x")
        self.assertEqual(self.cli("secret", "patch", "db", "password=-", text="two"), "version 2\n")
        self.cli("secret", "patch", "db", "-", text='{"note": null}')
        for words in (("db", "a=b", "--version", "1"), ("missing", "a=b")):
            self.assertRaises(subprocess.CalledProcessError, self.cli, "secret", "patch", *words)
        self.assertEqual(self.ok("GET", "secrets/db")["data"], {"user": "app", "password": "two"})
