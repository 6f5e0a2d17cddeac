"""How `make compat` applies its list of differences."""
import re

from compat.run import PARTS, judge, read_differences

OUTCOMES = {"0.2/suite/a_test.py::A::test_listed": {"outcome": "failed"},
            "0.3/suite/a_test.py::A::test_listed": {"outcome": "failed"},
            "0.2/suite/a_test.py::A::test_fixed": {"outcome": "passed"}}
PATTERNS = ["0.2/*::test_listed", "*::test_fixed", "*::test_not_run", "~*::test_fixed"]


def test_an_unlisted_failure_and_a_needless_line_are_reported():
    unlisted = ["0.3/suite/a_test.py::A::test_listed"]
    assert judge(OUTCOMES, PATTERNS, True) == (unlisted, ["*::test_fixed", "*::test_not_run"])
    assert judge(OUTCOMES, PATTERNS, False) == (unlisted, ["*::test_fixed"])


def test_each_line_names_a_part_and_a_test():
    patterns = read_differences()
    assert patterns
    for pattern in patterns:
        assert re.fullmatch(rf"[^/]+/(\*|{'|'.join(PARTS)})/\w+\.py::\S*test_\w\S*", pattern)
