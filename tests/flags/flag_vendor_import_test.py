"""Imports of Unleash's variants, patterns, dates and randomness, and of LaunchDarkly's kinds of
context. vendor_sdks.py compares many more cases with the vendors' own SDKs."""
import collections
import json

from lib.compiled_flags import REMOTE, FlagSubscriber, served
from lib.flag_hashes import launchdarkly, murmur3
from lib.node import ServerTest, confman_only

USERS = [f"user-{i}" for i in range(40)]


def feature(name, *strategies, **more):
    return {"name": name, "enabled": True, "strategies": strategies, **more}


def rollout(percent, *constraints, variants=(), **parameters):
    return {"name": "flexibleRollout", "constraints": constraints, "variants": variants,
            "parameters": {"rollout": str(percent), "stickiness": "default", **parameters}}


def constraint(name, operator, value, **more):
    return {"contextName": name, "operator": operator,
            "values" if isinstance(value, list) else "value": value, **more}


def variant(name, weight=1000, payload=None, **more):
    return {"name": name, "weight": weight, **more,
            **({"payload": {"type": "string", "value": payload}} if payload else {})}


def boolean_flag(key, *clauses, **more):
    return {"key": key, "on": True, "salt": "s", "variations": [False, True], "offVariation": 0,
            "rules": [{"clauses": clauses, "variation": 1}] if clauses else [],
            "fallthrough": {"variation": 0}, **more}


class ImportTest(ServerTest):
    def setUp(self):
        super().setUp()
        self.environment = self.name("e").replace("/", "-")
        self.node.add_environments(self.environment)

    def flag(self, *words, status=0, **options):
        return self.node.cli.expect(status, "flag", *words, "-e", self.environment, **options)

    def bring(self, form, status=0, **file):
        return self.flag("import", "-", "--format", form, status=status,
                         stdin=json.dumps(file)).stderr

    def value(self, name, **context):
        return served(self.node.rest, self.environment, name, context).get("value")

    def description(self, name):
        stored = self.node.rest.get(f"flags/{name}?environment={self.environment}")
        return stored["definition"]["description"]


@confman_only
class UnleashTest(ImportTest):
    def check(self, rule, name, cases):
        self.bring("unleash", features=[feature("f", rollout(100, rule))])
        self.assertEqual({x: self.value("f", **{name: x}) for x in cases}, cases, rule)

    def test_variants(self):
        self.bring("unleash", features=[feature(
            "color", rollout(100, constraint("plan", "IN", ["pro"]), groupId="g", variants=[
                variant("red", 300, "#f00"), variant("off", 700)]),
            rollout(50, groupId="h"), description="The button's color",
            variants=[variant("red", 1000, "#a00"), variant("blue", 0, overrides=[
                {"contextName": "team", "values": ["qa"]}])])])
        self.assertEqual(self.description("color"), "The button's color")
        off = {"name": "disabled", "enabled": False, "feature_enabled": False}

        def got(name, payload=None):
            return {"name": name, "enabled": True, "feature_enabled": True,
                    **({"payload": {"type": "string", "value": payload}} if payload else {})}
        for user in USERS:
            on = murmur3("h:" + user) % 100 < 50
            red = murmur3("g:" + user, 86028157) % 1000 < 300
            self.assertIs(self.value("color", targetingKey=user), on)
            for more, want in (({}, got("red", "#a00") if on else off),
                               ({"team": "qa"}, got("blue") if on else off),
                               ({"plan": "pro"}, got("red", "#f00") if red else got("off"))):
                self.assertEqual(self.value("color.variant", targetingKey=user, **more), want)
        self.flag("disable", "color")
        self.assertEqual(self.value("color.variant", targetingKey="ann", plan="pro"), off)

    def test_a_caller_without_an_id_gets_random_results(self):
        self.bring("unleash", features=[
            feature("half", rollout(50, variants=[variant("a", 500), variant("b", 500)]),
                    rollout(100, constraint("plan", "IN", ["pro"]), variants=[variant("pro")])),
            feature("coin", rollout(50, stickiness="random"))])
        with FlagSubscriber(self.node, self.environment) as sdk:
            sdk.update()
            for value in self.value, sdk.value:
                self.assertEqual({value("half") for _ in range(60)}, {True, False})
                self.assertEqual({value("coin", targetingKey="ann") for _ in range(60)},
                                 {True, False})
                self.assertEqual({value("half.variant")["name"] for _ in range(150)},
                                 {"a", "b", "disabled"})
            # The chance that the feature is on must count only once. The margin is 9 deviations.
            counts = collections.Counter(sdk.value("half.variant")["name"] for _ in range(2000))
            self.assertAlmostEqual(counts["disabled"], 1000, delta=200)

    def test_dependencies_on_variants(self):
        def child(name, *variants):
            return feature(name, dependencies=[{"feature": "parent", "variants": variants}])
        said = self.bring("unleash", features=[
            child("one", "a"), child("two", "a", "b"), child("none", "x"),
            feature("parent", variants=[variant(name, 10) for name in "abc"])])
        for name in "two", "none":
            self.assertIn(f"warning: {name}: ", said)
        for user in USERS:
            at = murmur3("parent:" + user, 86028157) % 30
            self.assertEqual([self.value(x, targetingKey=user)
                              for x in ("one", "two", "none")], [at < 10, at < 20, False])

    def test_patterns(self):
        for pattern, cases in (
                (r"^a(?i)[b-d]\x65$", {"aCE": True, "Ace": False, "ace\n": False}),
                (r"^(?i:a)b", {"Ab": True, "AB": False}),
                (r"(?m)^b$", {"a\nb\nc": True, "ab": False}),
                (r"^a.(?s).$", {"a\r\n": True, "a\nb": False}),
                (r"\A[[:upper:]\s]+\z", {"A B": True, "A\u00a0B": False, "Ab": False}),
                (r"^[]a-]{2}{$", {"]-{": True, "ab{": False}),
                (r"^(?P<x>\pL)\-\p{Greek}$", {"\u00e4-\u03b1": True, "a-a": False}),
                (r"(?=a)", {"a": False}), (r"(a)\1", {"aa": False}), ("(a", {"a": False})):
            self.check(constraint("x", "REGEX", pattern), "x", cases)

    def test_constraints(self):
        self.check(constraint("x", "STR_ENDS_WITH", ["@Example.com"], caseInsensitive=True), "x",
                   {"a@EXAMPLE.COM": True, "a@example.org": False, None: False})
        self.check(constraint("x", "IN_CIDR", ["0.0.0.0/1", "192.168.1.7/24", "200.0.0.1"]), "x",
                   {"127.255.255.255": True, "128.0.0.0": False, "192.168.1.0": True,
                    "192.168.2.0": False, "200.0.0.1": True, "x": False, None: False})
        self.check(constraint("x", "NUM_LT", "5"), "x",
                   {"4.5": True, "5": False, "few": False, None: False})
        self.check(constraint("x", "SEMVER_GT", "1.0.0"), "x", {"1.1.0": True, "1.1": False})
        self.check(constraint("currentTime", "DATE_BEFORE", "2020-01-01T01:00:00.000+01:00"),
                   "currentTime", {"2019-12-31T23:59:59.999Z": True, "2020-01-01T00:00:00Z": False,
                                   "soon": False, None: False})
        self.check(constraint("currentTime", "DATE_AFTER", "2020-01-01T00:00:00Z"), "currentTime",
                   {"2020-01-01T00:00:00Z": False, None: True})

    def test_differences_are_reported(self):
        def constrained(name, *rule, **more):
            return feature(name, rollout(100, constraint(*rule, **more)))
        said = self.bring("unleash", 1, features=[
            constrained("case", "x", "STR_CONTAINS", ["\u00c4"], caseInsensitive=True),
            constrained("app", "appName", "IN", ["web"]), constrained("broken", "x", "REGEX", "("),
            constrained("quoted", "x", "REGEX", r"\Qa\E"),
            constrained("six", "x", "IN_CIDR", ["fd00::/8"]),
            feature("heir", dependencies=[{"feature": "taken", "variants": ["a"]}]),
            feature("taken", variants=[variant("a")]), feature("taken.variant")])
        for name in "case", "app", "broken":
            self.assertIn(f"warning: {name}: ", said)
        for name in "quoted", "six", "taken", "heir":
            self.assertIn(f"{name} is left out: ", said)
        self.assertIs(self.value("taken.variant"), True)


@confman_only
class LaunchDarklyTest(ImportTest):
    def test_kinds(self):
        shares = [{"variation": 0, "weight": 50000}, {"variation": 1, "weight": 50000}]
        self.bring("launchdarkly", flags={
            "plan": boolean_flag("plan", {"contextKind": "org", "attribute": "plan", "op": "in",
                                          "values": ["free"], "negate": True}, description="Paid"),
            "kind": boolean_flag("kind", {"attribute": "kind", "op": "in", "values": ["org"]}),
            "listed": boolean_flag("listed", targets=[{"variation": 1, "values": ["ann"]}],
                                   contextTargets=[
                {"contextKind": "org", "variation": 0, "values": ["acme"]},
                {"contextKind": "user", "variation": 1, "values": []}]),
            "half": boolean_flag("half", fallthrough={
                "rollout": {"contextKind": "org", "variations": shares}})})
        self.assertEqual(self.description("plan"), "Paid")
        ann, acme = {"targetingKey": "ann", "plan": "pro"}, {"key": "acme", "plan": "pro"}
        for context, want in ((ann, [False, False, True]),
                              ({"kind": "org", **ann}, [True, True, False]),
                              ({"kind": "multi", "user": ann}, [False, False, True]),
                              ({"kind": "multi", "user": ann, "org": acme}, [True, True, False])):
            self.assertEqual([self.value(x, **context) for x in ("plan", "kind", "listed")], want)
        for key in USERS:
            want = launchdarkly("half.s", key) >= 0.5
            self.assertIs(self.value("half", kind="org", targetingKey=key), want)
            self.assertIs(self.value("half", kind="multi", org={"key": key}, user=ann), want)
            self.assertIs(self.value("half", targetingKey=key), False)

    def test_other_operations_on_the_kind(self):
        said = self.bring("launchdarkly", flags={"f": boolean_flag("f", {
            "attribute": "kind", "op": "startsWith", "values": ["us", "or"]})})
        self.assertIn("warning: f: in a context of several kinds", said)
        ann = {"targetingKey": "ann"}
        for context, want in ((ann, True), ({"kind": "org", **ann}, True),
                              ({"kind": "device", **ann}, False),
                              ({"kind": "multi", "user": ann}, True),
                              ({"kind": "multi", "device": ann}, False)):
            self.assertIs(self.value("f", **context), want, context)

    def test_contains_needs_no_operator_that_flagd_lacks(self):
        self.bring("launchdarkly", flags={"f": boolean_flag("f", {
            "attribute": "x", "op": "contains", "values": ["1"]})})
        self.assertNotIn('"type"', self.flag("get", "f").stdout)
        with FlagSubscriber(self.node, self.environment) as sdk:
            sdk.update()
            for x, want in ("a1", True), (["b", "1"], True), ("a", False), (1, False):
                self.assertIs(self.value("f", targetingKey="u", x=x), want)
                self.assertIs(sdk.value("f", targetingKey="u", x=x), want)

    def test_dates(self):
        self.bring("launchdarkly", flags={"f": boolean_flag("f", {
            "attribute": "since", "op": "before", "values": ["2020-01-01T00:00:00Z"]})})
        cases = {"2020-01-01T00:59:00+01:00": True, 1577836799999: True, 1577836800000: False,
                 "1999": False, False: False}
        self.assertEqual({x: self.value("f", targetingKey="u", since=x) for x in cases}, cases)

    def test_segments_with_percentages(self):
        def member(name):
            return {"attribute": "", "op": "segmentMatch", "values": [name]}
        said = self.bring("launchdarkly", 1, flags={"f": boolean_flag("f", member("outer"))},
                          segments={
            "outer": {"key": "outer", "salt": "", "rules": [
                {"clauses": [member("inner")], "weight": 60000}]},
            "inner": {"key": "inner", "salt": "x", "rules": [{"clauses": [], "weight": 70000}]},
            "cycle": {"key": "cycle", "rules": [{"clauses": [member("cycle")]}]}})
        self.assertIn("cycle is left out", said)
        with FlagSubscriber(self.node, self.environment) as sdk:
            sdk.update()
            for user in USERS:
                want = launchdarkly("outer.", user) < 0.6 and launchdarkly("inner.x", user) < 0.7
                self.assertIs(self.value("f", targetingKey=user), want)
                self.assertIsNot(sdk.value("f", targetingKey=user), REMOTE)
        self.assertIs(self.value("f", kind="org", targetingKey="acme"), False)
