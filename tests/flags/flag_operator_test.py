"""The operations that confman adds to flagd's, for imported flags."""
import json

from lib.node import ServerTest, confman_only
from lib.web import curl

X = {"var": "x"}
# A rule, and what it gives for each value of x.
CASES = [
    ({"type": X}, [(None, "null"), (True, "boolean"), (1.5, "number"), ("", "string"),
                   (["a"], "list"), ([], "list"), ({"a": 1}, "object")]),
    ({"lower": [X]}, [("A@Z[\u00c4", "a@z[\u00c4"), ("", ""), (1, None), (["A"], None)]),
    ({"matches": [X, "^qa-\\d+.$"]}, [("qa-12x", True), ("qa-1\u00e4", True), ("qa-1x\n", False),
                                      ("qa-1\u2028", False), (12, False), (["qa-1x"], False)]),
    ({"time": X}, [(1.5, 1.5), ("1970-01-01T00:00:01.2349Z", 1234), ("1969-12-31T23:59:59Z", -1000),
                   ("1999-12-31T23:00:00-01:00", 946684800000), ("2000-01-01T00:00:00.Z", None),
                   ("1900-02-29T00:00:00Z", None), ("2030-01-31", None), (True, None),
                   ("2030-01-31t00:00:00z", None)]),
    ({"ipv4": X}, [("1.0.0.255", 16777471), ("255.255.255.255", 2**32 - 1), ("1.2.3", None),
                   ("1.2.3.256", None), ("01.2.3.4", None), ("1.2.3.4.", None), ("::1", None)]),
    ({"version": ["strict", X, ">", "1.2.3-rc.1"]}, [("1.2.3", True), ("1.2.3-beta", False),
                                                     ("2.0", False), ("v2.0.0", False)]),
]
ON_OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


@confman_only
class OperatorTest(ServerTest):
    def put(self, targeting, **more):
        self.flag = self.name("f").replace("/", "-")
        return self.node.cli.run("flag", "set", self.flag,
                                 json.dumps({**ON_OFF, "targeting": targeting, **more}))

    def write(self, test, **more):
        done = self.put({"if": [test, "on", "off"]}, **more)
        self.assertEqual(done.returncode, 0, done.stderr)

    def ask(self, **context):
        return json.loads(curl(self.node.url + "/ofrep/v1/evaluate/flags/" + self.flag,
                               body=json.dumps({"context": context}).encode()).body)

    def test_values(self):
        for rule, cases in CASES:
            self.write({"===": [rule, {"var": "expected"}]})
            for x, expected in cases:
                self.assertIs(self.ask(x=x, expected=expected).get("value"), True, (rule, x))

    def test_random_is_not_cacheable(self):
        self.write({"<": [{"random": []}, 2**30]})
        answers = [self.ask() for _ in range(60)]
        self.assertEqual({(a["value"], a["reason"]) for a in answers},
                         {(True, "TARGETING_MATCH"), (False, "TARGETING_MATCH")})

    def test_split_is_fractional_with_its_own_hash(self):
        shares = [X, [True, 40], [False, 60]]
        self.write({"===": [{"split": ["launchdarkly", "a", "b", *shares]},
                            {"split": ["launchdarkly", "a", "c", *shares]}]})
        self.assertEqual({self.ask(x=str(i))["value"] for i in range(20)}, {True, False})
        self.write({"===": [{"split": ["launchdarkly", "a", "b", *shares]},
                            {"fractional": shares}]},
                   bucketing={"algorithm": "launchdarkly", "seed": "a", "salt": "b"})
        self.assertEqual({self.ask(x=str(i))["value"] for i in range(20)}, {True})

    def test_a_pattern_is_bounded(self):
        self.write({"matches": [X, "^(a+)+$"]})
        self.assertIs(self.ask(x="a" * 1000)["value"], True)
        self.assertIn("100,000 steps", self.ask(x="a" * 60 + "b")["errorDetails"])

    def test_refused(self):
        large = [{"matches": [X, "(?:abcdefgh){700}"]}] * 200
        for rule, why in (({"matches": [X, "(a"]}, "a ) is missing"),
                          ({"matches": [X, X]}, "constant string"), ({"or": large}, "4 MiB"),
                          ({"lower": [X, X]}, "needs one argument"),
                          ({"random": [10]}, "takes no arguments"),
                          ({"split": ["md5", "", "", X, ["on", 1]]}, "three strings"),
                          ({"split": ["goff", "", "", X, ["on", 0]]}, "weight above 0"),
                          ({"split": ["goff", "", "", X, ["red", 1]]}, "red")):
            done = self.put(rule)
            self.assertEqual(done.returncode, 1)
            self.assertIn(why, done.stderr)
