"""The result of evaluating a flag."""
import copy
import dataclasses
from collections.abc import Mapping
from typing import Any, Literal

Context = Mapping[str, Any]
Source = Literal["local", "server", "cache"]

_KINDS = {bool: "a boolean", int: "an integer", float: "a number", str: "a string",
          dict: "an object", list: "a list"}


@dataclasses.dataclass(frozen=True, slots=True)
class Evaluation:
    flag: str
    value: Any
    """None if the application's default applies."""
    variant: str | None
    reason: str
    """One of OpenFeature's reasons, such as "TARGETING_MATCH", "DISABLED" or "ERROR"."""
    metadata: Mapping[str, Any]
    error_code: str | None
    """One of OpenFeature's error codes, such as "FLAG_NOT_FOUND"."""
    error_message: str | None
    source: Source
    """"local" for this process, "server" for a request, "cache" for an earlier request."""


def failure(flag: str, code: str, message: str | None, source: Source = "local") -> Evaluation:
    return Evaluation(flag, None, None, "ERROR", {}, code, message, source)


def from_result(flag: str, result: Mapping[str, Any], source: Source) -> Evaluation:
    """`result` has the form of OFREP's response."""
    if "errorCode" in result:
        return failure(flag, result["errorCode"], result.get("errorDetails"), source)
    return Evaluation(flag, result.get("value"), result.get("variant"),
                      result.get("reason", "UNKNOWN"), dict(result.get("metadata") or {}), None,
                      None, source)


def kind_of(default: object) -> tuple[type, ...]:
    """The types that a value may have in place of the default; empty for any."""
    if default is None:
        return ()
    for kind in _KINDS:     # bool comes before its base class, int.
        if isinstance(default, kind):
            return (kind,)
    raise TypeError("the default of a flag must be a bool, int, float, str, dict, list or None")


def typed(result: Evaluation, kinds: tuple[type, ...]) -> Evaluation:
    """The result for one caller, who may change its value. Without kinds, also its metadata."""
    value = result.value
    is_mutable = type(value) is dict or type(value) is list
    if not kinds or (is_mutable and type(value) in kinds):
        return Evaluation(result.flag, copy.deepcopy(value) if is_mutable else value,
                          result.variant, result.reason, dict(result.metadata), result.error_code,
                          result.error_message, result.source)
    if value is None or type(value) in kinds:
        return result
    if (kinds[0], type(value)) == (float, int) or (
            kinds[0] is int and type(value) is float and value.is_integer()):
        return dataclasses.replace(result, value=kinds[0](value))
    return failure(result.flag, "TYPE_MISMATCH", f"the value of flag {result.flag} is "
                   f"{_KINDS[type(value)]}, but the default is {_KINDS[kinds[0]]}", result.source)
