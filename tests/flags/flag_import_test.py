"""`confman flag` over a real server, and imports of other systems' flags: who is on which side is
told by their own algorithms."""
import http.client
import json
import os
import re
import subprocess
import tempfile
import unittest

from lib.flag_hashes import fnv1a, growthbook, launchdarkly, murmur3
from lib.node import ServerTest, confman_bin, target

USERS = ["user-%d" % i for i in range(120)] + ["", "ann@example.com", "\u00e4"]

LAUNCHDARKLY = {
    "segments": {"staff": {"key": "staff", "included": ["user-1"], "excluded": ["user-2"],
                           "rules": [{"clauses": [{"attribute": "email", "op": "endsWith",
                                                   "values": ["@example.com"]}]}]}},
    "flags": {
        "rollout": {"key": "rollout", "on": True, "salt": "s4lt", "offVariation": 0,
                    "variations": ["a", "b", "c"],
                    "targets": [{"values": ["user-3"], "variation": 2}],
                    "rules": [{"clauses": [{"attribute": "", "op": "segmentMatch",
                                            "values": ["staff"]}], "variation": 1}],
                    "fallthrough": {"rollout": {"variations": [
                        {"variation": 0, "weight": 30000}, {"variation": 1, "weight": 50000},
                        {"variation": 2, "weight": 20000}]}}},
        "seeded": {"key": "seeded", "on": True, "salt": "x", "offVariation": 0,
                   "variations": [False, True],
                   "fallthrough": {"rollout": {"seed": 61, "variations": [
                       {"variation": 0, "weight": 40000}, {"variation": 1, "weight": 60000}]}}},
        "off": {"key": "off", "on": False, "offVariation": 1, "variations": ["a", "b"],
                "fallthrough": {"variation": 0}},
        "clauses": {"key": "clauses", "on": True, "offVariation": 0, "variations": ["no", "yes"],
                    "rules": [{"clauses": [{"attribute": "age", "op": "greaterThan",
                                            "values": [17]},
                                           {"attribute": "lands", "op": "in", "negate": True,
                                            "values": ["fr"]}], "variation": 1}],
                    "fallthrough": {"variation": 0}},
        "pattern": {"key": "pattern", "on": True, "offVariation": 0, "variations": ["no", "yes"],
                    "rules": [{"clauses": [{"attribute": "email", "op": "matches",
                                            "values": ["^a"]}], "variation": 1}],
                    "fallthrough": {"variation": 0}}}}

UNLEASH = {"version": 2, "features": [
    {"name": "gradual", "enabled": True, "strategies": [
        {"name": "flexibleRollout", "parameters": {"rollout": "35", "stickiness": "default",
                                                   "groupId": "group"}}]},
    {"name": "named", "enabled": True, "strategies": [
        {"name": "userWithId", "parameters": {"userIds": "user-1, user-5"}},
        {"name": "flexibleRollout", "parameters": {"rollout": "100"}, "segments": [7],
         "constraints": [{"contextName": "plan", "operator": "IN", "values": ["gold"]}]}]},
    {"name": "disabled", "enabled": False, "strategies": [{"name": "default"}]},
    {"name": "hashed-twice", "enabled": True, "variants": [{"name": "a", "weight": 1000}],
     "strategies": []}],
    "segments": [{"id": 7, "constraints": [{"contextName": "age", "operator": "NUM_GTE",
                                            "value": "18"}]}]}

GROWTHBOOK = {"features": {
    "experiment": {"defaultValue": "none", "rules": [
        {"condition": {"plan": {"$ne": "free"}}, "variations": ["none", "red", "blue"],
         "weights": [0.3, 0.3, 0.4], "coverage": 0.7, "hashVersion": 2, "seed": "exp"}]},
    "share": {"defaultValue": False, "rules": [{"force": True, "coverage": 0.25}]},
    "ruled": {"defaultValue": 1, "rules": [
        {"condition": {"$or": [{"age": {"$gt": 60}}, {"plan": {"$in": ["gold"]}}]}, "force": 2}]},
    "spaced": {"defaultValue": 1, "rules": [{"variations": [1, 2], "namespace": ["n", 0, 1]}]}}}

GOFF = {
    "split": {"variations": {"B": "bee", "A": "ay", "C": "sea"},
              "defaultRule": {"percentage": {"C": 32.2, "B": 33.3, "A": 34.5}}},
    "ruled": {"variations": {"on": True, "off": False}, "metadata": {"owner": "shop"},
              "targeting": [{"query": "{\"==\": [{\"var\": \"plan\"}, \"gold\"]}",
                             "variation": "on"}],
              "defaultRule": {"variation": "off"}},
    "written": {"variations": {"on": True, "off": False},
                "targeting": [{"query": "plan eq \"gold\"", "variation": "on"}],
                "defaultRule": {"variation": "off"}}}

FLAGD = {"$evaluators": {"staff": {"ends_with": [{"var": "email"}, "@example.com"]}},
         "metadata": {"team": "web", "owner": "all"},
         "flags": {"page": {"state": "ENABLED", "variants": {"on": True, "off": False},
                            "defaultVariant": "off", "metadata": {"owner": "shop"},
                            "targeting": {"if": [{"$ref": "staff"}, "on", None]}},
                   "lost": {"state": "ENABLED", "variants": {"on": True},
                            "targeting": {"if": [{"$ref": "nobody"}, "on"]}}}}


@unittest.skipIf(target() != "confman", "a door that only confman has")
class FlagImportTest(ServerTest):
    def setUp(self):
        super().setUp()
        self.environment = self.name("e").replace("/", "-")
        self.node.add_environments(self.environment)
        self.http = http.client.HTTPConnection(self.node.endpoint, timeout=60)
        self.addCleanup(self.http.close)

    def flag(self, *words, status=0, text=None):
        done = subprocess.run([confman_bin(), "flag", *words, "--endpoint", self.node.endpoint,
                               "--environment", self.environment], input=text or "",
                              capture_output=True, text=True, timeout=60)
        self.assertEqual(done.returncode, status, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def bring(self, form, file, left_out=0):
        said = self.flag("import", "-", "--format", form, text=json.dumps(file),
                         status=1 if left_out else 0)
        if left_out:
            self.assertIn("%d were left out" % left_out, said)
        return said

    def side(self, name, user=None, **context):
        if user is not None:
            context["targetingKey"] = user
        self.http.request("POST", "/ofrep/v1/evaluate/flags/%s?environment=%s" % (
            name, self.environment), json.dumps({"context": context}))
        answer = json.loads(self.http.getresponse().read())
        self.assertNotIn("errorCode", answer, answer)
        return answer.get("value")

    def test_commands(self):
        self.assertIn("version 1", self.flag("set", "beta", '{"percentage": 0}'))
        self.assertIn("version 2", self.flag("set", "beta", "-",
                                             text='{"target_users": ["ann"], "percentage": 0}'))
        self.assertEqual(self.flag("eval", "beta", "targetingKey=ann"),
                         "true\ton\tTARGETING_MATCH\n")
        self.assertIn("the targeting key is one of target_users",
                      self.flag("explain", "beta", "targetingKey=ann", "age=7"))
        self.flag("disable", "beta")
        self.assertIn("KILLED", self.flag("list"))
        self.assertEqual(self.flag("eval", "beta"), "false\toff\tDISABLED\n")
        self.flag("enable", "beta")
        self.assertNotIn("kill", json.loads(self.flag("get", "beta")))
        self.assertEqual(json.loads(self.flag("list", "--output", "json"))["flags"][0]["version"],
                         4)
        self.assertIn("/percentage", self.flag("set", "beta", '{"percentage": 101}', status=1))
        self.assertIn("wants NAME", self.flag("get", status=2))
        self.assertIn("MEMBER=VALUE", self.flag("eval", "beta", "ann", status=2))
        self.assertIn("is none of", self.flag("give", "beta", status=2))
        self.flag("delete", "beta")
        self.assertIn("no such flag", self.flag("get", "beta", status=1))

    def test_flagd(self):
        said = self.bring("flagd", FLAGD, left_out=1)
        self.assertIn("no shared rule \"nobody\"", said)
        self.assertIs(self.side("page", "u", email="a@example.com"), True)
        self.assertIs(self.side("page", "u", email="a@example.org"), False)
        self.assertEqual(json.loads(self.flag("get", "page"))["metadata"],
                         {"owner": "shop", "team": "web"})

    def test_dry_run_and_faults(self):
        many = {"flags": {"f%03d" % i: {"variants": {"a": 1}} for i in range(230)}}
        said = self.flag("import", "--dry-run", text=json.dumps(many))
        self.assertIn("230 flags would be written\n", said)
        self.assertEqual(self.flag("list").count("\n"), 1)
        many["flags"]["f229"]["variants"] = {}
        many["flags"]["f228"]["state"] = "on"
        said = self.flag("import", text=json.dumps(many), status=1)
        self.assertIn("/variants", said)
        self.assertIn("/state", said)
        for name in ("f228", "f229"):
            self.assertIn(name + " is left out", said)
        revision = re.search(r"228 flags written in 1 transaction, revision (\d+)", said).group(1)
        undone = subprocess.run([confman_bin(), "undo", revision, "--endpoint",
                                 self.node.endpoint], capture_output=True, text=True, check=True)
        self.assertIn("changed: 228, ", undone.stdout)
        self.assertEqual(self.flag("list").count("\n"), 1)
        with tempfile.TemporaryDirectory() as folder:
            path = os.path.join(folder, "flags.json")
            with open(path, "w", encoding="ascii") as f:
                json.dump({"flags": [{"key": "one", "variants": {"a": 1}}]}, f)
            self.assertIn("1 flags written in 1 transaction", self.flag("import", path))
            self.assertIn("1 flags written in 1 transaction", self.flag("import", path))
        self.assertIn('"version":1,', self.flag("list", "--output", "json"))
        for text, words in (("{", ()), ("{}", ()), ("{}", ("--format", "unleash")),
                            ("{}", ("--format", "other"))):
            self.flag("import", *words, text=text, status=2)

    def test_many_refused_and_their_heirs(self):
        """An answer names 20 faults; each flag is named all the same, and whoever needs one."""
        flags = {"f%03d" % i: {"variants": {}} for i in range(50)}
        flags["a~b"] = {"variants": {}}
        flags["heir"] = {"percentage": 5, "prerequisites": [{"flag": "f007", "variant": "on"}]}
        flags["good"] = {"percentage": 5}
        said = self.flag("import", text=json.dumps({"flags": flags}), status=1)
        self.assertIn("52 were left out", said)
        self.assertIn("a~b is left out", said)
        self.assertIn("heir is left out: it needs f007", said)
        self.assertIn("1 flags written", said)
        self.assertEqual(self.flag("list").count("\n"), 2)

    def test_digits(self):
        text = ('{"flags":{"rate":{"variants":{"a":1.10,"b":123456789012345678901234567890,'
                '"c":-0.0},"defaultVariant":"a"}}}')
        self.flag("import", text=text)
        for _ in range(2):
            said = self.flag("get", "rate")
            for digits in ("1.10", "123456789012345678901234567890", "-0.0"):
                self.assertRegex(said, r" %s[,\n]" % re.escape(digits))
            self.flag("disable", "rate")
            self.flag("enable", "rate")
        self.assertEqual(self.flag("eval", "rate", "age=1.50"), "1.10\ta\tSTATIC\n")

    def test_as_one_request(self):
        """As the route takes it: the whole environment, judged as one, also when it is replaced."""
        def bring(file, query="", status=200):
            self.http.request("POST", "/v1/import?format=flags&environment=%s%s" % (
                self.environment, query), json.dumps(file))
            got = self.http.getresponse()
            body = json.loads(got.read())
            self.assertEqual(got.status, status, body)
            return body
        many = {"f%04d" % i: {"variants": {"a": i}} for i in range(3000)}
        rules = {"staff": {"ends_with": [{"var": "email"}, "@example.com"]}}
        got = bring({"flags": many, "$evaluators": rules}, "&change_log=moved")
        self.assertEqual((got["changed"], got["added"]), (3001, 3001))
        many["f0007"] = {"variants": {"a": 8}}
        del many["f0008"]
        got = bring({"flags": many}, "&replace=true")
        self.assertEqual((got["changed"], got["unchanged"], got["removed"]), (2, 2998, 1))
        self.assertEqual([(x["kind"], x["key"], x["change"]) for x in got["items"]],
                         [("flag", "f0007", "changed"), ("flag", "f0008", "removed")])
        many["f0009"] = {"variants": {}}
        got = bring({"flags": many}, status=400)
        self.assertEqual(got["errors"][0]["pointer"], "/flags/f0009")
        bring({"flags": []}, status=400)
        bring([1], status=400)
        bring({"flags": {}, "metadata": {"a": 1}}, status=400)
        bring({"flags": {}}, "&prefix=a/", status=400)

    def test_launchdarkly(self):
        self.bring("launchdarkly", LAUNCHDARKLY)
        self.assertEqual([self.side("pattern", "u", email=x) for x in ("ab", "ba")], ["yes", "no"])
        for user in filter(None, USERS):
            at = launchdarkly("rollout.s4lt", user)
            want = "a" if at < 0.3 else "b" if at < 0.8 else "c"
            want = {"user-1": "b", "user-3": "c"}.get(user, want)
            self.assertEqual(self.side("rollout", user), want, user)
            self.assertEqual(self.side("seeded", user), launchdarkly("61", user) >= 0.4, user)
        self.assertEqual(self.side("rollout", "user-4", email="x@example.com"), "b")
        self.assertEqual(self.side("off", "u"), "b")
        for context, want in (({"age": 18, "lands": ["de"]}, "yes"),
                              ({"age": 18, "lands": ["de", "fr"]}, "no"),
                              ({"age": 18, "lands": "de"}, "yes"), ({"age": 18}, "no"),
                              ({"lands": "de"}, "no"), ({"age": "x", "lands": "de"}, "no")):
            self.assertEqual(self.side("clauses", "u", **context), want, context)

    def test_launchdarkly_negated_clauses(self):
        clause = {"attribute": "groups", "op": "in", "values": ["a"], "negate": True}
        self.bring("launchdarkly", {"flags": {"other": {
            "key": "other", "on": True, "offVariation": 0, "variations": [False, True],
            "fallthrough": {"variation": 0}, "rules": [{"clauses": [clause], "variation": 1}]}}})
        self.assertIs(self.side("other", "u"), False)
        for groups, want in ((None, False), ([], True), (["b"], True), (["b", "a"], False),
                             ("a", False), ("", True), (False, True)):
            self.assertIs(self.side("other", "u", groups=groups), want, groups)

    def test_launchdarkly_bucket_by(self):
        def flag(*weights, **rollout):
            shares = [{"variation": i, "weight": weight} for i, weight in enumerate(weights)]
            return {"on": True, "variations": ["a", "b", "c"], "offVariation": 2, "fallthrough": {
                "rollout": {"bucketBy": "org", "seed": 7, "variations": shares, **rollout}}}

        self.bring("launchdarkly", {"flags": {
            "tiny": flag(1, 99999), "zero": flag(0, 1, 99999),
            "path": flag(1, 99999, bucketBy="/org/id", contextKind="user")}})
        for context in ({}, *({"org": org} for org in (None, True, False, 1.5, [], ["x"], {}))):
            self.assertEqual([self.side(name, "u", **context) for name in ("tiny", "zero", "path")],
                             ["a", "b", "a"], context)
        for org in ("x", "", 0, 12):
            self.assertEqual(self.side("tiny", "u", org=org), "b", org)
            self.assertEqual(self.side("path", "u", org={"id": org}), "b", org)

    def test_launchdarkly_contains_compares_only_strings(self):
        clause = {"attribute": "x", "op": "contains", "values": ["a", 1, None]}
        self.bring("launchdarkly", {"flags": {"has": {
            "on": True, "offVariation": 0, "variations": [False, True],
            "fallthrough": {"variation": 0}, "rules": [{"clauses": [clause], "variation": 1}]}}})
        for x, want in (("bab", True), ([1, "ab"], True), ([["a"]], False), ("1", False),
                        (None, False)):
            self.assertIs(self.side("has", "u", x=x), want, x)

    def test_reserved_attribute_names(self):
        rules = [{"variation": 1, "clauses": [{"op": "in", "values": ["u"], **clause}]}
                 for clause in ({"attribute": "targetingKey"},
                                {"attribute": "/targetingKey", "contextKind": "user"})]
        rules.append({"clauses": [], "rollout": {
            "bucketBy": "targetingKey", "variations": [{"variation": 1, "weight": 100000}]}})
        said = self.bring("launchdarkly", {"flags": {"f%d" % i: {
            "on": True, "variations": [False, True], "fallthrough": {"variation": 0},
            "key": "f", "salt": "s", "rules": [rule]} for i, rule in enumerate(rules)}}, 3)
        said += self.bring("unleash", {"features": [{"name": "f", "enabled": True, "strategies": [
            {"name": "default", "constraints": [
                {"contextName": "targetingKey", "operator": "IN", "values": ["u"]}]}]}]}, 1)
        self.assertEqual(said.count("is left out: it uses an attribute named targetingKey"), 4)

    def test_an_attribute_reference_with_a_wrong_escape(self):
        clause = {"op": "in", "values": ["u"], "attribute": "/~\u00e9", "contextKind": "user"}
        self.assertIn("not a valid attribute reference", self.bring("launchdarkly", {"flags": {
            "f": {"on": True, "variations": [False, True], "fallthrough": {"variation": 0},
                  "rules": [{"variation": 1, "clauses": [clause]}]}}}, 1))

    def test_unleash(self):
        self.bring("unleash", UNLEASH)
        self.assertEqual(self.side("hashed-twice.variant", "u")["name"], "a")
        for user in filter(None, USERS):
            self.assertEqual(self.side("gradual", user),
                             murmur3("group:" + user) % 100 + 1 <= 35, user)
            self.assertEqual(self.side("named", user), user in ("user-1", "user-5"), user)
        self.assertEqual(murmur3("gr1:123") % 100 + 1, 73)      # published
        self.assertIs(self.side("named", "u", plan="gold", age=18), True)
        self.assertIs(self.side("named", "u", plan="gold", age=17), False)
        self.assertIs(self.side("named", "u", plan="gold"), False)
        self.assertIs(self.side("disabled", "u"), False)

    def test_unleash_sticks_to_the_session(self):
        self.bring("unleash", {"features": [{"name": "half", "enabled": True, "strategies": [
            {"name": "flexibleRollout", "parameters": {"rollout": 50, "stickiness": "default"}}]}]},
                   0)
        for who in filter(None, USERS):
            want = murmur3("half:" + who) % 100 + 1 <= 50
            self.assertEqual(self.side("half", None, sessionId=who), want, who)
            self.assertEqual(self.side("half", who, sessionId="other"), want, who)

    def test_unleash_versions_and_those_without_an_id(self):
        def feature(name, strategy, *constraints, **parameters):
            return {"name": name, "enabled": True, "strategies": [
                {"name": strategy, "parameters": parameters, "constraints": constraints}]}
        self.bring("unleash", {"features": [
            feature("all", "gradualRolloutUserId", percentage="100", groupId="g"),
            feature("new", "default", {"contextName": "version", "operator": "SEMVER_GTE",
                                       "value": "2.0.0"})]}, 0)
        self.assertIs(self.side("all", "u"), True)
        self.assertIs(self.side("all"), False)
        for version, want in (("2.0.0", True), ("1.9.9", False), ("v2.0.0", False), ("x", False)):
            self.assertIs(self.side("new", "u", version=version), want, version)

    def test_unleash_export(self):
        """What is enabled, and by which strategies, stands beside the features."""
        def strategy(feature, rollout):
            return {"name": "flexibleRollout", "featureName": feature, "constraints": [],
                    "parameters": {"groupId": feature, "rollout": rollout, "stickiness": "userId"}}

        def enabled(feature, yes, where="production"):
            return {"featureName": feature, "environment": where, "enabled": yes}
        said = self.bring("unleash", {
            "features": [{"name": n, "type": "release"} for n in ("all", "some", "no", "two")],
            "featureStrategies": [strategy("all", "100"), strategy("some", "35"),
                                  strategy("no", "100")],
            "featureEnvironments": [enabled("all", True), enabled("some", True),
                                    enabled("no", False), enabled("two", True),
                                    enabled("two", True, "test")]}, 1)
        self.assertIn("two is left out: the file has several environments", said)
        for user in filter(None, USERS):
            self.assertIs(self.side("all", user), True)
            self.assertIs(self.side("no", user), False)
            self.assertEqual(self.side("some", user), murmur3("some:" + user) % 100 + 1 <= 35)

    def test_no_flag_is_dropped_silently(self):
        flags = [{"key": "f", "state": "ENABLED", "variants": {"a": 1, "b": 2}, "defaultVariant": v}
                 for v in "abb"]
        self.assertIn("different flags of this name", self.bring("flagd", {"flags": flags}, 3))
        self.bring("flagd", {"flags": flags[1:]})
        for kind, features in (("unleash", {"f": {}}), ("growthbook", [{"id": "f"}])):
            self.assertIn("check --format", self.flag(
                "import", "-", "--format", kind, text=json.dumps({"features": features}), status=2))

    def test_a_zero_byte_does_not_cut_a_name(self):
        self.assertIn("its key goes on after a zero byte", self.bring("flagd", {"flags": [
            {"key": "f\0x", "state": "ENABLED", "variants": {"a": 1}, "defaultVariant": "a"}]}, 1))
        file = {"features": [{"name": "f\0x", "enabled": True, "strategies": []}]}
        self.assertIn('"name" has a zero byte', self.flag(
            "import", "-", "--format", "unleash", text=json.dumps(file), status=2))

    def test_what_is_not_known_is_left_out(self):
        """Each of these decides there who gets what."""
        rule = {"force": True, "range": [0, 0.1]}
        for kind, file, named in (
                ("growthbook", {"features": {"f": {"defaultValue": False, "rules": [rule]}}},
                 'a rule has "range"'),
                ("unleash", {"features": [{"name": "f", "enabled": True, "strategies": [
                    {"name": "default", "hours": "9-17"}]}]}, 'a strategy has "hours"'),
                ("unleash", {"features": [{"name": "f"}]}, 'it has no "enabled"'),
                ("launchdarkly", {"flags": {"f": {
                    "key": "f", "on": True, "variations": [1], "offVariation": 0,
                    "fallthrough": {"variation": 0}, "holdout": {"key": "h"}}}},
                 'it has "holdout"'),
                ("goff", {"f": {"variations": {"a": 1}, "defaultRule": {"variation": "a"},
                                "window": "9-17"}}, 'it has "window"')):
            self.assertIn("f is left out: " + named, self.bring(kind, file, 1))

    def test_growthbook_lists_and_edges(self):
        def feature(**rule):
            return {"defaultValue": False, "rules": [rule]}
        self.bring("growthbook", {"features": {
            "in": feature(force=True, condition={"tags": {"$in": ["a", "b"]}}),
            "nin": feature(force=True, condition={"tags": {"$nin": ["a", "b"]}}),
            "nobody": feature(force=True, coverage=0),
            "single": feature(variations=[True])}}, 0)
        for tags, among in ((["a"], True), (["c", "b"], True), (["c"], False), ("a", True),
                            ("c", False), ([], False)):
            self.assertIs(self.side("in", "u", tags=tags), among, tags)
            self.assertIs(self.side("nin", "u", tags=tags), not among, tags)
        for user in USERS:
            self.assertIs(self.side("nobody", user), False)
            self.assertIs(self.side("single", user), False)

    def test_types_are_as_strict_as_there(self):
        """LaunchDarkly compares numbers with numbers alone; GrowthBook's versions are texts."""
        def rule(op, *values, **more):
            return {"clauses": [dict({"attribute": "v", "op": op, "values": values}, **more)],
                    "variation": 1}

        def flag(key, *rules):
            return {"key": key, "on": True, "offVariation": 0, "variations": [False, True],
                    "fallthrough": {"variation": 0}, "rules": rules}
        self.bring("launchdarkly", {"flags": {
            "less": flag("less", rule("lessThan", 10)), "newer": flag("newer", rule(
                "semVerGreaterThan", "1.9")),
            "path": flag("path", rule("in", "x", contextKind="user", attribute="/a~1b/c.d")),
            "nobody": flag("nobody", rule("in", "x", attribute="")),
            "heir": dict(flag("heir"), prerequisites=[{"key": "nobody", "variation": 1}])}}, 2)
        for value, less, newer in ((9, True, False), ("9", False, True), (10, False, False),
                                   ("1.10.0", False, True), ("v2.0.0", False, False),
                                   (["x", 9], True, False), (None, False, False)):
            self.assertIs(self.side("less", "u", v=value), less, value)
            self.assertIs(self.side("newer", "u", v=value), newer, value)
        self.assertIs(self.side("path", "u", **{"a/b": {"c.d": "x"}}), True)
        self.bring("growthbook", {"features": {"app": {"defaultValue": False, "rules": [
            {"condition": {"app.version": {"$vgte": "1.9.0"}}, "force": True}]}}}, 0)
        for version, want in (("1.10.0", True), ("1.9.0-rc.1", False), ("v1.9.0+b7", True)):
            self.assertIs(self.side("app", "u", app={"version": version}), want, version)

    def test_unleash_dependencies(self):
        def feature(name, yes, *needs):
            return {"name": name, "enabled": yes, "strategies": [], "dependencies": needs}
        said = self.bring("unleash", {"features": [
            feature("yes", True), feature("no", False), feature("a", True, {"feature": "yes"}),
            feature("b", True, {"feature": "no"}), feature("c", True, {"feature": "a"}),
            feature("d", True, {"feature": "no", "enabled": False})]})
        self.assertIn("warning: c: it depends on a, which depends on others", said)
        self.assertEqual([self.side(name, "u") for name in "abcd"], [True, False, False, True])

    def test_growthbook(self):
        self.assertIn("spaced is left out", self.bring("growthbook", GROWTHBOOK, 1))
        self.assertEqual(growthbook(1, "", "a"), 0.22)  # published
        self.assertEqual(growthbook(2, "seed", "a"), 0.0505)
        for user in filter(None, USERS):
            at, want, begin = growthbook(2, "exp", user), "none", 0
            for value, weight in (("none", 0.3), ("red", 0.3), ("blue", 0.4)):
                if begin <= at < begin + 0.7 * weight:
                    want = value
                begin += weight
            self.assertEqual(self.side("experiment", user), want, user)
            self.assertEqual(self.side("experiment", user, plan="free"), "none", user)
            self.assertEqual(self.side("share", user), growthbook(1, "share", user) < 0.25, user)
        self.assertEqual(self.side("ruled", "u", age=61), 2)
        self.assertEqual(self.side("ruled", "u", plan="gold"), 2)
        self.assertEqual(self.side("ruled", "u", age=60), 1)

    def test_goff(self):
        self.assertIn("written is left out", self.bring("goff", GOFF, 1))
        for user in filter(None, USERS):
            at, begin, want = fnv1a("split" + user) % 100000, 0, None
            for name, value, percent in (("C", "sea", 32.2), ("B", "bee", 33.3),
                                         ("A", "ay", 34.5)):
                if begin <= at < begin + percent * 1000:
                    want = value
                begin += percent * 1000
            self.assertEqual(self.side("split", user), want, user)
        self.assertIs(self.side("ruled", "u", plan="gold"), True)
        self.assertIs(self.side("ruled", "u"), False)
