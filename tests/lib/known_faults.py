"""The faults that the checks find in today's server, and that an open issue will fix.

Each check has a file in tests/known_faults, with a row for each fault:

    ISSUE | CASE | what goes wrong

CASE is the check's own name for the failure. It has no wildcards, so that a row cannot hide a new
failure. A failure without a row fails the check, and so does a row whose failure is gone.

One fault often shows in many cases of the form "WHAT / HOW". Each half may therefore be a list with
commas, and the row then stands for all combinations.
"""
import itertools
import os
from typing import Iterable, Mapping, NamedTuple

FOLDER = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "known_faults")


class Fault(NamedTuple):
    issue: int
    case: str
    text: str


def expand(cases: str) -> list[str]:
    if " / " not in cases:
        return [cases]
    halves = (half.split(", ") for half in cases.split(" / ", 1))
    return [" / ".join(case) for case in itertools.product(*halves)]


def parse(text: str) -> dict[str, Fault]:
    faults: dict[str, Fault] = {}
    for line in text.splitlines():
        if line.strip() and not line.startswith("#"):
            issue, cases, what = (cell.strip() for cell in line.split(" | ", 2))
            for case in expand(cases):
                assert case not in faults, f"{case} is listed twice"
                faults[case] = Fault(int(issue), case, what)
    return faults


def load(check: str) -> dict[str, Fault]:
    with open(os.path.join(FOLDER, check + ".txt"), encoding="utf-8") as f:
        return parse(f.read())


def judge(check: str, tried: Iterable[str], failures: Mapping[str, str]) -> None:
    """Fails unless, among the cases that were tried, exactly the listed ones failed."""
    known = load(check)
    lines = [f"{case}: {seen}" for case, seen in sorted(failures.items()) if case not in known]
    lines += [f"{case}: passes now; delete it in tests/known_faults/{check}.txt"
              for case in sorted(set(tried) & known.keys() - failures.keys())]
    assert not lines, "\n".join(lines)
