"""`confman export --dir`, `validate`, `plan` and `apply` for a directory."""
import base64
import json
import os
import pathlib
import pty
import re
import select
import subprocess
import threading
import unittest

import yaml

from lib.directories import (DRIFT, EXPORTED, FLAG, PARTLY_APPLIED, POLICY, DirectoryTest, Tripwire,
                             numbered)
from lib.issuer import Issuer
from lib.node import ROOT, Node, confman_bin, wait_until
from lib.seal import sealed_node
from lib.web import curl

TEXTS = ["", " ", "true", "yes", "No", "null", "~", "0755", "1e3", "1_000", "12:30", "2026-01-01",
         "a: b", "a #b", "- a", "*a", "&a", "!a", "<<", "=", "'\"\\", "a\nb", "a\nb\n", "a\n\n",
         "\na", " a\nb", "a \nb", "a\r\nb", "a\n\tb", "a\n  b\n\n# c\n---\n", "\0\x1b\x7f\x85",
         "\u2028\ufeff\ufffd\uffff", "caf\u00e9 \U0001f600", "$${a}", "```\n```"]
# Each is the body of a PUT, since Python would change the spelling of the numbers.
BODIES = ['{"value":%s}' % value for value in (
    "1.10", "1E+5", "-0", "123456789012345678901234567890", "true", "null", "[]", "{}",
    '[[1,[]],{"a":[{"b":{},"":"x\\ny"}]}]', '{"z":1,"a":2,"<<":{"b":1}}', '{"$bytes":"/w=="}',
    '{"$json":1}', '{"$json":1,"b":2}', '"text","type":"json"', '1,"type":"json"',
    '"/wA=","type":"bytes"')] + [json.dumps({"value": text}) for text in TEXTS]
KEYS = ["Case", "case", "a/../b", "a//b/", "/", "..", "con", "a b?c#d%2F", "x" * 256, "123", "<<",
        "true", "\u00e9\u2028", "a: b"]


class RoundTrip(DirectoryTest):
    def populate(self):
        for name, parent in (("base", None), ("prod", "base"), ("Prod", "base"), ("..", None),
                             ("nul", None), ("deep", None), ("only-flags", None)):
            self.assertEqual(self.http("POST", "/v1/txn", [
                {"kind": "environment", "key": name, "value": {"parent": parent}}]).status, 200)
        for i, body in enumerate(BODIES):
            answer = curl(self.node.url + "/v1/config/v%d?environment=prod" % i, "-X", "PUT",
                          body=body.encode())
            self.assertEqual(answer.status, 201, answer.body)
        changes = [{"environment": environment, "key": key, "value": environment + key}
                   for environment in ("prod", "Prod", "..", "nul") for key in KEYS]
        changes += [
            {"environment": "base", "key": "z/host", "value": "db"},
            {"environment": "prod", "key": "a/url", "value": "${z/host}:${secret:secret/db#word}"},
            {"environment": "deep", "key": "d", "value": json.loads("[" * 70 + "]" * 70)},
            {"environment": "mesh", "key": "mesh/callers/*", "value": {"allow": []}},
            {"environment": "only-flags", "kind": "flag", "key": "f", "value": FLAG},
            {"environment": "prod", "kind": "flagset", "value": {"$evaluators": {"r": True}}}]
        self.cli("secret", "put", "db", "word=hunter2")
        self.assertEqual(self.http("POST", "/v1/txn?force=true", changes).status, 200)
        self.node.rest.put("schemas/z/", {"type": "string"})
        self.node.rest.put("schemas/", {})
        self.node.rest.put("guards/z/", {"approvals": 1})
        self.node.rest.put("roles/a%20b", {"permissions": [{"right": "read", "prefix": ""}]})
        self.node.rest.put("roles/dev", {
            "grants": [{"environment": "prod", "prefix": "app/", "verbs": ["write", "admin"]},
                       {"namespace": "secret", "verbs": ["reveal"]}],
            "permissions": [{"right": "write", "key": {"base64": "/w=="}}]})
        self.node.rest.put("vault/sys/policies/acl/team/app", {"policy": POLICY})
        self.node.rest.put("quotas/prefix/team/", {"max_keys": 10})
        self.node.rest.put("quotas/user/ann", {"rate": 5, "burst": 9})

    def stored(self, node):
        everything = json.dumps({"key": "AA==", "range_end": "AA=="}).encode()
        pairs = curl(node.url + "/v3/kv/range", "-X", "POST", body=everything).json["kvs"]
        kinds = (b"config", b"flag", b"flagset", b"env", b"policy")
        items = curl(node.url + "/v1/config?limit=1000&environment=prod").json["items"]
        return ({kv["key"]: kv.get("value") for kv in pairs
                 if base64.b64decode(kv["key"]).split(b"/")[1] in kinds},
                [item["type"] for item in items], curl(node.url + "/v1/roles").json["roles"])

    def test_every_kind_reaches_an_empty_cluster_unchanged(self):
        self.populate()
        first = self.export("tree")
        self.assertEqual(len({name.lower() for name in first}), len(first))
        self.assertEqual([name for name in first if name.endswith(".json")], ["configs/deep.json"])
        self.assertNotIn(b"hunter2", b"".join(first.values()))
        self.assertEqual(yaml.safe_load(first["roles.yaml"])["roles"]["dev"]["grants"][0],
                         {"environment": "prod", "prefix": "app/", "verbs": ["write", "admin"]})
        values = yaml.safe_load(first["configs/prod.yaml"])["configs"]
        self.assertEqual([values["v%d" % i] for i in range(len(BODIES))][-len(TEXTS):], TEXTS)
        done = self.attempt("plan", "tree", status=0)
        self.assertEqual((done.stdout, done.stderr),
                         ("No changes: the cluster matches the directory.\n", ""))
        self.cli("validate", "tree")
        with sealed_node() as other:
            self.cli("secret", "put", "db", "word=other", node=other)
            self.cli("apply", str(self.dir), "--force", node=other)     # KEYS has odd names.
            self.assertEqual(self.export("again", node=other), first)
            self.assertEqual(self.stored(other), self.stored(self.node))
            for name in first.keys() - {"confman.yaml", EXPORTED}:
                (self.dir / name).write_text("{}")
            self.cli("guard", "delete", "z/", node=other)
            self.cli("apply", str(self.dir), node=other)
            self.assertEqual(list(self.export("empty", node=other)), [EXPORTED, "confman.yaml"])

    def test_lists_of_several_pages_and_many_references(self):
        configs = {"k%04d" % i: "${k%04d}" % (i + 300) if i < 900 else i for i in range(1200)}
        self.write(owns={"configs": ["*"], "flags": ["*"]}, configs=configs,
                   flags={"f%d" % i: {"enabled": True} for i in range(250)})
        self.assertIn("are applied atomically", self.cli("apply", "tree"))
        self.assertEqual(self.plan(status=0)["changes"], [])
        self.write(owns={"configs": ["*"], "flags": ["*"]})
        self.assertEqual(self.plan()["removed"], 1450)
        self.cli("apply", "tree")
        self.assertEqual(self.configs(), {})

    def test_an_export_as_json_is_announced(self):
        self.set("a", json.loads("[" * 100 + "]" * 100))
        self.assertIn("configs/prod.json is written as JSON",
                      self.attempt("export", "--dir", "tree", status=0).stderr)

    def test_a_partial_export_owns_only_its_part(self):
        self.set("app/a", 1)
        self.set("other", 1)
        exported = self.export("part", "app/", "--environment", "prod", "--kinds", "configs,guards")
        self.assertRegex(exported.pop(EXPORTED).decode(), r"\w+ config prod/app/a\n$")
        self.assertEqual({name: yaml.safe_load(text) for name, text in exported.items()}, {
            "confman.yaml": {"owns": {"configs": ["prod/app/*"], "guards": ["app/*"]}},
            "configs/prod.yaml": {"environment": "prod", "configs": {"app/a": 1}}})
        self.assertIn("not empty", self.refused("export", "--dir", "part", status=2))


class Files(DirectoryTest):
    def test_messages_name_what_is_missing(self):
        self.assertIn("environment prdo not found",
                      self.attempt("export", "--dir", "out", "-e", "prdo", status=1).stderr)
        self.write(roles={"r": {"grants": [{"prefix": "app/", "verbs": ["read"]}]}})
        self.assertIn("exactly one of environment",
                      self.attempt("validate", "tree", status=2).stderr)

    def test_a_key_that_is_not_utf8_is_not_exported(self):
        self.node.rest.put("config/a%FF?environment=prod", {"value": 1})
        self.assertIn("not UTF-8", self.attempt("export", "-e", "prod", status=1).stderr)
        self.assertIn("not UTF-8", self.attempt("export", "--dir", "out", status=1).stderr)
        self.set("a\ufffd", 1)
        self.assertIn("not UTF-8", self.attempt("export", "--dir", "out", status=1).stderr)

    def test_a_mistyped_owns_is_told_the_right_name(self):
        self.write(own={})
        self.assertIn("valid ones are owns, ", self.attempt("validate", "tree", status=2).stderr)

    def test_errors_have_positions(self):
        self.write(owns={"configs": ["prod/*"], "environments": ["prod"]})
        head = "environment: prod\nconfigs:\n"
        for text, error in (
                ("# c\nconfig: {}", "2, column 1: unknown field"),
                ("configs: {a: 1}", "1, column 1: the file must name its environment"),
                ("owns: {}", "1, column 1: only confman.yaml"),
                (head + "  a: 1\n  a: 2", "4, column 3: a name comes twice"),
                (head + "  mode: 0755", "3, column 9: 0755 could be text or a number"),
                (head + "  a: ${b}", "3, column 3: config prod/a"),
                (head + "  a: ${b}\n  b: ${a}", "3, column 3: config prod/a"),
                (head + "  a/b:\n    c: x\nschemas:\n  a/: {properties: {c: {type: number}}}",
                 "4, column 5: config prod/a/b"),
                ("environment: mesh\nconfigs:\n  mesh/callers/*:\n    alow: []", "4, column 5"),
                ("environment: prod\nflags:\n  f:\n    enabled: true\n    kil: 1", "5, column 5"),
                ("environment: prod\nshared_rules: {a: 1}", "2, column 1: shared rules prod"),
                ("environments:\n  a:\n    parnt: b", "3, column 5: environment a"),
                ("environments:\n  a: {parent: b}\n  b: {parent: a}", "2, column 3: environment a"),
                ("schemas:\n  a:\n    type: 1", "3, column 5: schema a"),
                ("guards:\n  a/:\n    aprovals: 1", "3, column 5: guard a/"),
                ("roles:\n  r:\n    grants:\n      - {environment: a, verbs: [read]}\n"
                 "      - {environment: a, prefx: b, verbs: [read]}", "5, column 9: role r"),
                ("policies:\n  p: path {", "2, column 3: policy p"),
                ("user_quotas:\n  u:\n    rat: 1", "3, column 5: user quota u")):
            with self.subTest(text):
                self.write("x.yml", text)
                self.assertIn("tree/x.yml: line " + error,
                              self.attempt("validate", "tree", status=2).stderr)
        self.refused("apply", "tree", status=2)

    def test_files_that_would_be_ignored_are_refused(self):
        self.assertIn("confman.yaml", self.refused("apply", "tree", status=2))
        self.write(configs={"a": 1})
        self.write("sub/b.yaml.orig", "")
        self.write("sub/c.yaml", configs={"a": 2})
        errors = self.refused("apply", "tree", status=2)
        self.assertIn("tree/sub/b.yaml.orig: is not a .yaml", errors)
        self.assertIn("config prod/a: is also defined in", errors)
        self.write(owns={"configs": ["prod*"]})
        self.assertIn("ENVIRONMENT/PREFIX*", self.refused("plan", "tree", status=2))
        self.write(owns={"configs": ["prod/*/timeout"]})
        self.assertIn("a * only at its end", self.refused("plan", "tree", status=2))
        self.assertIn("no pattern", self.refused("export", "app/*", "--dir", "d", status=2))

    def test_an_empty_file_or_folder_deletes_nothing(self):
        self.write(owns={"configs": ["prod/*"]}, configs={"a": 1})
        self.cli("apply", "tree")
        self.write(owns={"configs": ["prod/*"]})
        (self.dir / "submodule").mkdir()
        self.assertIn("tree/submodule is empty", self.refused("apply", "tree", status=2))
        for name in (".git", "README.md"):
            self.write("submodule/" + name, "text")
            self.assertIn("tree/submodule is empty", self.refused("apply", "tree", status=2))
        for text in ("", "\n", " \r\n", "\ufeff", "# nothing\n", "---\n", "null\n",
                     "environment: prod\n", "environment: prod\nconfigs:\n",
                     "environment: prod\nflags: {}\nconfigs:\n"):
            self.write("submodule/made.yaml", text)
            self.assertIn("made.yaml is empty", self.refused("apply", "tree", status=2))
        self.write("submodule/made.yaml", "{}\n")
        self.write("submodule/none.yaml", configs={})
        self.cli("apply", "tree")
        self.assertEqual(self.configs(), {})

    def test_files_as_editors_save_them(self):
        text = "environment: prod\r\nconfigs:\r\n  %s: |\r\n    a\r\n    b\r\n"
        (self.dir / "confman.yml").write_bytes((text % "bom").encode("utf-8-sig"))
        (self.dir / "WIDE.YAML").write_bytes((text % "wide").encode("utf-16"))
        self.write("c.json", '// c\n{"environment": "prod", "configs": {"json": 1,}}')
        for name in ("empty.yaml", "README.md", ".git/config"):
            self.write(name, "")
        self.cli("apply", "tree")
        self.assertEqual(self.configs(), {"bom": "a\nb\n", "wide": "a\nb\n", "json": 1})

    def test_options_of_the_other_form_are_refused(self):
        self.write("list.json", "[]")
        for words in (("apply", "tree/list.json", "--plan=p"), ("apply", "tree", "-e", "prod"),
                      ("export", "--kinds", "flags"), ("export", "--dir", "d", "--inherited")):
            self.refused(*words, status=2)


class Plans(DirectoryTest):
    def test_each_consistency_level(self):
        for level in ("serializable", "linearizable", "session", "home"):
            self.write(configs={"k": level}, flags={"f": FLAG}, roles={"r": {}})
            self.plan("--consistency", level)
            self.cli("apply", "tree", "--consistency", level)
            self.plan("--consistency", level, status=0)

    def test_drift_with_what_it_reaches(self):
        self.write(environments={"base": {}, "prod": {"parent": "base"}}, environment="base",
                   configs={"db": {"host": "a", "port": 1}}, guards={"db": {"max_value_bytes": 99}})
        self.cli("apply", "tree")
        self.set("db", {"host": "a", "port": 2}, "base")
        text = self.attempt("plan", "tree", status=DRIFT).stdout
        self.assertIn("~ config base/db\n      host: a\n-     port: 2\n+     port: 1\n"
                      "      reaches environment base, guard db\n"
                      "      reaches environment prod, guard db\n", text)
        self.assertIn("applied atomically", text)
        self.assertEqual(self.plan()["changes"][0]["reaches"][1], {
            "environment": "prod", "guards": [{"name": "db", "approvals": 0, "rollout": False}]})
        self.assertRegex(self.attempt("plan", "tree", "--markdown", status=DRIFT).stdout,
                         r"(?s)```diff\n.*\n\+     port: 1\n.*```\n$")
        master, terminal = pty.openpty()
        subprocess.run([confman_bin(), "plan", self.dir, "--endpoint", self.node.endpoint],
                       stdout=terminal, env=dict(os.environ, TERM="xterm"), timeout=60, check=False)
        shown = b""
        while b"atomically" not in shown and select.select([master], [], [], 30)[0]:
            shown += os.read(master, 65536)
        os.close(terminal)
        os.close(master)
        self.assertIn(b"\x1b[32m+     port: 1", shown)

    def test_only_owned_objects_are_deleted(self):
        for key in ("app/old", "apple", "exact", "exactly", "kept"):
            self.set(key, 0)
        self.node.add_environments("production")
        self.set("app/old", 0, "production")
        self.write(owns={"configs": ["prod/app/*", "prod/app/o*", "prod/exact"]},
                   configs={"kept": 1, "app/new": 1})
        self.refused("apply", "tree", "--prune", "--dry-run", status=0)
        self.cli("apply", "tree", "--prune", "--commit", "abc123", "--change-log", "why")
        self.assertEqual(self.configs(), {"app/new": 1, "apple": 0, "exactly": 0, "kept": 1})
        self.assertEqual(self.configs("production"), {"app/old": 0})
        items = [self.http("GET", "/v1/config/%s?environment=prod" % key).json
                 for key in ("kept", "app/new")]
        self.assertEqual(items[0]["revision"], items[1]["revision"])
        self.assertEqual(items[0]["change_log"], "why (commit abc123)")

    def test_an_entry_of_owns_that_misses_its_objects_gets_a_warning(self):
        self.set("cart/old", 0)
        self.set("cart/size", 1)
        self.write(owns={"configs": ["cart/*", "prod/empty/*", "prd/x"], "schemas": ["prod/cart/*"],
                         "shared_rules": ["prod/*"]}, configs={"cart/size": 1})
        offline = self.refused("validate", "tree", status=0)
        for words in (("plan",), ("plan", "--markdown"), ("apply",)):
            said = self.cli(*words, "tree")
            for advice in ('files, write "prod/cart/*"', 'no environment, so write "cart/*"',
                           "names of environments"):
                self.assertIn(advice, said)
                self.assertIn(advice, offline)
            self.assertIn("prd is not declared and has no configs", said)
            self.assertEqual(said.count("matches nothing"), 4, said)
        self.assertEqual(self.configs(), {"cart/old": 0, "cart/size": 1})
        # If the environment exists, the entry means what it says.
        self.node.add_environments("cart")
        self.set("x", 0, "cart")
        self.write(owns={"configs": ["cart/*"]}, configs={"cart/size": 1})
        self.assertNotIn("Warning", self.cli("apply", "tree", "--prune"))
        self.assertEqual(self.configs("cart"), {})

    def test_objects_that_were_deleted_and_created_again(self):
        owns = {kind: ["*"] for kind in ("environments", "flags", "shared_rules", "schemas")}
        for value in (1, None, 2, 3):
            self.write(owns=owns, **{} if value is None else dict(
                environments={"prod": {"parent": "p%d" % value}, "p%d" % value: {}},
                schemas={"s": {"const": value}},
                flags={"f": {"percentage": value}}, shared_rules={"$evaluators": {"r": value}}))
            self.cli("apply", "tree")
            self.plan(status=0)

    def test_a_saved_plan_must_be_current(self):
        self.set("app/a", 1)
        self.write(owns={"configs": ["prod/app/*"]}, configs={"app/a": 2})
        self.plan("--out", "plan.json")
        self.set("app/a", 3)
        self.set("app/a", 1)
        self.assertIn("cluster has changed", self.refused("apply", "tree", "--plan", "plan.json"))
        self.plan("--out", "plan.json")
        self.write("more.yaml", configs={"app/b": 1})
        self.assertIn("directory has changed", self.refused("apply", "tree", "--plan", "plan.json"))
        self.plan("--out", "plan.json")
        self.set("unrelated", 1)
        self.cli("apply", "tree", "--plan", "plan.json")
        self.plan(status=0)

    def test_a_saved_plan_is_for_one_cluster(self):
        self.write(configs={"a": 1})
        self.plan("--out", "plan.json")
        with Node() as other:
            self.assertIn("another cluster", self.attempt(
                "apply", str(self.dir), "--plan", str(self.root / "plan.json"), node=other,
                status=1).stderr)

    def test_limits_hold_for_all_changes_together(self):
        def quotas(lengths):
            return {"a" * n: {"max_keys": 5} for n in lengths}

        for fields, reason in (
                (dict(prefix_quotas=quotas(range(1, 18))), "nested more than 16 deep"),
                (dict(environments={"e%d" % i: {} for i in range(201)}), "200 environments"),
                (dict(guards={"g%d" % i: {"approvals": 1} for i in range(1001)}), "1000 guards")):
            self.write(**fields)
            self.assertIn(reason, self.attempt("validate", "tree", status=2).stderr)
        self.write(prefix_quotas=quotas(range(1, 16)))
        self.cli("apply", "tree")
        self.write(prefix_quotas=quotas((16, 17)))
        self.assertIn("nested more than 16 deep", self.refused("apply", "tree", status=2))
        self.write(owns={"prefix_quotas": ["a"]}, prefix_quotas=quotas((16, 17)))
        self.cli("apply", "tree", "--prune")

    def test_a_new_flag_that_inherits_a_switch_gets_a_warning(self):
        self.node.rest.put("environments/eu", {"parent": "prod"})
        self.node.rest.put("flags/f?environment=prod", FLAG)
        self.cli("flag", "disable", "f", "-e", "prod")
        self.write(environment="eu", flags={"f": FLAG})
        self.assertIn("flag eu/f stays switched off", self.cli("apply", "tree"))

    def test_the_warning_of_the_transaction_is_shown(self):
        flag = dict(FLAG, metadata={"public": True})
        self.write(flags={"f": flag})
        warning = self.node.rest.post("txn?environment=prod&dry_run=true",
                                      [{"kind": "flag", "key": "f", "value": flag}])["warning"]
        self.assertIn(self.plan()["warnings"][0], warning)

    def test_a_mistyped_environment_gets_one_warning(self):
        self.write(environment="prods", configs=numbered(2))
        self.assertEqual(self.plan(status=1)["warnings"], [
            "environment prods is not declared and has no configs; did you mean prod?"])

    def test_a_filtered_list_is_an_error(self):
        self.set("app/a", 1)
        self.set("hidden", 1)
        for line in ("user add root:p", "user grant-role root root", "user add ann:p", "role add r",
                     "role grant r app/ -e prod --verbs read", "user grant-role ann r",
                     "auth enable"):
            self.cli(*line.split())
        for owns in ({"configs": ["prod/*"]}, {"configs": ["*"]}, {"flags": ["*"]},
                     {"guards": ["*"]}, {"roles": ["*"]}, {"policies": ["*"]},
                     {"user_quotas": ["*"]}):
            self.write(owns=owns, configs={"app/a": 1})
            done = self.attempt("plan", "tree", "--user", "ann:p", status=1)
            self.assertIn("cannot be read", done.stderr)
        self.attempt("export", "--dir", "all", "--user", "ann:p", status=1)
        self.assertFalse((self.root / "all").exists())
        self.write(owns={"configs": ["prod/app/*"]}, configs={"app/a": 2})
        self.assertEqual(self.plan("--user", "ann:p")["unchecked"], 1)
        self.assertIn("permission", self.attempt("apply", "tree", "--user", "ann:p",
                                                 status=1).stderr)

    def test_a_rate_limit_only_delays(self):
        self.write(flags={"f%d" % i: {"enabled": True} for i in range(8)})
        self.node.rest.put("quotas/user/", {"rate": 20, "burst": 5})
        self.cli("apply", "tree")
        self.plan(status=0)

    def test_a_plan_that_the_server_refuses(self):
        self.write(configs={"a": "${missing}"})
        done = self.attempt("plan", "tree", "--out", "plan.json", status=1)
        self.assertIn("CANNOT BE APPLIED", done.stdout)
        self.assertIn("${missing}", done.stderr)
        self.assertFalse((self.root / "plan.json").exists())
        self.write(text='roles:\n  "": {}')
        self.assertIn("line 2, column 3", self.refused("plan", "tree", status=2))

    def test_a_change_of_a_parent_keeps_references_resolved(self):
        def define(environments, **fields):
            self.write(owns={"environments": ["prod", "eu"]}, environments=environments, **fields)

        own = {"configs": {"own": "${host}"}}
        self.node.add_environments("base", "new")
        self.set("host", "a", "base")
        self.set("lost", "${host}", "base")
        define({"prod": {"parent": "base"}, "eu": {"parent": "prod"}}, **own)
        self.cli("apply", "tree")
        self.set("other", "${host}", "eu")
        define({"eu": {"parent": "prod"}}, **own)
        self.assertIn("eu inherits from it", self.refused("apply", "tree"))
        for prod in ({"prod": {"parent": None}}, {"prod": {"parent": "new"}}):
            define({"eu": {"parent": "prod"}, **prod}, **own)
            errors = self.refused("apply", "tree")
            self.assertEqual(set(re.findall(r"(\w+): .* would no longer inherit", errors)),
                             {"own", "other"})
        self.assertIn("would no longer inherit", str(self.plan(status=1)["errors"]))
        self.plan("--force")
        self.set("host", "b", "new")
        self.assertEqual(self.plan()["warnings"], [])
        self.cli("apply", "tree")

    def test_an_export_with_undeclared_parents_validates_without_a_warning(self):
        self.put_raw("config/base/host", "b")
        self.cli("environment", "set", "prod", "--parent", "default")
        self.cli("environment", "set", "eu", "--parent", "base")
        self.cli("export", "--dir", "fresh")
        self.assertNotIn("warning", self.refused("validate", "fresh", status=0))

    def test_a_parent_in_use_is_not_deleted(self):
        owns = {"environments": ["*"]}
        self.write(owns=owns, environments={"base": {}, "eu": {"parent": "base"},
                                            "prod": {"parent": "eu"}})
        self.cli("apply", "tree")
        self.write(owns=owns, environments={"base": {}, "prod": {"parent": "eu"}})
        self.assertIn("prod inherits from it", str(self.plan(status=1)["errors"]))
        # The child is outside the directory, and the change is large.
        self.write(owns={"environments": ["eu"]}, configs=numbered(121))
        self.assertIn("prod inherits from it", self.refused("apply", "tree", "--prune"))
        self.write(owns={"environments": ["eu"]})
        self.assertIn("- environment eu", self.cli("apply", "tree", "--prune", "--force"))

    def test_an_export_with_an_undeclared_parent_is_valid(self):
        self.leave_undeclared("base", "prod")
        self.export("tree")
        self.cli("validate", "tree")
        self.plan(status=0)

    def test_a_rollback_of_everything_restores_an_undeclared_parent(self):
        for others in (0, 130):  # The second rollback is large.
            self.leave_undeclared("base", "prod")
            before = self.export("before%d" % others)
            revision = self.node.rest.get("status")["revision"]
            self.write(environments={"base": {"parent": "default"}}, configs=numbered(others))
            self.cli("apply", "tree")
            self.cli("rollback", str(revision), "--everything")
            self.assertEqual(self.export("after%d" % others), before)

    def test_transactions_judge_environments_by_their_result(self):
        def send(*changes, path="/v1/txn"):
            return self.http("POST", path, {"changes": list(changes)})

        def put(name, parent=None):
            return {"kind": "environment", "key": name, "value": {"parent": parent}}

        def delete(name):
            return {"kind": "environment", "key": name, "op": "delete"}

        self.assertEqual(send(put("eu"), put("prod", "eu"), put("other")).status, 200)
        for path in ("/v1/txn", "/v1/txn?dry_run=true", "/v1/drafts"):
            answer = send(delete("eu"), path=path)
            self.assertEqual((answer.status, answer.json["code"]), (409, "referred"), path)
            self.assertIn("prod inherits from it", answer.json["errors"][0]["detail"])
        self.assertEqual(send(delete("other"), put("new", "other")).status, 409)
        for changes in ([delete("eu"), delete("prod")], [delete("eu"), put("prod", "other")]):
            self.assertEqual(send(*changes, path="/v1/txn?dry_run=true").status, 200)
        self.assertEqual(send(delete("eu"), path="/v1/txn?force=true").status, 200)
        for names in (range(100), range(100, 198)):
            self.assertEqual(send(*(put("e%d" % i) for i in names)).status, 200)
        self.assertGreaterEqual(send(put("last")).status, 400)
        self.assertEqual(send(put("last"), delete("e0")).status, 200)

    def test_a_role_in_use_is_not_deleted(self):
        for line in ("user add ann:p", "role add r", "user grant-role ann r"):
            self.cli(*line.split())
        self.write(owns={"roles": ["*"]})
        self.assertIn("while user ann has it", self.refused("apply", "tree", "--prune"))


class NewEnvironments(DirectoryTest):
    environments = ()

    def test_a_declared_one_can_be_filled_and_guarded(self):
        self.write(environments={"prod": {}}, schemas={"app/": {"type": "number"}},
                   configs=numbered(300), flags={"f": FLAG},
                   guards={"app/": {"approvals": 1, "environments": ["prod"]}})
        self.plan()
        self.cli("apply", "tree")
        self.assertEqual(self.configs(), numbered(300))
        self.plan(status=0)

    def test_an_undeclared_one_is_refused_before_any_write(self):
        declared = dict(environments={"dev": {}}, schemas={"s": {}}, environment="dev",
                        configs=numbered(130))
        self.write(**declared)
        for fields in (dict(configs={"a": 1}), dict(flags={"f": FLAG}),
                       dict(environments={"eu": {"parent": "prod"}}),
                       dict(guards={"g": {"approvals": 1, "environments": ["dev", "prod"]}})):
            self.write("more.yaml", **fields)
            for command in "plan", "apply":
                self.assertIn("confman environment set prod", self.refused(command, "tree"))

    def test_a_guard_is_checked_before_the_environment_is_created(self):
        self.node.rest.put("guards/app/k200", {"approvals": 1})
        self.write(environments={"prod": {}}, configs=numbered(300))
        self.assertIn("--draft", self.refused("apply", "tree"))


class Reports(DirectoryTest):
    def test_a_saved_plan_keeps_its_change_log_and_its_environments(self):
        self.write(configs={"a": 1})
        self.plan("--out", "plan.json", "--commit", "abc", "--change-log", "why")
        self.cli("environment", "set", "child", "--parent", "prod")
        self.assertIn("also reach environment child",
                      self.refused("apply", "tree", "--plan", "plan.json"))
        self.plan("--out", "plan.json", "--commit", "abc", "--change-log", "why")
        self.cli("apply", "tree", "--plan", "plan.json")
        history = self.http("GET", "/v1/history/a?environment=prod").json["items"]
        self.assertEqual(history[0]["change_log"], "why (commit abc)")

    def test_every_format_gives_the_reason_of_a_refusal(self):
        self.node.rest.put("schemas/n", {"type": "number"})
        for fields, status, reason in ((dict(configs={"a": "${missing}"}), 1, "${missing}"),
                                       (dict(configs={"n": "x", "o": 1}), 1, "number"),
                                       (dict(typo={}), 2, "line 1, column 1")):
            self.write(**fields)
            self.assertIn(reason, " ".join(self.plan(status=status)["errors"]))
            self.assertIn(reason, self.attempt("plan", "tree", "--markdown", status=status).stdout)

    def test_a_lost_response_of_a_single_write(self):
        self.node.rest.put("flags/lost?environment=prod", FLAG)
        self.write(flags={"lost": dict(FLAG, defaultVariant="on")})
        (self.root / "a.yaml").write_text("lost: 1")
        (self.root / "b.json").write_text('[{"key": "lost", "value": 2}]')
        for marker, words, text in (
                (b'"defaultVariant"', ("apply", "tree", "--draft"), "the draft may exist"),
                (b'"defaultVariant"', ("apply", "tree", "--rollout"), "the rollout may exist"),
                (b"lost", ("import", "a.yaml"), "may have been applied"),
                (b"lost", ("apply", "b.json"), "may have been applied")):
            with Tripwire(self.node.port, marker, lambda: None, loses_response=True,
                          count=2 if "tree" in words else 1) as wire:
                done = self.attempt(*words, "--endpoint", wire.endpoint,
                                    status=PARTLY_APPLIED if "tree" in words else 3)
            self.assertIn(text, done.stderr)

    def test_a_quota_counts_the_result(self):
        self.set("app/old", 1)
        self.node.rest.put("quotas/prefix/confman/config/prod/", {"max_keys": 150})
        self.write(owns={"configs": ["prod/*"]}, configs=numbered(150))
        self.assertIn("quota", self.plan(status=1)["errors"][0])
        self.assertIn("quota", self.refused("apply", "tree"))
        self.cli("apply", "tree", "--prune")
        self.assertEqual(self.configs(), numbered(150))

    def test_a_star_in_a_prefix(self):
        self.write(guards={"w/*": {"approvals": 1}, "w/": {"approvals": 1}})
        self.assertIn('guard "w/*": * is not a wildcard', self.plan(status=2)["errors"][0])
        self.write(roles={"r": {"grants": [dict(environment="prod", prefix="w/*",
                                                verbs=["read"])]}})
        self.assertIn("role r: * is not a wildcard",
                      self.attempt("validate", "tree", status=0).stderr)

    def test_stored_values_that_a_new_schema_breaks(self):
        for key in ("q/changed", "q/deleted", "q/kept"):
            self.set(key, "text")
        self.set("q/valid", 1)
        fields = dict(configs={"q/changed": 1}, schemas={"q/": {"type": "integer"}})
        self.write(owns={"configs": ["prod/q/deleted"]}, **fields)
        self.assertEqual(self.plan("--prune", "--force")["warnings"], [
            "stored values violate the new schema q/, such as that of config "
            "prod/q/kept"])
        self.write(owns={"configs": ["prod/*"]}, **fields)
        self.assertEqual(self.plan("--prune", "--force")["warnings"], [])
        self.node.add_environments("test")
        self.set("q/alias", "${prod:q/valid}", "test")
        self.assertIn("were not checked", self.plan("--prune", "--force")["warnings"][0])


def ruled(name, **more):
    return dict(FLAG, targeting={"if": [{"$ref": name}, "on", "off"]}, **more)


def rules(name):
    return {"$evaluators": {name: {"var": "staff"}}}


def needs(flag, variant="on"):
    return dict(FLAG, prerequisites=[{"flag": flag, "variant": variant}])


class FlagReferences(DirectoryTest):
    OWNS = {"flags": ["prod/*"], "shared_rules": ["prod"]}

    def test_a_missing_shared_rule(self):
        self.write(owns=self.OWNS, shared_rules=rules("staff"), flags={"f": ruled("staff")})
        self.cli("apply", "tree")
        for rule, flag, status, reason in (
                ("staff", ruled("staf"), 2, r"line \d+.*/targeting"),
                ("team", ruled("staff"), 1, "flag prod:f refers to it"),
                ("team", ruled("staff", defaultVariant="on"), 2, "needs the segment")):
            fields = dict(owns=self.OWNS, shared_rules=rules(rule), flags={"f": flag})
            self.write(**fields)
            for command in ("plan", "apply"):
                self.assertRegex(self.refused(command, "tree", status=status), reason)
            # A parent that the files do not mention could have the rule.
            self.assertIn("warning", self.attempt("validate", "tree", status=0).stderr)
            self.write(environments={"prod": {}}, **fields)
            self.attempt("validate", "tree", status=2)

    def test_prerequisites(self):
        for flags, reason in (({"f": needs("g")}, 'needs the flag "g"'),
                              ({"f": needs("g", "yes"), "g": {"enabled": True}}, 'variant "yes"'),
                              ({"f": needs("g"), "g": needs("f")}, "cycle")):
            self.write(flags=flags)
            self.assertIn(reason, self.refused("apply", "tree", status=2))
        self.node.rest.put("flags/g?environment=prod", {"enabled": True})
        self.write(flags={"f": needs("g")})
        self.cli("apply", "tree")
        self.write(flags={"g": {"variants": {"a": 1}, "defaultVariant": "a"}})
        self.assertIn("flag prod/f: /prerequisites/0", self.refused("apply", "tree", status=2))

    def test_inheritance(self):
        self.write(environments={"base": {}, "prod": {"parent": "base"}}, environment="base",
                   shared_rules=rules("staff"))
        self.cli("apply", "tree")
        self.write(flags={"f": ruled("staff")}, shared_rules=rules("local"))
        self.write("base.yaml", environment="base", flags={"g": ruled("local")})
        self.assertIn("environment base lacks", self.refused("apply", "tree", status=2))
        (self.dir / "base.yaml").unlink()
        self.cli("apply", "tree")
        self.write(environments={"prod": {"parent": None}})
        self.assertIn("no longer inherit", self.refused("apply", "tree"))
        self.write(environments={"test": {"parent": "bsae"}})
        self.assertIn("bsae", self.plan(status=1)["errors"][0])

    def test_a_flag_that_is_already_broken_does_not_block_an_apply(self):
        definition = json.dumps(ruled("staff"), sort_keys=True)  # in the order of the file below
        write = ("flag", "set", "f", definition, "-e", "prod")
        self.assertIn('needs the segment "staff"', self.refused(*write))
        self.node.rest.post("txn?environment=prod", [{"kind": "flagset", "value": rules("staff")}])
        self.cli(*write)
        self.node.rest.post("txn?environment=prod&force=true",
                            [{"kind": "flagset", "op": "delete"}])
        self.write(flags={"f": ruled("staff"), "g": FLAG})
        self.cli("apply", "tree")


def many(n, value, name="f%02d"):
    return {name % i: value for i in range(n)}


class Together(DirectoryTest):
    """Changes that are valid only together. With a commit ID, more than 60 are a large change."""
    environments = ()

    def setUp(self):
        super().setUp()
        os.environ["GITHUB_SHA"] = "c"

    def define(self, parents=None, schemas=None, **environments):
        for path in self.dir.iterdir():
            path.unlink()
        kinds = ("environments", "configs", "flags", "shared_rules", "schemas")
        parents = {**dict.fromkeys(environments), **(parents or {})}
        parents = {**dict.fromkeys(filter(None, parents.values())), **parents}
        self.write(owns={kind: ["*"] for kind in kinds}, schemas=schemas or {}, environments={
            name: {"parent": parent} for name, parent in parents.items()})
        for name, fields in environments.items():
            self.write(name + ".yaml", environment=name, **fields)

    def apply(self, *args, options=(), **more):
        self.define(*args, **more)
        self.assertTrue(self.plan(*options)["atomic"])
        before = self.node.rest.get("status")["revision"]
        self.cli("apply", "tree", *options)
        self.assertEqual(self.node.rest.get("status")["revision"], before + 1)
        self.plan(status=0)

    def test_environments_with_their_children_and_contents(self):
        children = {"child%02d" % i: "top" for i in range(61)}
        self.apply(children, child60=dict(configs=numbered(61), flags={"f": FLAG}))
        self.apply()

    def test_configs_that_many_environments_inherit(self):
        children = {"child%d" % i: "base" for i in range(20)}
        self.apply(children, base=dict(configs=numbered(180)))
        self.apply(children, base=dict(configs=numbered(60)), other=dict(configs=many(60, 1)))
        self.apply(children, other=dict(configs=many(60, 1)))
        self.assertEqual(self.configs("base"), {})

    def test_a_shared_rule_with_its_flags(self):
        for name in "ab":
            self.apply(prod=dict(shared_rules=rules(name), flags=many(61, ruled(name))))

    def test_an_environment_that_is_detached_with_its_references(self):
        self.apply({"prod": "base"}, {"z/": {"type": "string"}},
                   base=dict(configs={"z/a": "x"}), prod=dict(configs=many(61, "${z/a}", "z/k%d")))
        self.apply({"prod": None}, {"z/": {"type": "integer"}}, options=["--force"],
                   base=dict(configs={"z/a": 1}), prod=dict(configs={"z/b": 2}))

    def test_a_variant_with_the_flags_that_need_it(self):
        for variant in "ab":
            self.apply(prod=dict(flags={"g": {"variants": {variant: 1}, "defaultVariant": variant},
                                        **many(60, needs("g", variant))}))

    def test_a_value_is_not_checked_against_a_schema_that_is_replaced(self):
        for value in "ab":
            self.apply(schemas={"url": {"const": value}},
                       prod=dict(configs={"host": value, "url": "${host}", **numbered(61, value)}))

    def test_an_old_parent_loses_a_target_in_the_same_transaction(self):
        for parent in ("old", "new"):
            self.apply({"prod": parent}, prod=dict(configs={"url": "${host}"}),
                       **{parent: dict(configs={"host": parent})})


class Guards(DirectoryTest):
    def test_a_guard_holds_for_the_apply_that_removes_it(self):
        self.node.rest.put("guards/app/k150", {"approvals": 1})
        self.write(owns={"guards": ["*"]}, configs=numbered(200))
        self.assertIn("needs a review", self.plan("--prune", status=1)["errors"][0])
        self.assertIn("needs a draft", self.refused("apply", "tree", "--prune"))
        self.assertIn("cannot change guards", self.refused("apply", "tree", "--prune", "--draft"))

    def test_only_a_command_that_works_is_advised(self):
        self.node.rest.put("flags/f?environment=prod", FLAG)
        self.node.rest.put("guards/app/", {"approvals": 1})
        self.node.rest.put("guards/f", {"rollout": True, "flags": True})
        for fields, advice in (
                (dict(configs={"app/a": 1}, roles={"r": {}}), "cannot change roles.*split"),
                (dict(configs=numbered(121), schemas={"a": {}}), "(with|tree) --draft"),
                (dict(configs={"f": 1}), "cannot start .*no connected client.*--now"),
                (dict(flags={"f2": dict(FLAG, defaultVariant="on")}), "cannot create or delete"),
                (dict(configs={"app/a": 1}), "(with|tree) --draft"),
                (dict(flags={"f": dict(FLAG, defaultVariant="on")}), "(with|tree) --rollout")):
            self.write(**fields)
            plan = self.attempt("plan", "tree", status=1 if "split" in advice else DRIFT)
            for text in (plan.stderr or plan.stdout,
                         self.attempt("apply", "tree", status=1).stderr):
                self.assertRegex(text.splitlines()[-1], advice)
        self.write(flags={"f2": dict(FLAG, state="DISABLED")})
        self.assertNotIn("A guard", self.attempt("plan", "tree", status=DRIFT).stdout)
        self.cli("apply", "tree")

    def test_a_value_that_changes_with_its_schema(self):
        self.node.rest.put("schemas/app/", {"maximum": 50})
        self.node.rest.put("guards/app/k059", {"approvals": 1})
        self.write(configs={"app/k059": 200}, schemas={"app/": {"maximum": 500}})
        plan = self.plan()
        reaches = [{"environment": "prod",
                    "guards": [{"name": "app/k059", "approvals": 1, "rollout": False}]}]
        self.assertEqual((plan["reaches"], plan["changes"][0]["reaches"]), (reaches, reaches))
        self.assertIn("tree --draft", self.refused("apply", "tree"))
        # These are more errors than the server lists.
        self.write(configs=numbered(60, 200), schemas={"app/": {"maximum": 500}})
        self.assertIn("tree --draft", self.refused("apply", "tree"))
        self.node.rest.put("guards/app/k059", {"approvals": None, "rollout": True})
        self.assertIn("requires a rollout", self.refused("apply", "tree"))
        self.node.rest.put("guards/app/k059", {"rollout": None, "max_value_bytes": 2})
        self.assertIn("larger than the guard", self.plan(status=1)["errors"][0])
        self.node.rest.put("guards/app/k059", {"max_value_bytes": 3})
        self.cli("apply", "tree")

    def test_a_large_change_does_not_evade_a_deletion_limit(self):
        self.write(owns={"configs": ["prod/*"]}, configs=numbered(500),
                   guards={"app/": {"max_deleted_percent": 35}})
        self.cli("apply", "tree")
        self.write(owns={"configs": ["prod/*"]}, configs=numbered(260))
        self.assertIn("--confirm", self.refused("apply", "tree"))
        self.cli("apply", "tree", "--confirm")
        self.assertEqual(self.configs(), numbered(260))

    def test_drafts_and_rollouts(self):
        self.cli("flag", "set", "f", json.dumps(FLAG), "-e", "prod")
        self.node.rest.put("guards/app/", {"approvals": 1, "author_may_approve": True})
        self.write(configs=dict(numbered(121), **{"app/a": 2}))
        self.assertIn("Created draft", self.cli("apply", "tree", "--draft"))
        self.write(configs={"app/a": 1}, roles={"r": {}})
        self.assertIn("cannot change roles", self.refused("apply", "tree", "--draft"))
        self.write(configs={"app/a": 1})
        self.refused("apply", "tree", "--draft", "--dry-run", status=0)
        os.environ["GITHUB_SHA"] = "abc"
        draft = str(json.loads(self.cli("apply", "tree", "--draft", "--json"))["draft"])
        self.assertEqual(self.configs(), {})
        self.assertEqual(self.http("GET", "/v1/drafts/" + draft).json["change_log"], "commit abc")
        self.assertEqual({item["title"] for item in self.http("GET", "/v1/drafts").json["items"]},
                         {"commit abc"})
        self.cli("draft", "approve", draft)
        self.cli("draft", "publish", draft)
        self.plan(status=0)
        self.write(environments={"dev": {}})
        self.assertIn("cannot change environments", self.refused("apply", "tree", "--rollout"))
        self.write(flags={"f": dict(FLAG, defaultVariant="on")})
        rollout = json.loads(self.cli("apply", "tree", "--rollout", "--json"))["rollout"]
        self.assertEqual(self.http("GET", "/v1/rollouts/%d" % rollout).json["change_log"],
                         "commit abc")
        self.assertEqual(self.plan()["changed"], 1)

    def test_a_revert_does_not_leave_its_rollout_running(self):
        self.write(flags={"f": FLAG})
        self.cli("apply", "tree")
        self.write(flags={"f": dict(FLAG, defaultVariant="on")})
        self.refused("apply", "tree", "--rollout", "--dry-run", status=0)
        rollout = json.loads(self.cli("apply", "tree", "--rollout", "--json"))["rollout"]
        self.assertIn("Rollout %d is changing flag prod/f.\n" % rollout,
                      self.attempt("plan", "tree", status=DRIFT).stdout)
        self.write(flags={"other": FLAG})
        self.cli("apply", "tree")
        self.plan(status=0)
        self.write(flags={"f": FLAG})
        self.assertEqual(self.plan()["rollouts"],
                         [{"id": rollout, "kind": "flags", "name": "prod/f", "unplanned": True}])
        self.assertNotIn("matches", self.attempt("plan", "tree", status=DRIFT).stdout)
        self.assertIn("rollout abort %d" % rollout, self.attempt("apply", "tree", status=1).stderr)
        self.cli("rollout", "abort", str(rollout))
        self.plan(status=0)

    def test_a_rollout_that_an_apply_has_ended_is_not_drift(self):
        self.write(flags={"f": FLAG})
        self.cli("apply", "tree")
        self.write(flags={"f": dict(FLAG, defaultVariant="on")})
        self.cli("apply", "tree", "--rollout")
        self.cli("apply", "tree", "--now")
        self.plan(status=0)

    def test_a_rollout_that_cannot_start(self):
        self.set("a", 1)
        self.write(configs={"a": 2})
        self.assertIn("leave out --rollout",
                      self.refused("apply", "tree", "--rollout", "--dry-run"))
        self.node.rest.put("guards/a", {"approvals": 1})
        self.assertIn("tree --draft", self.refused("apply", "tree", "--rollout"))


class Pipeline(DirectoryTest):
    def test_the_recipe_of_the_manual(self):
        issuer = Issuer()
        self.addCleanup(issuer.close)
        page = pathlib.Path(ROOT, "docs/configs/directory.md").read_text(encoding="utf-8")
        recipe = page.split("## In CI, with OIDC")[1].split("```json")[1].split("```")[0]
        (self.root / "issuers").write_text(
            recipe.replace("https://token.actions.githubusercontent.com", issuer.url))
        node = self.enterContext(Node(args=["--oidc-issuers-file", str(self.root / "issuers")]))
        for line in ("environment set prod", "role grant review app -e prod --verbs propose",
                     'flag set app {"enabled":true} -e prod',
                     "role grant deploy app -e prod --verbs write", "user add root:p",
                     "user grant-role root root", "auth enable"):
            self.cli(*line.split(), node=node)
        self.write(owns={"configs": ["prod/app/*"], "flags": ["prod/app*"]}, configs={"app/a": 1},
                   flags={"app": {"enabled": False}})

        def job(event, ref, repository="shop/config", number="456"):
            context = "pull_request" if event.startswith("pull_request") else "ref:" + ref
            return issuer.token(sub="repo:%s:%s" % (repository, context), event_name=event, ref=ref,
                                repository_id=number)

        def me(token):
            return curl(node.url + "/v1/me", "-H", "Authorization: Bearer " + token)

        main, merge = "refs/heads/main", "refs/pull/1/merge"
        wait_until(lambda: me(job("push", main)).status == 200, 30, "a login")
        for repository in ("shop@123/config@456", "shop/config"):
            for event, ref, roles in (
                    ("push", main, ["deploy"]), ("schedule", main, ["deploy"]),
                    ("push", "refs/heads/other", []), ("pull_request_target", main, []),
                    ("pull_request", merge, ["review"])):
                answer = me(job(event, ref, repository)).json
                self.assertEqual([role["name"] for role in answer["roles"]], roles, (event, ref))
        for repository in ("stranger/config", "shop/config", "shop@123/config@457"):
            self.assertEqual(me(job("push", main, repository, "457")).status, 401)
        users = self.cli("user", "list", "--user", "root:p", node=node)
        self.assertIn("config@456", users)
        self.assertNotIn("stranger", users)

        def run(role, *words, status):
            token = job("push", main) if role == "deploy" else job("pull_request", merge)
            return self.attempt(*words, str(self.dir), "--token", token, node=node, status=status)

        self.assertEqual(json.loads(run("review", "plan", "--json", status=DRIFT).stdout)
                         ["unchecked"], 0)
        self.assertIn("permission", run("review", "apply", status=1).stderr)
        run("review", "apply", "--draft", status=0)
        run("deploy", "apply", status=0)
        run("review", "plan", status=0)


class ProposingPipeline(DirectoryTest):
    def test_it_proposes_to_delete_what_it_has_created(self):
        for line in ("role grant ci app/ -e prod --verbs read,propose", "user add ci:p",
                     "user grant-role ci ci", "user add root:p", "user grant-role root root",
                     "auth enable"):
            self.cli(*line.split())
        root = self.node.rest.using(token=self.node.rest.post(
            "/v3/auth/authenticate", {"name": "root", "password": "p"})["token"])

        def propose_and_publish():
            done = json.loads(self.cli("apply", "tree", "--draft", "--json", "--user", "ci:p"))
            root.post("drafts/%d:publish" % done["draft"], {})
            return [item["key"] for item in root.get("config?environment=prod")["items"]]

        root.set_config("app/theirs", 1, "prod")
        self.write(owns={"configs": ["prod/app/*"]})
        self.write("new.yaml", configs={"app/new": 1})
        self.assertEqual(propose_and_publish(), ["app/new", "app/theirs"])
        (self.dir / "new.yaml").unlink()
        self.assertEqual(propose_and_publish(), ["app/theirs"])

        # A rejected proposal does not claim the name.
        self.write("new.yaml", configs={"app/rejected": 1})
        done = json.loads(self.cli("apply", "tree", "--draft", "--json", "--user", "ci:p"))
        root.post("drafts/%d:reject" % done["draft"], {})
        (self.dir / "new.yaml").unlink()
        self.write("other.yaml", configs={"app/other": 1})
        propose_and_publish()
        root.set_config("app/rejected", 2, "prod")
        self.cli("plan", "tree", "--user", "ci:p")

        # What one export has applied is not the next one's, although that cannot remove the entry.
        (self.dir / ".confman-exported").write_text("# Export 2\n")
        self.write("other.yaml", configs={"app/third": 1})
        self.assertIn("app/other", propose_and_publish())
        self.cli("plan", "tree", "--user", "ci:p")


class LostOutput(DirectoryTest):
    def test_the_reader_ends_after_the_plan(self):
        started = threading.Event()
        for value, words in enumerate(([], ["--json"], ["--draft"])):
            self.write(configs={"marked": value})
            started.clear()
            with Tripwire(self.node.port, b'"prod/marked"',
                          lambda: started.wait() and process.stdout.close()) as wire:
                with subprocess.Popen(
                        [confman_bin(), "apply", self.dir, "--endpoint", wire.endpoint, *words],
                        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
                    started.set()
                    self.assertIn("apply has succeeded", process.stderr.read())
            self.assertEqual(process.returncode, 0)
        self.assertEqual(self.configs(), {"marked": 1})

    def test_there_is_no_reader_at_all(self):
        self.write(configs={"a": 1})
        (self.root / "list.json").write_text('[{"environment": "prod", "key": "b", "value": 1}]')
        reader, writer = os.pipe()
        os.close(reader)
        self.addCleanup(os.close, writer)
        for redirection in ("", ">/dev/full", ">&-", ">&- 2>&-"):
            for path, status in (("tree", 1), ("list.json", 0)):
                done = subprocess.run(
                    ["sh", "-c", 'exec "$@" ' + redirection, "sh", confman_bin(), "apply",
                     self.root / path, "--endpoint", self.node.endpoint],
                    stdout=writer, stderr=subprocess.PIPE, timeout=60, check=False)
                self.assertEqual(done.returncode, status, done)
        self.assertEqual(self.configs(), {"b": 1})


if __name__ == "__main__":
    unittest.main()
