"""Each operator of `flag set --rule` against each kind of value that an application may send.

The server, the SDKs and flagd's provider are all checked against this one table.
"""
from typing import Any

LONG = 9007199254740993
BEFORE = ["2030-01-30", "2030-01-30T23:59:59.999Z", "2030-01-31T00:30:00+01:00",
          "2030-01-31T05:44+05:45", "1965-03-01", "2030-01-31 00:30:00+01"]
MORNING = ["2030-01-31", "2030-01-31T00:00:00Z", "2030-01-30T23:00-05:00",
           "2030-01-31T05:45:00+05:45", "2030-01-31T12:59:59+01:00"]
MORNING += ["2030-01-31T12:30:00+0100", "2030-01-31 11:59:59.999999", "2030-01-31 17:29:59+05:30"]
NOON = ["2030-01-31T12:00:00Z", "2030-01-31T04:00:00.5-08:00", "2030-01-31T12:00Z",
        "2030-01-31 12:00:00", "2030-01-31 07:00:00-05"]
EVENING = ["2030-01-31T12:00:01+00:00", "2030-02-01T08:59:59+09:00", "2030-01-31 13:00:00+00:00",
           "2030-01-31 13:00:00+00", "2030-01-31T09:00:00-0330", "2030-01-31T13:00:00"]
AFTER = ["2030-02-01", "2030-01-31T19:00:00-05:00", "9999-12-31"]
DATES = BEFORE + MORNING + NOON + EVENING + AFTER
# These match no comparison of dates.
ODD_TIMES = ["2030-01-31T12:00:00+01:07", "2030-01-31T11:00:00-04:30", "2030-01-31 12:00:00 CET",
             "2030-01-31t11:00:00Z", "2030-01-31 9:00:00", "2030-01-31T1130Z"]
VERSIONS = ["17.4.1", "18.0.1", "v2.1.0", "2.1.0-rc.1"]
WORDS = ["", " ", "pro", "pro plus", "PRO", "true", "false", "yes"]
NUMBERS = [-1, 0, 0.125, 0.5, 1, 17, 18, 42, LONG]
NUMERALS = ["-1", "0", "0.50", "1", "17", "17.10", "18", "42", str(LONG), str(LONG - 1)]
TEXTS = WORDS + NUMERALS + VERSIONS + DATES + ODD_TIMES
LISTS: list[Any] = [[], ["pro"], [7, 42], ["a", "42"], [True]]
VALUES: list[Any] = [*TEXTS, *NUMBERS, *LISTS, None, True, False, {"a": 1}]
FROM_18 = [18, 42, LONG, "18", "42", str(LONG), str(LONG - 1)]
BELOW_18 = [-1, 0, 0.125, 0.5, 1, 17, "-1", "0", "0.50", "1", "17", "17.10"]
UP_TO_0 = [-1, 0, "-1", "0"]


def without(values: list[Any], *others: Any) -> list[Any]:
    return [x for x in values if repr(x) not in map(repr, others)]


# Each rule in the form that describes it, and the values of x that match. A missing x matches none.
RULES = {
    "x = pro": ["pro"],
    'x = "pro plus"': ["pro plus"],
    'x = ""': [""],
    "x != pro": without(TEXTS, "pro"),
    "x = 42": [42, "42"],
    "x = 0": [0, "0"],
    'x = "1"': ["1"],
    "x != 42": without(TEXTS + NUMBERS, 42, "42"),
    f'x = "{LONG}"': [str(LONG)],
    f'x != "{LONG}"': without(TEXTS, str(LONG)),
    "x = true": [True, "true"],
    "x = false": [False, "false"],
    "x in pro, 1": ["pro", 1, "1"],
    "x not in pro, 1": without(TEXTS + NUMBERS, "pro", 1, "1"),
    "x starts-with pro": ["pro", "pro plus"],
    "x ends-with lus": ["pro plus"],
    "x contains pro": ["pro", "pro plus", ["pro"]],
    "x contains 42": [42, "42", [7, 42], ["a", "42"]],
    'x contains "42"': ["42", ["a", "42"]],
    "x contains true": [True, "true", [True]],
    'x = "2030-01-31"': ["2030-01-31"],
    "x < number 18": BELOW_18,
    "x >= number 18": FROM_18,
    "x <= number 0": UP_TO_0,
    "x > number 0": without(BELOW_18 + FROM_18, *UP_TO_0),
    "x >= number 0.25": without(BELOW_18 + FROM_18, 0.125, *UP_TO_0),
    "x = number 0.5": [0.5, "0.50"],
    "x != number 17": without(BELOW_18 + FROM_18, 17, "17"),
    "x >= version 17.4.0": ["17.10", "17.4.1", "18.0.1", 18, "18", 42, "42"],
    "x < version 2.1.0": [0, "0", 0.125, 0.5, "0.50", 1, "1", "2.1.0-rc.1"],
    "x = version 2.1.0": ["v2.1.0"],
    "x >= date 2030-01-31": MORNING + NOON + EVENING + AFTER,
    "x < date 2030-01-31": BEFORE,
    "x < date 1965-03-02": ["1965-03-01"],
    "x < date 2030-01-31T12:00Z": BEFORE + MORNING,
    "x >= date 2030-01-31T12:00:01Z": EVENING + AFTER,
}
# The options of `flag set`, and the values of targetingKey that get the flag.
KEYS = ["ann", "", 42, "42", 0, 1.5, True, LONG, str(LONG), LONG - 1]
AUDIENCES: list[tuple[dict[str, Any], list[Any]]] = [
    (dict(percentage=100), KEYS + [None]),
    (dict(percentage=100, rules=["x = pro"]), KEYS + [None]),
    (dict(users=["42", "0", str(LONG)]), [42, "42", 0, LONG, str(LONG)]),
    (dict(users=["42", "ann"], rules=["x = pro"]), [42, "42", "ann"]),
]
UPDATES = [dict(rules=[rule]) for rule in RULES] + [options for options, _ in AUDIENCES]
CHANGES = [dict(x, op="update", kind="flag", key=f"table-{i}") for i, x in enumerate(UPDATES)]


def cases() -> list[tuple[str, dict[str, Any], bool]]:
    """Returns the name of a flag in CHANGES, a context, and whether that gets the flag."""
    tables = ([("x", VALUES, matching) for matching in RULES.values()]
              + [("targetingKey", KEYS + [None], matching) for _, matching in AUDIENCES])
    return [(f"table-{i}", context, repr(context.get(name)) in map(repr, matching))
            for i, (name, values, matching) in enumerate(tables)
            for context in [dict[str, Any](), *({name: x} for x in values)]]
