"""Known faults whose rows stand for several cases.

A case is "WHAT / HOW". One fault often shows in many, so each half of a row may be a list with
commas, and the row then stands for all combinations. The lists are explicit, and so hide nothing.
"""
import itertools
from typing import Iterable, Mapping

from lib import known_faults


def case(what: str, how: str) -> str:
    return f"{what} / {how}"


def known(check: str) -> list[str]:
    return [case(*halves) for row in known_faults.load(check)
            for halves in itertools.product(*(half.split(", ") for half in row.split(" / ", 1)))]


def judge(check: str, results: Mapping[str, str]) -> None:
    """`results` has what went wrong in each case that was tried, or ""."""
    listed = set(known(check))
    lines = [f"{name}: " + (seen or f"passes now; delete it in tests/known_faults/{check}.txt")
             for name, seen in results.items() if bool(seen) != (name in listed)]
    assert not lines, "\n".join(lines)


def require_real(check: str, cases: Iterable[str]) -> None:
    """Fails if a row lists a case that the check does not have, or that another row lists."""
    listed = known(check)
    assert not set(listed) - set(cases), sorted(set(listed) - set(cases))
    assert len(listed) == len(set(listed)), [name for name in listed if listed.count(name) > 1]
