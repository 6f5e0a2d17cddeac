"""History, diff, rollback and export of flags, and the refusal of rules with a missing variant."""
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

from lib.node import ServerTest, confman_bin, confman_only
from lib.web import curl

WHO = {"var": "who"}


def flag(rule, **more):
    return {"variants": {"on": True, "off": False}, "defaultVariant": "off", "targeting": rule,
            **more}


@confman_only
class FlagCommandsTest(ServerTest):
    def cli(self, *words, status=0, stdin=None):
        done = subprocess.run([confman_bin(), *words, "--endpoint", self.node.endpoint], text=True,
                              input=stdin or "", capture_output=True, check=False, timeout=120)
        self.assertEqual(done.returncode, status, done.stdout + done.stderr)
        return done.stderr if status else done.stdout

    def http(self, method, path, body=None):
        return curl(self.node.url + path, "-X", method, "-H", "Content-Type: application/json",
                    body=None if body is None else json.dumps(body).encode())

    def put(self, env, name, definition):
        return self.http("PUT", f"/v1/flags/{name}?environment={env}", definition)

    def share(self, env, rules):
        change = {"kind": "flagset", "environment": env, "value": {"$evaluators": rules}}
        return self.http("POST", "/v1/txn", [change])

    def history(self, env, name):
        return json.loads(self.cli("flag", "history", name, "-e", env, "--json"))["items"]

    def test_a_flag_with_repeated_fields_can_be_disabled(self):
        text = rb"""{"state": "ENABLED", "defaultVariant": "a", "state": "ENABLED", "variants": {
            "a": {"x": 1, "x": 2} , "b": {}, "\u0061": {"n": 12345678901234567891,
            "list": [{"\"\\" : ",", "": 1, "\"\\": 2, "": 3}]}}}"""
        for name in "cli", "txn":
            path = f"/v1/flags/{name}?environment=repeated"
            curl(self.node.url + path, "-X", "PUT", "-H", "Content-Type: application/json",
                 body=text)
            guard = dict(flags=True, approvals=1, environments=["repeated"])
            self.assertEqual(self.http("PUT", "/v1/guards/" + name, guard).status, 201)
            self.assertIn(name, self.cli("flag", "list", "-e", "repeated"))
            if name == "cli":
                self.cli("flag", "disable", name, "-e", "repeated", "--dry-run")
                self.cli("flag", "disable", name, "-e", "repeated")
            else:
                change = dict(op="disable", kind="flag", key=name, environment="repeated")
                self.assertEqual(self.http("POST", "/v1/txn", [change]).status, 200)
            self.assertEqual(self.http("GET", path).json["definition"],
                             dict(json.loads(text), state="DISABLED"))
            self.cli("flag", "history", name, "-e", "repeated")
            self.http("DELETE", "/v1/guards/" + name)

    def test_a_kill_switch_cannot_add_a_repeated_field_to_a_guarded_flag(self):
        path = "/v1/flags/shadow?environment=shadow"
        flag = dict(variants=dict(a=dict(x=1)), defaultVariant="a")
        self.http("PUT", path, flag)
        self.http("PUT", "/v1/guards/shadow", dict(flags=True, approvals=1))
        self.addCleanup(self.http, "DELETE", "/v1/guards/shadow")
        for fields, version in (b'"x": 2, "x": 1', 1), (b'"x": 1', 2):
            curl(self.node.url + path, "-X", "PUT", "-H", "Content-Type: application/json",
                 body=b'{"variants": {"a": {%s}}, "defaultVariant": "a", "kill": true}' % fields)
            self.assertEqual(self.http("GET", path).json["version"], version)

    def test_disable_must_be_the_only_change(self):
        changes = [dict(key="a", value=1), dict(op="disable", kind="flag", key="a")]
        for order in changes, changes[::-1]:
            self.assertIn("only change", self.http("POST", "/v1/txn", order).json["detail"])

    def test_history_diff_and_rollback(self):
        self.cli("flag", "set", "a-b", '{"percentage": 10}', "-e", "h", "--change-log", "start")
        self.cli("flag", "disable", "a-b", "-e", "h", "--change-log", "stop")
        first = str(self.history("h", "a-b")[1]["revision"])
        self.assertIn('~ a-b\n  /kill\n  + true',
                      self.cli("flag", "diff", "-e", "h", "--from", first))
        for target in "v1", first:
            self.assertIn("confman flag rollback",
                          self.cli("rollback", target, "a-b", "-e", "h", status=1))
        self.assertIn("version 9 is not in the history of flag a-b",
                      self.cli("flag", "rollback", "v9", "a-b", "-e", "h", status=1))
        self.assertIn("confman flag rollback v3 NAME",
                      self.cli("flag", "rollback", "a-b", "v1", "-e", "h", status=2))
        self.cli("flag", "rollback", "v1", "a-b", "-e", "h", "--dry-run")
        self.cli("flag", "rollback", "v1", "a-b", "-e", "h", "--change-log", "back")
        self.assertEqual(self.cli("flag", "diff", "a-b", "-e", "h", "--from", first), "")
        self.cli("flag", "delete", "a-b", "-e", "h", "--change-log", "end")
        self.assertEqual([v["change_log"] for v in self.history("h", "a-b")],
                         ["end", "back", "stop", "start"])
        self.assertEqual(len(json.loads(self.cli(
            "flag", "history", "a-b", "-e", "h", "--json", "--revision", "999999"))["items"]), 4)
        self.assertIn("no history", self.cli("flag", "history", "none", status=1))

    def test_switching_prints_json(self):
        self.put("json", "f", {"percentage": 1})
        for verb in "disable", "enable":
            self.assertEqual(json.loads(self.cli("flag", verb, "f", "-e", "json", "--json"))[
                "changed"], 1)

    def test_concurrent_disables_all_succeed(self):
        with ThreadPoolExecutor(12) as pool:
            for _ in range(5):
                self.put("race", "f", {"percentage": 1})
                outputs = pool.map(lambda _: self.cli("flag", "disable", "f", "-e", "race"),
                                   range(12))
                self.assertEqual(set(outputs), {"OK\n"})

    def test_long_history(self):
        for i in range(102):
            self.put("long", "f", {"percentage": i / 2})
        self.assertEqual([v["version"] for v in self.history("long", "f")], list(range(102, 0, -1)))

    def test_guards_hold(self):
        self.put("guarded", "f", {"percentage": 1})
        self.put("guarded", "f", {"percentage": 2})
        guard = {"approvals": 1, "environments": ["guarded"], "flags": True}
        self.cli("guard", "set", "f", "-", stdin=json.dumps(guard))
        self.addCleanup(self.cli, "guard", "delete", "f")
        for words in ("rollback", "v1", "f"), ("set", "f", '{"percentage": 3}'), ("import", "-"):
            self.assertIn("approval", self.cli("flag", *words, "-e", "guarded", "--change-log", "x",
                                               stdin='{"flags": {"f": {"percentage": 4}}}',
                                               status=1))
        self.assertEqual(len(self.history("guarded", "f")), 2)

    def test_export_and_import(self):
        self.cli("environment", "set", "child", "--parent", "base")
        self.share("base", {"staff": {"==": [WHO, "ann"]}})
        self.share("child", {"beta": {"==": [WHO, "bob"]}})
        self.put("base", "inherited", {"enabled": True})
        self.put("child", "both", flag({"if": [{"$ref": "staff"}, "on", {"$ref": "beta"}, "on"]}))
        self.cli("flag", "set", "exact", '{"variants": {"a": 1.10, "b": 12345678901234567890}}',
                 "-e", "child")
        many = {"flags": {f"f{i}": {"percentage": 5} for i in range(1001)}}
        self.cli("flag", "import", "-e", "child", stdin=json.dumps(many))
        text = self.cli("flag", "export", "-e", "child")
        self.assertEqual(len(json.loads(text)["flags"]), 1003)
        self.assertEqual(list(json.loads(text)["$evaluators"]), ["beta"])
        self.assertIn("12345678901234567890", text)
        result = json.loads(self.cli("flag", "import", "-e", "child", "--json", stdin=text))
        self.assertEqual(result["changed"], 0)
        whole = self.cli("flag", "export", "-e", "child", "--inherited")
        self.cli("flag", "import", "-e", "copy", stdin=whole)
        self.assertEqual(self.cli("flag", "export", "-e", "copy"), whole)
        revision = str(self.history("child", "both")[0]["revision"])
        old = json.loads(self.cli("flag", "export", "-e", "child", "--revision", revision))
        self.assertEqual(list(old["flags"]), ["both"])
        self.cli("flag", "export", "--inherited", "--revision", "999999", status=1)
        self.assertEqual(self.http("GET", "/v1/flags?rules=true&prefix=a").status, 400)

    def test_switching_off_a_flag_with_a_missing_rule(self):
        for switch in {"kill": True}, {"enabled": False}, {"state": "DISABLED"}:
            text = json.dumps(flag({"$ref": "typo"}, **switch))
            done = subprocess.run([confman_bin(), "flag", "set", "f", text, "-e", "off",
                                   "--endpoint", self.node.endpoint],
                                  text=True, capture_output=True, check=True, timeout=120)
            self.assertIn("no shared rule", done.stderr)
            self.assertIn("DISABLED", self.cli("flag", "eval", "f", "-e", "off"))

    def test_missing_attribute_is_not_a_substring(self):
        self.put("in", "f", flag({"if": [{"in": [WHO, "ann,7"]}, "on", "off"]}))
        for context, value in (({}, False), ({"who": None}, False), ({"who": ["bob"]}, False),
                               ({"who": {}}, False), ({"who": "ann"}, True), ({"who": 7}, True)):
            answer = self.http("POST", "/v1/flags/f:evaluate?environment=in", {"context": context})
            self.assertIs(answer.json["value"], value, context)

    def test_missing_variants(self):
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
                {"or": [{"if": [WHO, "on", False]}, "", "off"]}, {"$ref": "not-yet"})):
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
        # flagd's test data has the first two rules.
        for i, rule in enumerate((
                {"fractional": [["on", 1], [1, 1]]}, {"fractional": [["on", -50], ["off", 100]]},
                {"if": [1, "on", [], "off", None]}, {"if": [{"if": [WHO, 1, 0]}, "on"]},
                {"fractional": [7, {"if": [WHO, ["on", 1], ["off", 1]]}]},
                {"if": [{"starts_with": [WHO, {"$ref": "prefix"}]}, "on"]})):
            self.assertEqual(self.put("type", f"good{i}", flag(rule)).status, 201, rule)

    def test_stored_flag_with_decimal_weights(self):
        split = {"fractional": [["on", 99.5], ["off", 0.5]]}
        stored = flag({"if": [{"!": WHO}, "on", split]})
        self.cli("put", "confman/flag/decimal/f", json.dumps(stored))
        self.assertRegex(self.cli("flag", "eval", "f", "-e", "decimal"), "^true\t")
        self.assertEqual(self.put("decimal", "f", dict(stored, kill=True)).status, 200)
        self.assertRegex(self.cli("flag", "eval", "f", "-e", "decimal"), "^false\t")
        self.cli("flag", "rollback", "v1", "f", "-e", "decimal")
        self.cli("flag", "disable", "f", "-e", "decimal")
        self.assertIn("weights must be integers",
                      self.cli("flag", "enable", "f", "-e", "decimal", status=1))

    def test_every_way_of_writing(self):
        bad = flag({"if": [WHO, "onn"]})
        self.put("w", "f", flag({}))
        changes = [{"kind": "flag", "environment": "w", "key": "f", "value": bad}]
        for path, body in (("/v1/txn", changes), ("/v1/drafts", {"title": "t", "changes": changes}),
                           ("/v1/import?format=flags&environment=w", {"flags": {"f": bad}})):
            self.assertEqual(self.http("POST", path, body).status, 422, path)
        self.assertIn("onn", self.cli("rollout", "start", "f", json.dumps(bad), "--flag", "-e", "w",
                                      status=1))
        for count in 1, 200:
            file = {"flags": {"f": bad, **{f"g{i}": flag({}) for i in range(count)}}}
            self.assertIn("f is left out", self.cli("flag", "import", "-e", "w", status=1,
                                                    stdin=json.dumps(file)))
        self.assertEqual(len(self.history("w", "f")), 1)
        self.assertEqual(len(self.history("w", "g199")), 1)

    def test_shared_rules(self):
        self.cli("environment", "set", "heir", "--parent", "s")
        rules = {"pick": {"$ref": "inner"}, "inner": {"if": [WHO, "on"]}, "x": {"if": [WHO, "x"]}}
        self.assertEqual(self.share("s", rules).status, 200)
        self.assertEqual(self.put("heir", "f", flag({"$ref": "x"})).status, 422)
        self.assertEqual(self.put("heir", "g", flag({"if": [{"$ref": "x"}, "on"]})).status, 201)
        self.assertEqual(self.put("heir", "f", flag({"$ref": "pick"})).status, 201)
        answer = self.share("s", {**rules, "inner": {"if": [WHO, "onn"]}})
        self.assertEqual(answer.status, 422)
        self.assertIn('"onn" to flag f in heir', answer.json["errors"][0]["detail"])
        self.assertEqual(self.share("s", {**rules, "inner": {"if": [WHO, "off"]}}).status, 200)

    def test_stored_flag_with_a_missing_variant(self):
        self.cli("put", "confman/flag/old/f", json.dumps(flag({"if": [WHO, "onn"]})))
        self.assertEqual(self.cli("flag", "eval", "f", "-e", "old"), "false\toff\tDEFAULT\n")
        self.cli("flag", "disable", "f", "-e", "old")
        self.cli("flag", "enable", "f", "-e", "old")
        self.assertEqual(self.put("old", "f", flag({"if": [WHO, "of"]})).status, 422)
        self.assertEqual(self.put("old", "f", flag({"if": [WHO, "on"]})).status, 200)
        self.cli("flag", "rollback", "v1", "f", "-e", "old")

    def test_enabled_needs_no_targeting_key(self):
        for word, shown in ("true", "true"), ("on", "true"), ("off", "false"):
            self.assertIn(f"""confman flag set x '{{"enabled": {shown}}}'""",
                          self.cli("flag", "set", "x", word, status=2))
        self.cli("flag", "set", "x", '{"enabled": true}')
        self.assertRegex(self.cli("flag", "eval", "x"), "^true\ton\t")
        self.assertIs(self.http("POST", "/ofrep/v1/evaluate/flags/x", {}).json["value"], True)
