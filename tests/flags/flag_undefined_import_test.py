"""What a file of another flag system does not define is left out and named, and what it defines
keeps its results."""
import json

from lib.compiled_flags import served
from lib.node import ServerTest, confman_only


def launchdarkly(**fields):
    return {"key": "f", "on": True, "salt": "s", "variations": [False, True], "offVariation": 0,
            "fallthrough": {"variation": 1}, **fields}


def clauses(*items):
    return [{"clauses": items, "variation": 1}]


def strategy(feature, **fields):
    return {"name": "flexibleRollout", "featureName": feature,
            "parameters": {"rollout": "100", "groupId": "g"}, **fields}


def export(strategies, **states):
    return dict(features=[{"name": name, "archived": False} for name in states],
                featureStrategies=strategies, segments=[{"id": 7, "name": "staff"}],
                featureEnvironments=[{"featureName": name, "enabled": on, "variants": []}
                                     for name, on in states.items()])


def goff(query, **fields):
    return {"variations": {"on": True, "off": False}, "defaultRule": {"variation": "off"},
            "targeting": [{"query": query and json.dumps(query), "variation": "on"}], **fields}


@confman_only
class UndefinedImportTest(ServerTest):
    def setUp(self):
        super().setUp()
        self.environment = self.name("e").replace("/", "-")
        self.node.add_environments(self.environment)

    def flag(self, *words, status=0, **options):
        return self.node.cli.expect(status, "flag", *words, "-e", self.environment, **options)

    def bring(self, form, file, status=0):
        return self.flag("import", "-", "--format", form, status=status,
                         stdin=json.dumps(file)).stderr

    def value(self, name, **context):
        return served(self.node.rest, self.environment, name, context).get("value")

    def leaves_out(self, form, file, **reasons):
        said = self.bring(form, file, 1).splitlines()
        stored = self.node.rest.get("flags?environment=" + self.environment)["flags"]
        for name, reason in reasons.items():
            line = next((x for x in said if f" {name} is left out: " in x), "")
            self.assertIn(reason, line, said)
            self.assertNotIn(name, [flag["name"] for flag in stored])

    def test_unleash_export(self):
        def variant(name):
            return [{"name": name, "weight": 1000}]
        file = export([strategy("staff", segments=[7]), strategy("heir"), strategy("orphan"),
                       strategy("paused", disabled=True),
                       strategy("sorted", sortOrder=2, variants=variant("second")),
                       strategy("sorted", sortOrder=1, variants=variant("first")),
                       *(strategy("tied", sortOrder=9, variants=variant(x)) for x in "ab")],
                      staff=True, heir=True, orphan=True, paused=True, sorted=True, tied=True,
                      planned=True, unused=False)
        file["dependencies"] = [{"feature": child, "dependencies": [{"feature": parent}]}
                                for child, parent in (("heir", "staff"), ("orphan", "lost"))]
        self.leaves_out("unleash", file, staff="does not define its segment staff",
                        heir="it needs staff", orphan="it needs lost", tied="no order",
                        paused="no active strategy", planned="no active strategy")
        self.assertEqual(self.value("sorted.variant", targetingKey="ann")["name"], "first")
        self.flag("enable", "unused")
        self.assertIs(self.value("unused", targetingKey="ann"), False)

    def test_unleash(self):
        def constrained(**constraint):
            return [strategy("", constraints=[{"contextName": "x", **constraint}])]
        features = dict(
            segment=[strategy("", segments=[7])], bare=None,
            listless=constrained(operator="NOT_IN"),
            valueless=constrained(operator="NUM_GT", values=[], inverted=True),
            blank=constrained(operator="STR_CONTAINS", values=[""]),
            text=[strategy("", constraints="x IN a")], inactive=[strategy("", active=False)],
            percent=[strategy("", parameters={"rollout": "50%"})],
            others=constrained(operator="NOT_IN", values=["42"]))
        self.leaves_out("unleash", {"features": [{"name": name, "enabled": True, "strategies": x}
                                                 for name, x in features.items()]},
                        segment="its segment 7", bare='no "strategies"', listless="no values",
                        valueless="one value", blank="disagree", text="is no list",
                        inactive='"active"', percent="no percentage")
        self.assertEqual([self.value("others", x=x) for x in (42, "42", 43, None)],
                         [False, False, True, True])

    def test_launchdarkly(self):
        def outside(segment):
            return clauses({"op": "segmentMatch", "values": [segment], "negate": True})

        def needing(name):
            return launchdarkly(prerequisites=[{"key": name, "variation": 1}])
        everybody = {"variations": [{"variation": 1, "weight": 100000}]}
        self.leaves_out("launchdarkly", {"flags": {
            **{name: launchdarkly(rules=outside(name + "s")) for name in ("lost", "big", "stub")},
            "orphan": needing("nothing"), "cycle": needing("cycle"), "c0": launchdarkly(),
            **{f"c{i + 1}": needing(f"c{i}") for i in range(9)},
            "stateless": launchdarkly(on=None), "open": launchdarkly(rules=[{"variation": 1}]),
            "unsalted": launchdarkly(salt=None, fallthrough={"rollout": everybody}),
            "mixed": launchdarkly(variations=[False, "a"]), "heir": needing("mixed"),
            "both": launchdarkly(fallthrough={"variation": 0, "rollout": everybody}),
            "migrating": launchdarkly(migration={"checkRatio": 10}, deleted=False)},
            "segments": {"bigs": {"key": "bigs", "unbounded": True, "included": []},
                         "stubs": {"key": "stubs"}}},
            lost="does not define its segment losts", big="bigs", stub="stubs", cycle="a cycle",
            orphan="it needs nothing", c9="more than 8", stateless='no "on"', open='no "clauses"',
            unsalted='"salt"', mixed="of one type", heir="it needs mixed")
        self.assertEqual([self.value(x, targetingKey="ann") for x in ("both", "migrating", "c8")],
                         [False, True, True])

    def test_growthbook(self):
        def forced(**rule):
            return {"defaultValue": False, "rules": [{"force": True, **rule}]}
        self.leaves_out("growthbook", {"features": {
            "text": forced(condition='{"staff": true}'), "inactive": forced(enabled=False),
            "either": forced(condition={"$or": {"staff": True}}), "remote": forced(tracks=[{}]),
            "group": forced(condition={"$not": {"$savedGroup": "staff"}}),
            "minor": forced(condition={"age": {"$lt": 18}}),
            "old": forced(condition={"app": {"$vlt": "2.0.0"}}),
            "holdout": {"defaultValue": "none", "rules": [
                {"variations": ["held", "held"], "weights": [0, 1],
                 "meta": [{}, {"passthrough": True}]}, {"force": "new"}]}}},
            text="not a JSON object", inactive='"enabled"', either="need a list", remote='"tracks"',
            group="$savedGroup")
        self.assertEqual([self.value("minor", age=17), self.value("minor"), self.value("old"),
                          self.value("holdout", targetingKey="ann")], [True, False, False, "new"])
        self.assertIn("encrypted", self.bring(
            "growthbook", {"features": {}, "encryptedFeatures": "a.b"}, 2))

    def test_goff(self):
        self.leaves_out("goff", {
            "open": goff(None), "sum": goff({">": [{"+": [{"var": "a"}, 1]}, 2]}),
            "others": goff({"!=": [{"var": "key"}, "ann"]}, metadata={"public": True, "team": "a"}),
            "zero": goff({"==": [{"var": "debt"}, 0]})}, open="no query", sum="not supported")
        self.assertEqual([self.value("others", targetingKey=x) for x in ("ann", "bob")],
                         [False, True])
        self.assertEqual([self.value("zero", debt=0), self.value("zero")], [True, False])
        self.assertNotIn("public", self.flag("get", "others").stdout)

    def test_off_keeps_its_value_and_its_rules(self):
        self.bring("launchdarkly", {"flags": {
            "inverse": launchdarkly(on=False, offVariation=1, fallthrough={"variation": 0}),
            "valueless": launchdarkly(on=False, offVariation=None),
            "running": launchdarkly(offVariation=1, fallthrough={"variation": 0})}})
        self.bring("unleash", export([strategy("unleash")], unleash=False))
        self.bring("goff", {"goff": goff({"var": "staff"}, disable=True)})
        self.flag("disable", "running")
        for name, off, on in (("inverse", True, False), ("valueless", None, True),
                              ("running", True, False), ("unleash", False, True),
                              ("goff", None, True)):
            self.assertIs(self.value(name, targetingKey="ann", staff=True), off, name)
            self.flag("enable", name)
            self.assertIs(self.value(name, targetingKey="ann", staff=True), on, name)

    def test_a_later_file_undoes_only_its_own_switch(self):
        def bring(on):
            self.bring("unleash", export([strategy("f")], f=on))
            return self.value("f", targetingKey="ann")
        self.assertEqual([bring(False), bring(True)], [False, True])
        self.flag("disable", "f")
        self.assertIs(bring(True), False)
