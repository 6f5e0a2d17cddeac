"""The values of flag rules, and their conversions (docs/internals/formats/flag-rules.md).

A value is None, a bool, a finite float, a str, a list or a dict, and never of a subclass. The items
of a list and the fields of a dict are converted only when a rule reads them.
"""
import datetime
import decimal
import math
import re
import uuid
from collections.abc import Mapping
from typing import Any

INTEGER_LIMIT = 1e15

_NUMBER = re.compile(r"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?")
_TIME = re.compile(r"(\d{4})-(\d\d)-(\d\d)T(\d\d):(\d\d):(\d\d)(?:\.(\d+))?"
                   r"(?:Z|([+-])(\d\d):(\d\d))", re.ASCII)
_IPV4 = re.compile(r"\.".join(["(0|[1-9][0-9]{0,2})"] * 4))
_PART, _BUILD = "(0|[1-9][0-9]{0,14})", "[0-9A-Za-z-]+"
_VERSION = re.compile(rf"{_PART}(?:\.{_PART}(?:\.{_PART})?)?"
                      rf"(?:-({_BUILD}(?:\.{_BUILD})*))?(\+{_BUILD}(?:\.{_BUILD})*)?")
_EPOCH = datetime.datetime(1970, 1, 1)


class GiveUp(Exception):
    """Only the server can evaluate the flag for this context."""


def to_json(value: object) -> object:
    """What stands in a context for a value that JSON lacks. It is a `default` for json.dumps."""
    if isinstance(value, datetime.datetime):
        # As elsewhere in Python, a time without a zone is local.
        return (value.astimezone() if value.utcoffset() is None else value).isoformat()
    if isinstance(value, datetime.date | uuid.UUID):
        return str(value)
    if isinstance(value, decimal.Decimal):
        # A long integer keeps its digits, because it may be a user's ID.
        is_long = value.is_finite() and INTEGER_LIMIT <= abs(value) < 2**64 and value % 1 == 0
        return int(value) if is_long else float(value)
    if isinstance(value, Mapping):
        return dict(value)
    raise TypeError(f"a value of the type {type(value).__name__} has no JSON form")


def convert(value: Any) -> Any:
    """The value that the server would read in the JSON form of a Python object."""
    try:
        if isinstance(value, str):
            value.encode()      # A lone surrogate has no UTF-8 form.
            return str.__str__(value)
        if value is None or type(value) in (bool, list, dict):
            return value
        if isinstance(value, int | float | decimal.Decimal):
            return finite(float(value))
        return list(value) if isinstance(value, list | tuple) else to_json(value)
    except (TypeError, ValueError, OverflowError):
        raise GiveUp from None


def finite(number: float) -> float:
    if not math.isfinite(number):
        raise GiveUp
    return number


def is_true(value: Any) -> bool:
    return True if value else type(value) is dict


def text(value: Any) -> str:
    if type(value) is str:
        return value
    if type(value) is bool:
        return "true" if value else "false"
    if type(value) is not float:
        return ""
    if not is_integer(value) or (value == 0 and math.copysign(1, value) < 0):
        raise GiveUp
    return str(int(value))


def is_integer(value: float) -> bool:
    return value.is_integer() and abs(value) < INTEGER_LIMIT


def number(value: Any) -> float | None:
    if type(value) is float:
        return value
    if type(value) is not str:
        return None if type(value) in (list, dict) else float(bool(value))
    digits = value.lstrip(" ") or "0"
    if len(digits) < 64 and _NUMBER.fullmatch(digits) and math.isfinite(found := float(digits)):
        return found
    return None


def same(a: Any, b: Any) -> bool:
    if type(a) is not type(b):
        return False
    if type(a) in (list, dict):
        raise GiveUp
    return bool(a == b)


def milliseconds(value: Any) -> float | None:
    if type(value) is float:
        return value
    if type(value) is not str or not (match := _TIME.fullmatch(value)):
        return None
    year, month, day, hour, minute, second = map(int, match.groups()[:6])
    offset_minutes = 60 * int(match[9] or 0) + int(match[10] or 0)
    if year < 1900 or hour > 23 or offset_minutes > 14 * 60 or int(match[10] or 0) > 59:
        raise GiveUp
    try:
        since = datetime.datetime(year, month, day, hour, minute, second) - _EPOCH
    except ValueError:
        raise GiveUp from None
    seconds = since.total_seconds() + offset_minutes * (60 if match[8] == "-" else -60)
    return 1000 * seconds + int((match[7] or "")[:3].ljust(3, "0"))


def ipv4(value: Any) -> float | None:
    if type(value) is not str:
        return None
    if ":" in value:
        raise GiveUp
    if not (match := _IPV4.fullmatch(value)) or max(parts := list(map(int, match.groups()))) > 255:
        return None
    return float(int.from_bytes(parts))


def _semver(value: Any, needs_three: bool, suffix_needs_three: bool) -> str | None:
    if type(value) is not str or not (match := _VERSION.fullmatch(value)):
        return None
    major, minor, patch, prerelease, build = match.groups()
    if patch is None and (needs_three or (suffix_needs_three and (prerelease or build))):
        return None
    key = major.zfill(15) + (minor or "").zfill(15) + (patch or "").zfill(15)
    if not prerelease:
        return key + "~"
    for name in prerelease.split("."):
        if name.isdigit() and name[0] == "0" and len(name) > 1:
            return None
        key += f" #{len(name):04}{name}" if name.isdigit() else " $" + name
    return key


def _flagd_version(value: Any) -> str | None:
    version = text(value)
    return _semver(version[1:] if version.startswith(("v", "V")) else version, False, True)


def _growthbook_version(value: Any) -> str:
    version = (text(value) or "0").removeprefix("v").partition("+")[0]
    parts = [part.rjust(5) if part.isascii() and part.isdigit() else part
             for part in version.replace(".", "-").split("-")]
    return "-".join(parts + ["~"] if len(parts) == 3 else parts)


VERSION_STYLES = {
    "flagd": _flagd_version,
    "launchdarkly": lambda value: _semver(value, False, False),
    "strict": lambda value: _semver(value, True, True),
    "growthbook": _growthbook_version,
}
