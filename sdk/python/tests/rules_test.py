"""Where Python differs from the rules of flags. tests/sdk compares the rest with the server."""
import datetime
import decimal
import enum
import unittest
import uuid

from confman._rules import FlagSet, GiveUp

A = ["var", ["a"]]


class Plan(str, enum.Enum):
    PRO = "pro"


def holds(test, a=None):
    flags = FlagSet([{"name": "f", "results": [{"value": False}, {"value": True}],
                      "rule": ["if", test, 1, 0]}], {"loop": ["shared", "loop"]})
    return flags.evaluate("f", {"a": a})["value"]


class RulesTest(unittest.TestCase):
    def test_true(self):
        zone = datetime.timezone(datetime.timedelta(hours=1))
        for test, a in (
                (A, {}), (["===", A, 2 ** 53], 2 ** 53 + 1), (["one_of", A, [1]], 1.0),
                (["===", A, "pro"], Plan.PRO), (["in", 2, A], (1, 2)),
                (["===", ["cat", A], "3"], 3.0), (["===", ["%", A, 3], -1], -7),
                (["===", ["cat", ["%", A, 2]], "0"], -4), (["===", ["lower", A], "aÄ"], "AÄ"),
                (["starts_with", A, "0000"], uuid.UUID(int=1)),
                (["===", A, 0.25], decimal.Decimal("0.250")),
                (["===", ["time", A], 999], datetime.datetime(1970, 1, 1, 1, 0, 0, 999999, zone)),
                (["or", True, ["from-a-later-release"]], None)):
            with self.subTest(test=test, a=a):
                self.assertTrue(holds(test, a))

    def test_false(self):
        for test, a in (
                (["===", A, 1], True), (["one_of", A, [1, 0]], True), (["one_of", A, [False]], 0),
                (["switch", A, [[1, True]], False], True), (["in", 1, A], [True]),
                (["==", A, 1], "١"), (["==", A, 1], "1\n"), (["==", A, 10], "1_0"),
                (["<", 1, A], "inf"), (["ipv4", A], "1.2.3.4\n"), (["ipv4", A], "1.2.3.٤"),
                (["version", "strict", A], "1.2.3\n"), (["time", A], "٢020-01-01T00:00:00Z")):
            with self.subTest(test=test, a=a):
                self.assertFalse(holds(test, a))

    def test_gives_up(self):
        for test, a in (
                (A, 10 ** 400), (A, float("nan")), (A, object()), (A, "\ud800"), (A, "x" * 1001),
                (["matches", A, "^a$"], "a\n"), (["/", 1, A], 0), (["cat", A], -0.0),
                (["from-a-later-release"], None), (["shared", "loop"], None),
                (["variant", "f"], None), (["split", "new", "", A, "", 0, [], [1]], "x")):
            with self.subTest(test=test), self.assertRaises(GiveUp):
                holds(test, a)
