"""The commands for flags: history, diff, rollback, export, and switching off and on."""
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.node import Node, ServerTest, confman_only, target
from lib.upgrade import started_old, upgrade
from lib.web import curl

WHO = {"var": "who"}
ON_OFF = {"on": True, "off": False}
STAFF = {"if": [{"var": "guest"}, "off", None]}
COLORS = {"variants": {"red": "r", "blue": "b"}, "defaultVariant": "red"}
# Name: the definition, and what it serves when it is off.
FLAGS = {
    "share": ({"percentage": 10, "target_users": ["ann"]}, False),
    "bare": ({"enabled": True}, False),
    "static": ({"state": "ENABLED", "variants": ON_OFF, "defaultVariant": "on"}, False),
    "ruled": ({"variants": ON_OFF, "defaultVariant": "on", "targeting": STAFF,
               "metadata": {"owner": "shop"}}, False),
    "no-default": ({"variants": {"yes": True, "no": False}, "defaultVariant": None}, False),
    "dependent": ({"variants": ON_OFF, "defaultVariant": "on",
                   "prerequisites": [{"flag": "bare", "variant": "on"}]}, False),
    "named": (dict(COLORS, metadata={"offVariant": "blue"}), "b"),
    "called-off": ({"variants": {"on": 5, "off": 0}, "percentage": 100}, 0),
}


def flag(rule, **more):
    return {"variants": {"on": True, "off": False}, "defaultVariant": "off", "targeting": rule,
            **more}


@confman_only
class FlagCommandsTest(ServerTest):
    """History, diff, rollback and export of flags, and the refusal of rules with a missing
    variant."""
    environments = ("repeated", "shadow", "h", "json", "race", "long", "guarded", "base", "copy",
                    "off", "in", "v", "never", "type", "w", "s")

    def use_upgraded_server(self, environment, definition):
        """Its flag f is from a cluster version that did not validate raw writes."""
        self.node = self.enterContext(started_old(Node()))
        self.node.cli.must("put", f"confman/flag/{environment}/f", json.dumps(definition))
        upgrade(self.node)

    def put(self, env, name, definition):
        return self.node.rest.ask("PUT", f"flags/{name}?environment={env}", definition)

    def share(self, env, rules):
        change = {"kind": "flagset", "environment": env, "value": {"$evaluators": rules}}
        return self.node.rest.ask("POST", "txn", [change])

    def history(self, env, name):
        return json.loads(self.node.cli.must("flag", "history", name, "-e", env, "--json"))["items"]

    def test_a_flag_with_repeated_fields_can_be_disabled(self):
        text = rb"""{"state": "ENABLED", "defaultVariant": "a", "state": "ENABLED", "variants": {
            "a": {"x": 1, "x": 2} , "b": {}, "\u0061": {"n": 12345678901234567891,
            "list": [{"\"\\" : ",", "": 1, "\"\\": 2, "": 3}]}}}"""
        for name in "cli", "txn":
            path = f"/v1/flags/{name}?environment=repeated"
            curl(self.node.url + path, "-X", "PUT", "-H", "Content-Type: application/json",
                 body=text)
            guard = dict(flags=True, approvals=1, environments=["repeated"])
            self.assertEqual(self.node.rest.ask("PUT", "guards/" + name, guard).status, 201)
            self.assertIn(name, self.node.cli.must("flag", "list", "-e", "repeated"))
            if name == "cli":
                self.node.cli.must("flag", "disable", name, "-e", "repeated", "--dry-run")
                self.node.cli.must("flag", "disable", name, "-e", "repeated")
            else:
                change = dict(op="disable", kind="flag", key=name, environment="repeated")
                self.assertEqual(self.node.rest.ask("POST", "txn", [change]).status, 200)
            self.assertEqual(self.node.rest.ask("GET", path).json["definition"], dict(
                json.loads(text), kill=True, enabled=False, metadata=dict(offVariant="a"),
                state="ENABLED" if name == "cli" else "DISABLED"))
            self.node.cli.must("flag", "history", name, "-e", "repeated")
            self.node.rest.ask("DELETE", "guards/" + name)

    def test_a_kill_switch_cannot_add_a_repeated_field_to_a_guarded_flag(self):
        path = "/v1/flags/shadow?environment=shadow"
        flag = dict(variants=dict(off=dict(x=1)), defaultVariant="off")
        self.node.rest.ask("PUT", path, flag)
        self.node.rest.ask("PUT", "guards/shadow", dict(flags=True, approvals=1))
        self.addCleanup(self.node.rest.ask, "DELETE", "guards/shadow")
        for fields, version in (b'"x": 2, "x": 1', 1), (b'"x": 1', 2):
            curl(self.node.url + path, "-X", "PUT", "-H", "Content-Type: application/json",
                 body=b'{"variants": {"off": {%s}}, "defaultVariant": "off", "kill": true}'
                 % fields)
            self.assertEqual(self.node.rest.ask("GET", path).json["version"], version)

    def test_disable_must_be_the_only_change(self):
        changes = [dict(key="a", value=1), dict(op="disable", kind="flag", key="a")]
        for order in changes, changes[::-1]:
            self.assertIn("only change", self.node.rest.ask("POST", "txn", order).json["detail"])

    def test_history_diff_and_rollback(self):
        self.node.cli.must("flag", "set", "a-b", '{"percentage":10}', "-e", "h", "--change-log",
                           "start")
        self.node.cli.must("flag", "disable", "a-b", "-e", "h", "--change-log", "stop")
        first = str(self.history("h", "a-b")[1]["revision"])
        self.assertIn('~ a-b\n  /enabled\n  + false\n  /kill\n  + true',
                      self.node.cli.must("flag", "diff", "-e", "h", "--from", first))
        for version in "v1", first:
            self.assertIn("confman flag rollback",
                          self.node.cli.expect(1, "rollback", version, "a-b", "-e", "h").stderr)
        self.assertIn("version 9 is not in the history of flag a-b",
                      self.node.cli.expect(1, "flag", "rollback", "v9", "a-b", "-e", "h").stderr)
        self.assertIn("confman flag rollback v3 NAME",
                      self.node.cli.expect(2, "flag", "rollback", "a-b", "v1", "-e", "h").stderr)
        self.node.cli.must("flag", "set", "a-b", "--percentage=5", "-e", "h", "--change-log", "5")
        self.node.cli.must("flag", "rollback", "v1", "a-b", "-e", "h", "--dry-run")
        self.node.cli.must("flag", "rollback", "v1", "a-b", "-e", "h", "--change-log", "back")
        self.node.cli.must("flag", "enable", "a-b", "-e", "h", "--change-log", "go")
        self.assertEqual(self.node.cli.must("flag", "diff", "a-b", "-e", "h", "--from", first), "")
        self.node.cli.must("flag", "delete", "a-b", "-e", "h", "--change-log", "end")
        self.assertEqual([v["change_log"] for v in self.history("h", "a-b")],
                         ["end", "go", "back", "5", "stop", "start"])
        self.assertEqual(len(json.loads(self.node.cli.must(
            "flag", "history", "a-b", "-e", "h", "--json", "--revision", "999999"))["items"]), 6)
        self.assertIn("no history", self.node.cli.expect(1, "flag", "history", "none").stderr)

    def test_switching_prints_json(self):
        self.put("json", "f", {"percentage": 1})
        for verb in "disable", "enable":
            self.assertEqual(json.loads(self.node.cli.must("flag", verb, "f", "-e", "json",
                                                           "--json"))["changed"], 1)

    def test_concurrent_disables_all_succeed(self):
        with ThreadPoolExecutor(12) as pool:
            for _ in range(5):
                self.put("race", "f", {"percentage": 1})
                outputs = pool.map(lambda _: self.node.cli.must("flag", "disable", "f", "-e",
                                                                "race"), range(12))
                self.assertEqual(set(outputs), {"OK\n"})

    def test_long_history(self):
        for i in range(102):
            self.put("long", "f", {"percentage": i / 2})
        self.assertEqual([v["version"] for v in self.history("long", "f")], list(range(102, 0, -1)))

    def test_guards_hold(self):
        self.put("guarded", "f", {"percentage": 1})
        self.put("guarded", "f", {"percentage": 2})
        guard = {"approvals": 1, "environments": ["guarded"], "flags": True}
        self.node.cli.must("guard", "set", "f", "-", stdin=json.dumps(guard))
        self.addCleanup(self.node.cli.must, "guard", "delete", "f")
        for words in ("rollback", "v1", "f"), ("set", "f", '{"percentage": 3}'), ("import", "-"):
            self.assertIn("approval", self.node.cli.expect(
                1, "flag", *words, "-e", "guarded", "--change-log", "x",
                stdin='{"flags": {"f": {"percentage": 4}}}').stderr)
        self.assertEqual(len(self.history("guarded", "f")), 2)

    def test_export_and_import(self):
        self.node.cli.must("environment", "set", "child", "--parent", "base")
        self.share("base", {"staff": {"==": [WHO, "ann"]}})
        self.share("child", {"beta": {"==": [WHO, "bob"]}})
        self.put("base", "inherited", {"enabled": True})
        self.put("child", "both", flag({"if": [{"$ref": "staff"}, "on", {"$ref": "beta"}, "on"]}))
        self.node.cli.must("flag", "set", "exact",
                           '{"variants": {"a": 1.10, "b": 12345678901234567890}}', "-e", "child")
        many = {"flags": {f"f{i}": {"percentage": 5} for i in range(1001)}}
        self.node.cli.must("flag", "import", "-e", "child", stdin=json.dumps(many))
        text = self.node.cli.must("flag", "export", "-e", "child")
        self.assertEqual(len(json.loads(text)["flags"]), 1003)
        self.assertEqual(list(json.loads(text)["$evaluators"]), ["beta", "staff"])
        self.assertIn("12345678901234567890", text)
        result = json.loads(self.node.cli.must("flag", "import", "-e", "child", "--json",
                                               stdin=text))
        self.assertEqual(result["changed"], 0)
        whole = self.node.cli.must("flag", "export", "-e", "child", "--inherited")
        self.node.cli.must("flag", "import", "-e", "copy", stdin=whole)
        self.assertEqual(self.node.cli.must("flag", "export", "-e", "copy"), whole)
        revision = str(self.history("child", "both")[0]["revision"])
        old = json.loads(self.node.cli.must("flag", "export", "-e", "child", "--revision",
                                            revision))
        self.assertEqual((list(old["flags"]), list(old["$evaluators"])),
                         (["both"], ["beta", "staff"]))
        self.node.cli.expect(1, "flag", "export", "--inherited", "--revision", "999999")
        self.assertEqual(self.node.rest.ask("GET", "flags?rules=true&prefix=a").status, 400)

    def test_switching_off_a_flag_with_a_missing_rule(self):
        self.share("off", {"gone": WHO})
        self.put("off", "f", flag({"$ref": "gone"}))
        self.node.rest.post("txn?environment=off&force=true",
                            [{"kind": "flagset", "value": {"$evaluators": {}}}])
        for switch in {"kill": True}, {"enabled": False}, {"state": "DISABLED"}:
            typo, kept = (json.dumps(flag({"$ref": name}, **switch)) for name in ("typo", "gone"))
            self.assertIn('needs the segment "typo"',
                          self.node.cli.expect(1, "flag", "set", "f", typo, "-e", "off").stderr)
            self.node.cli.must("flag", "set", "f", kept, "-e", "off")
            self.assertIn("DISABLED", self.node.cli.must("flag", "eval", "f", "-e", "off"))

    def test_missing_attribute_is_not_a_substring(self):
        self.put("in", "f", flag({"if": [{"in": [WHO, "ann,7"]}, "on", "off"]}))
        for context, value in (({}, False), ({"who": None}, False), ({"who": ["bob"]}, False),
                               ({"who": {}}, False), ({"who": "ann"}, True), ({"who": 7}, True)):
            answer = self.node.rest.ask("POST", "flags/f:evaluate?environment=in",
                                        {"context": context})
            self.assertIs(answer.json["value"], value, context)

    def test_missing_variants(self):
        self.share("v", {"chosen": WHO})
        for rule in ({"if": [WHO, "onn"]}, {"if": [WHO, "on", {"?:": [WHO, "off", "onn"]}]},
                     {"fractional": [["on", 1], ["onn", 1]]}, {"fractional": [WHO, ["onn"]]},
                     {"or": [{"if": [WHO, "onn"]}, "off"]}, {"and": [WHO, "onn"]},
                     {"if": [WHO, True, False]}):
            answer = self.put("v", "bad", flag(rule))
            self.assertEqual(answer.status, 422, rule)
            self.assertRegex(answer.json["errors"][0]["detail"], '"onn"|"true"')
        for i, rule in enumerate((
                {"if": [{"==": [WHO, "x"]}, {"cat": ["o", "n"]}, None]}, WHO, {"if": ["x", "on"]},
                {"fractional": ["seed", ["on", 1], [{"var": "v"}, 1]]}, {"and": ["x", "on"]},
                {"or": [{"if": [WHO, "on", False]}, "", "off"]}, {"$ref": "chosen"})):
            self.assertEqual(self.put("v", f"good{i}", flag(rule)).status, 201, rule)

    def test_rules_that_can_never_be_evaluated(self):
        for condition, cause in (
                ({"fractional": [["on", 99.5], ["off", 0.5]]}, "weights must be integers"),
                ({"fractional": [WHO, [WHO, 0.5]]}, "weights must be integers"),
                ({"fractional": [["on", "50"], ["off", 50]]}, "not a number"),
                ({"fractional": [["on", None], ["off", 50]]}, "not a number"),
                ({"starts_with": [WHO, None]}, "both strings"),
                ({"fractional": [WHO, ["on", 0], ["off", 0]]}, "above 0"),
                ({"fractional": [["on", 2**31 - 1], ["off", 1]]}, "add up"),
                ({"fractional": [[], ["on"]]}, "is empty"),
                ({"sem_ver": [WHO, "==", "1.0.0"]}, "the operator"),
                ({"sem_ver": [WHO, ">", "1.x"]}, "semantic version"),
                ({"sem_ver": [WHO, "1.0.0"]}, "three arguments"),
                ({"ends_with": [WHO, ["a", "b"]]}, "both strings"),
                ({"==": [WHO]}, "too few"), ({"and": WHO}, "must be a list")):
            rule = {"if": [condition, "on"]}
            for answer, place in ((self.put("never", "f", flag(rule)), "/targeting/if/0/"),
                                  (self.share("never", {"r": rule}), "/$evaluators/r/if/0/")):
                self.assertIn(answer.status, (400, 422), condition)
                self.assertIn(place + next(iter(condition)), answer.json["detail"])
                self.assertIn(cause, answer.json["detail"])
        self.share("never", {"share": 50})
        for i, definition in enumerate((
                flag({"fractional": [["on", 99.5], ["off", 0.5]]}, bucketing="growthbook2"),
                flag({"fractional": [["on", WHO], ["off", 0]]}), flag({"fractional": [["on"]]}),
                flag({"fractional": [["on", {"$ref": "share"}], ["off", 0]]}),
                flag({"if": [{"sem_ver": [WHO, "^", "v1.2"]}, "on"]}),
                flag({"if": [{"try": [{"starts_with": [WHO, 1]}, False]}, "on"]}))):
            self.assertEqual(self.put("never", f"good{i}", definition).status, 201, definition)

    def test_results_that_cannot_name_a_variant(self):
        for i, rule in enumerate((
                {"fractional": [[1, 1]]}, {"fractional": [WHO, [1, 1], [["on"], 1]]},
                {"if": [WHO, 5, "off"]}, {"if": [WHO, ["on"], "off"]}, {"?:": [WHO, "on", {}]},
                {"if": [WHO, "on", {"if": [WHO, 0]}]}, {"/": [1, 0]}, {"+": ["a", 1]},
                {"if": [WHO, {"%": [WHO, 2]}, "off"]})):
            answer = self.put("type", f"bad{i}", flag(rule))
            self.assertEqual(answer.status, 422, rule)
            self.assertIn("give a variant's name", answer.json["detail"])
            self.assertEqual(self.put("type", f"bad{i}", flag(rule, kill=True)).status, 201, rule)
        self.share("type", {"prefix": "a"})
        # flagd's test data has the first two rules.
        for i, rule in enumerate((
                {"fractional": [["on", 1], [1, 1]]}, {"fractional": [["on", -50], ["off", 100]]},
                {"if": [1, "on", [], "off", None]}, {"if": [{"if": [WHO, 1, 0]}, "on"]},
                {"fractional": [7, {"if": [WHO, ["on", 1], ["off", 1]]}]},
                {"if": [{"starts_with": [WHO, {"$ref": "prefix"}]}, "on"]})):
            self.assertEqual(self.put("type", f"good{i}", flag(rule)).status, 201, rule)

    @pytest.mark.check
    def test_stored_flag_with_decimal_weights(self):
        split = {"fractional": [["on", 99.5], ["off", 0.5]]}
        stored = flag({"if": [{"!": WHO}, "on", split]})
        self.use_upgraded_server("decimal", stored)
        self.assertRegex(self.node.cli.must("flag", "eval", "f", "-e", "decimal"), "^true\t")
        self.assertEqual(self.put("decimal", "f", dict(stored, kill=True)).status, 200)
        self.assertRegex(self.node.cli.must("flag", "eval", "f", "-e", "decimal"), "^false\t")
        self.node.cli.must("flag", "rollback", "v1", "f", "-e", "decimal")
        self.node.cli.must("flag", "disable", "f", "-e", "decimal")
        self.assertIn("weights must be integers",
                      self.node.cli.expect(1, "flag", "enable", "f", "-e", "decimal").stderr)

    def test_every_way_of_writing(self):
        bad = flag({"if": [WHO, "onn"]})
        self.put("w", "f", flag({}))
        changes = [{"kind": "flag", "environment": "w", "key": "f", "value": bad}]
        for path, body in (("/v1/txn", changes), ("/v1/drafts", {"title": "t", "changes": changes}),
                           ("/v1/import?format=flags&environment=w", {"flags": {"f": bad}})):
            self.assertEqual(self.node.rest.ask("POST", path, body).status, 422, path)
        self.assertIn("onn", self.node.cli.expect(1, "rollout", "start", "f", json.dumps(bad),
                                                  "--flag", "-e", "w").stderr)
        for count in 1, 200:
            file = {"flags": {"f": bad, **{f"g{i}": flag({}) for i in range(count)}}}
            self.assertIn("f is left out", self.node.cli.expect(1, "flag", "import", "-e", "w",
                                                                stdin=json.dumps(file)).stderr)
        self.assertEqual(len(self.history("w", "f")), 1)
        self.assertEqual(len(self.history("w", "g199")), 1)

    def test_shared_rules(self):
        self.node.cli.must("environment", "set", "heir", "--parent", "s")
        rules = {"pick": {"$ref": "inner"}, "inner": {"if": [WHO, "on"]}, "x": {"if": [WHO, "x"]}}
        self.assertEqual(self.share("s", rules).status, 200)
        self.assertEqual(self.put("heir", "f", flag({"$ref": "x"})).status, 422)
        self.assertEqual(self.put("heir", "g", flag({"if": [{"$ref": "x"}, "on"]})).status, 201)
        self.assertEqual(self.put("heir", "f", flag({"$ref": "pick"})).status, 201)
        answer = self.share("s", {**rules, "inner": {"if": [WHO, "onn"]}})
        self.assertEqual(answer.status, 422)
        self.assertIn('"onn" to flag f in heir', answer.json["errors"][0]["detail"])
        self.assertEqual(self.share("s", {**rules, "inner": {"if": [WHO, "off"]}}).status, 200)

    @pytest.mark.check
    def test_stored_flag_with_a_missing_variant(self):
        self.use_upgraded_server("old", flag({"if": [WHO, "onn"]}))
        self.assertEqual(self.node.cli.must("flag", "eval", "f", "-e", "old"),
                         "false\toff\tDEFAULT\n")
        self.node.cli.must("flag", "disable", "f", "-e", "old")
        self.node.cli.must("flag", "enable", "f", "-e", "old")
        self.assertEqual(self.put("old", "f", flag({"if": [WHO, "of"]})).status, 422)
        self.assertEqual(self.put("old", "f", flag({"if": [WHO, "on"]})).status, 200)
        self.node.cli.must("flag", "rollback", "v1", "f", "-e", "old")

    def test_enabled_needs_no_targeting_key(self):
        for word, shown in ("true", "true"), ("on", "true"), ("off", "false"):
            self.assertIn(f"""confman flag set x '{{"enabled": {shown}}}'""",
                          self.node.cli.expect(2, "flag", "set", "x", word).stderr)
        self.node.cli.must("flag", "set", "x", '{"enabled": true}')
        self.assertRegex(self.node.cli.must("flag", "eval", "x"), "^true\ton\t")
        self.assertIs(self.node.rest.ask("POST", "/ofrep/v1/evaluate/flags/x", {}).json["value"],
                      True)


# A flag that is switched off serves its off variant, and gets its rules back when it is on.


@pytest.fixture(scope="module")
def node():
    with Node() as server:
        yield server


def switch(node, op, name, query="", user=None, **fields):
    return node.rest.ask("POST", "txn" + query, [dict(op=op, kind="flag", key=name, **fields)],
                         user=user)


def served(node, name, environment="default"):
    """Returns what Go's OFREP provider uses: it ignores a value whose reason is DISABLED."""
    one, every = (node.rest.ask("POST", "/ofrep/v1/evaluate/flags" + rest, {
        "context": {"targetingKey": "ann"}}, headers={"X-Confman-Environment": environment}).json
                  for rest in ("/" + name, ""))
    assert one in every["flags"]
    return None if one["reason"] == "DISABLED" else one["value"]


def stored(node, name, environment="default"):
    return node.rest.ask("GET", f"flags/{name}?environment={environment}").json["definition"]


def is_inherited(node, name, environment):
    return "from" in node.rest.ask("GET", f"flags/{name}?environment={environment}").json


def family(node, name, definition):
    """Writes the flag in the environment `name`, and returns the name of a new child of that."""
    node.add_environments(name)
    node.rest.ask("PUT", f"environments/{name}-prod", {"parent": name})
    node.rest.ask("PUT", f"flags/{name}?environment={name}", definition)
    return name + "-prod"


@pytest.mark.skipif(target() != "confman", reason="etcd has no flags")
@pytest.mark.parametrize("name", FLAGS)
def test_off_and_on_again_in_a_guarded_environment_that_inherits_the_flag(node, name):
    definition, off = FLAGS[name]
    base, prod = "base-" + name, "prod-" + name
    node.add_environments(base)
    node.rest.ask("PUT", "environments/" + prod, {"parent": base})
    path = f"flags/{name}?environment={base}&force=true"
    assert node.rest.ask("PUT", path, definition).status == 201
    guard = {"flags": True, "approvals": 1, "environments": [prod]}
    assert node.rest.ask("PUT", "guards/" + name, guard).status == 201

    node.cli.must("flag", "disable", name, "-e", prod, "--dry-run")
    assert stored(node, name, prod) == definition
    assert node.cli.expect(0, "flag", "disable", name, "-e", prod).stderr == ""
    assert json.dumps(served(node, name, prod)) == json.dumps(off)
    assert "KILLED" in node.cli.expect(0, "flag", "list", "-e", prod).stdout
    assert switch(node, "switch_off", name, environment=prod).json["changed"] == 0
    assert stored(node, name, base) == definition

    assert switch(node, "switch_on", name, environment=prod).json["code"] == "guard_approvals"
    node.rest.ask("DELETE", "guards/" + name)
    node.cli.must("flag", "enable", name, "-e", prod)
    assert stored(node, name, prod) == definition
    node.cli.must("flag", "delete", name, "-e", prod)
    assert is_inherited(node, name, prod)


@pytest.mark.skipif(target() != "confman", reason="etcd has no flags")
def test_switching_off_names_the_environments_where_the_flag_stays_on(node):
    prod = family(node, "wide", {"percentage": 100})
    for child, parent, definition in (("wide-eu", prod, {"percentage": 1}),
                                      ("wide-off", "wide", {"enabled": False}),
                                      ("unrelated", None, {"percentage": 1})):
        node.rest.ask("PUT", "environments/" + child, {"parent": parent})
        node.rest.ask("PUT", "flags/wide?environment=" + child, definition)
    for _ in "changed", "unchanged":
        assert "stays on in wide-eu, which has" in node.cli.expect(0, "flag", "disable", "wide",
                                                                   "-e", "wide").stderr
    for i in range(9):
        node.rest.ask("PUT", f"environments/{i}{'x' * 49}", {"parent": "wide"})
        switch(node, "switch_on", "wide", environment=f"{i}{'x' * 49}")
    node.rest.ask("PUT", "flags/wide?environment=wide", dict(variants=dict(on=True)))
    warning = switch(node, "switch_off", "wide", environment="wide").json["warning"]
    assert "offVariant" in warning and " more, which have their own" in warning


@pytest.mark.skipif(target() != "confman", reason="etcd has no flags")
@pytest.mark.parametrize("name, own", [("asked", False), ("asked-own", True)])
def test_a_guarded_flag_is_switched_on_by_a_draft(node, name, own):
    prod = family(node, name, FLAGS["static"][0])
    where = name if own else prod
    node.rest.ask("PUT", "guards/" + name, {"flags": True, "approvals": 1,
                                            "author_may_approve": True, "environments": [prod]})
    enable = "flag", "enable", name, "-e", where
    node.cli.must("flag", "disable", name, "-e", where)
    assert f"-e {where} --draft" in node.cli.expect(1, *enable).stderr
    drafts = node.rest.ask("GET", "drafts").json
    node.cli.must(*enable, "--draft", "--dry-run")
    assert node.rest.ask("GET", "drafts").json == drafts
    draft = node.cli.expect(0, *enable, "--draft").stdout.split()[-1]
    assert served(node, name, prod) is False
    for verb in "approve", "publish":
        node.cli.must("draft", verb, draft)
    assert served(node, name, prod) is True
    assert stored(node, name, prod) == FLAGS["static"][0]


@pytest.mark.skipif(target() != "confman", reason="etcd has no flags")
def test_a_guard_that_requires_a_rollout_gets_a_draft_that_can_be_rolled_out(node):
    prod = family(node, "waves", FLAGS["static"][0])
    node.rest.ask("PUT", "guards/waves", {"flags": True, "rollout": True, "environments": [prod]})
    node.cli.must("flag", "disable", "waves", "-e", prod)
    assert "--rollout" in node.cli.expect(1, "flag", "enable", "waves", "-e", prod).stderr
    draft = node.cli.expect(0, "flag", "enable", "waves", "-e", prod, "--draft").stdout.split()[-2]
    node.cli.must("rollout", "start", "--draft", draft, "--dry-run")


@pytest.mark.skipif(target() != "confman", reason="etcd has no flags")
def test_switching_respects_permissions_on_other_definitions():
    with Node() as node:
        prod = family(node, "f", {"percentage": 100})
        node.rest.ask("PUT", "environments/secret", {"parent": prod})
        node.rest.ask("PUT", "flags/f?environment=secret", {"percentage": 100})
        for line in ("role add ops", "user add ann:pw", "user grant-role ann ops",
                     "role grant ops -e f-prod --verbs read,put",
                     "role grant ops -e f --verbs read",
                     "user add root:pw", "user grant-role root root", "auth enable"):
            node.cli.must(*line.split())
        for op, change in ("switch_off", "added"), ("switch_on", "changed"):
            answer = switch(node, op, "f", "?environment=" + prod, user="ann:pw").json
            assert answer["items"][0]["change"] == change and "warning" not in answer


@pytest.mark.skipif(target() != "confman", reason="etcd has no flags")
def test_a_flag_without_an_off_variant_is_disabled_with_a_warning(node):
    node.add_environments("none")
    node.rest.ask("PUT", "flags/color?environment=none", dict(variants=dict(on=True)))
    for more in ["--dry-run"], []:
        assert "offVariant" in node.cli.expect(0, "flag", "disable", "color", "-e", "none",
                                               *more).stderr
    assert served(node, "color", "none") is None
    assert "DISABLED" in node.cli.expect(0, "flag", "list", "-e", "none").stdout
    typo = dict(COLORS, metadata={"offVariant": "green"})
    assert "offVariant" in node.rest.ask("PUT", "flags/typo", typo).json["detail"]


@pytest.mark.skipif(target() != "confman", reason="etcd has no flags")
def test_disable_keeps_its_meaning(node):
    node.rest.ask("PUT", "flags/old", {"percentage": 100})
    for op, value in (("disable", None), ("switch_off", False), ("disable", None),
                      ("switch_on", True)):
        assert switch(node, op, "old").status == 200
        assert served(node, "old") is value


@pytest.mark.skipif(target() != "confman", reason="etcd has no flags")
@pytest.mark.parametrize("name, definition", [
    ("hidden", dict(COLORS, state="DISABLED", metadata={"offVariant": "blue"})),
    ("launch", {"percentage": 0, "metadata": {"offVariant": "on"}}),
    ("yes", {"variants": {"a": True, "b": False}, "defaultVariant": "b",
             "metadata": {"offVariant": "a"}}),
])
def test_switching_off_cannot_turn_a_guarded_feature_on(node, name, definition):
    node.rest.ask("PUT", "flags/" + name, definition)
    node.rest.ask("PUT", "guards/" + name, {"flags": True, "approvals": 1})
    assert switch(node, "switch_off", name).json["code"] == "guard_approvals"
    assert switch(node, "disable", name).status == 200


@pytest.mark.skipif(target() != "confman", reason="etcd has no flags")
def test_an_inherited_flag_needs_read_in_its_environment():
    with Node() as node:
        node.rest.ask("PUT", "environments/prod", {"parent": "default"})
        node.rest.ask("PUT", "flags/f", {"percentage": 5})
        for line in ("role add ops", "user add ann:pw", "user grant-role ann ops",
                     "role grant-permission ops readwrite confman/flag/prod/ --prefix",
                     "user add root:pw", "user grant-role root root", "auth enable"):
            node.cli.must(*line.split())
        assert switch(node, "switch_off", "f", "?environment=prod", user="ann:pw").status == 403
        node.cli.must(
            *"role grant-permission ops read confman/flag/default/f --user root:pw".split())
        assert switch(node, "switch_off", "f", "?environment=prod", user="ann:pw").status == 200
