"""The known faults of checks whose cases are named "WHAT / HOW"."""
from typing import Iterable, Mapping

from lib import known_faults


def case(what: str, how: str) -> str:
    return f"{what} / {how}"


def judge(check: str, results: Mapping[str, str]) -> None:
    """`results` has what went wrong in each case that was tried, or ""."""
    known_faults.judge(check, results, {name: seen for name, seen in results.items() if seen})


def require_real(check: str, cases: Iterable[str]) -> None:
    """Fails if a row lists a case that the check does not have."""
    unreal = known_faults.load(check).keys() - set(cases)
    assert not unreal, sorted(unreal)
