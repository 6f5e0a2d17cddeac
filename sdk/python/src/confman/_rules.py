"""Evaluates compiled flags (docs/internals/formats/flag-rules.md). It does no I/O.

A flag stays JSON text until its first evaluation, at which each of its rules becomes a closure.
"""
import bisect
import copy
import itertools
import json
import math
import operator
import random
import re
import string
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from ._evaluation import Evaluation, from_result
from ._hashes import HASHES, cbor
from ._values import (VERSION_STYLES, GiveUp, convert, finite, ipv4, is_integer, is_true,
                      milliseconds, number, same, text)

__all__ = ["Flag", "FlagSet", "GiveUp", "parse_flags"]

Json = dict[str, Any]
# The set, the context, the depth of prerequisites, and the names of those that were evaluated.
Scope = tuple["FlagSet", Any, int, list[str]]
Rule = Callable[[Any, Scope], Any]      # The first argument is the root.

_STRING_CHARS_MAX, _LIST_ITEMS_MAX, _HASHED_BYTES_MAX, _DEPTH_MAX = 1000, 200, 1000, 8
_TYPES = {type(None): "null", bool: "boolean", float: "number", str: "string", list: "list",
          dict: "object"}
_LOWER = str.maketrans(string.ascii_uppercase, string.ascii_lowercase)
_ABSENT = object()
_random = random.SystemRandom()     # An application that seeds `random` must not affect it.
_LOOKUPS_KEPT_MAX = 50_000
_ONLY_OBJECTS = frozenset([dict])
_decode, _skip = json.JSONDecoder().raw_decode, re.compile(r"[\s,:]*").match


class Flag:
    """`results` and `evaluations`, which all callers share, exist once `rule` is set."""

    __slots__ = "name", "text", "rule", "results", "evaluations"
    results: list[Json]
    evaluations: list[Evaluation]

    def __init__(self, form: Json, text: str = "") -> None:
        """The text of a deleted flag is empty."""
        self.name: str = form["name"]
        self.text = "" if form.get("deleted") else text or json.dumps(form)
        self.rule: Rule | None = None
        if self.text and not _ONLY_OBJECTS.issuperset(map(type, form["results"])):
            raise ValueError("a result of a flag is not an object")


def parse_flags(data: bytes) -> Json:
    """Parses a JSON object, whose list `flags` becomes one of Flag. As dictionaries and lists, the
    flags would take ten times the memory, and the garbage collector most of the time."""
    def skip(at: int) -> int:
        return gap.end() if (gap := _skip(text, at)) else at
    text, message = data.decode(), Json()
    at = text.index("{") + 1
    while text[at := skip(at)] != "}":
        name, at = _decode(text, at)
        if text[at := skip(at)] != "[" or name != "flags":
            message[name], at = _decode(text, at)
            continue
        message[name], at = [], at + 1
        while text[start := skip(at)] != "]":
            form, at = _decode(text, start)
            message[name].append(Flag(form, text[start:at]))
        at = start + 1
    return message


class _Index(dict[str, Flag | None]):
    """Gives None for an unknown name. It has two layers, so that a change copies only the small
    one, and as a dictionary it keeps the results of its lookups."""

    def __init__(self, base: dict[str, Flag], recent: dict[str, Flag]) -> None:
        self.base, self.recent = base, recent

    def __missing__(self, name: str) -> Flag | None:
        flag = self.recent.get(name) or self.base.get(name)
        if flag and not flag.text:
            flag = None
        if len(self) < _LOOKUPS_KEPT_MAX:
            self[name] = flag
        return flag

    def merged(self) -> dict[str, Flag]:
        flags = self.base | self.recent
        for name, flag in self.recent.items():
            if not flag.text:
                del flags[name]
        return flags


class FlagSet:
    """An immutable set of compiled flags, in the form of the topic `flags`."""

    def __init__(self, flags: Iterable[Flag | Json], shared: Json | None = None) -> None:
        """Sets may have a Flag in common only if their shared rules are equal."""
        given = (flag if isinstance(flag, Flag) else Flag(flag) for flag in flags)
        self.flags = _Index({flag.name: flag for flag in given if flag.text}, {})
        self.shared = {} if shared is None else shared
        self._compiler = _Compiler(self.shared)

    def with_changes(self, flags: Iterable[Flag]) -> "FlagSet":
        new = copy.copy(self)
        new.flags = _Index(self.flags.base, self.flags.recent | {flag.name: flag for flag in flags})
        if len(new.flags.recent) ** 2 > 16 * len(new.flags.base):
            new.flags = _Index(new.flags.merged(), {})
        return new

    def evaluate(self, name: str, context: Mapping[str, Any]) -> Json:
        """The flag's result. Raises GiveUp, or KeyError if there is no such flag."""
        if not (flag := self.flags[name]):
            raise KeyError(name)
        index = self.choose(flag, context, [])
        return flag.results[index]

    def choose(self, flag: Flag, context: Mapping[str, Any], prerequisites: list[str],
               depth: int = 0) -> int:
        """The index of the flag's result. Appends each other flag that it evaluates to the list."""
        try:
            rule = flag.rule or self._compile(flag)
            index = rule(context, (self, context, depth, prerequisites))
        except RecursionError:
            raise GiveUp from None
        if type(index) is not float or not 0 <= index < len(flag.results):
            raise GiveUp
        return int(index)

    def _compile(self, flag: Flag) -> Rule:
        """Threads that run this at once get equal results."""
        form = json.loads(flag.text)
        flag.results = form["results"]
        flag.evaluations = [from_result(flag.name, result, "local") for result in form["results"]]
        flag.rule = rule = self._compiler.compile(form.get("rule"))
        return rule


def _give_up(root: Any, scope: Scope) -> Any:
    raise GiveUp


def _constant(value: Any) -> Rule:
    value = convert(value)
    return lambda root, scope: value


def _key(value: Any) -> Any:
    """A key for sets and dictionaries, in which True would equal 1."""
    kind = type(value)
    return (value,) if kind is bool else _ABSENT if kind is list or kind is dict else value


def _comparison(compare: Callable[[Any, Any], bool]) -> Callable[[Any, Any], bool]:
    def apply(a: Any, b: Any) -> bool:
        if type(a) is str and type(b) is str:
            if compare is not operator.eq and not a.isascii() and not b.isascii():
                raise GiveUp
            return compare(a, b)
        if (a is None and type(b) is str) or (b is None and type(a) is str):
            return False
        a, b = number(a), number(b)
        return a is not None and b is not None and compare(a, b)
    return apply


def _arithmetic(calculate: Callable[[float, float], float]) -> Callable[[Any, Any], float]:
    def apply(a: Any, b: Any) -> float:
        a, b = number(a), number(b)
        if a is None or b is None:
            raise GiveUp
        try:
            return finite(calculate(a, b))
        except ZeroDivisionError:
            raise GiveUp from None
    return apply


def _remainder(a: float, b: float) -> float:
    if not (is_integer(a) and is_integer(b) and b):
        raise GiveUp
    return math.fmod(a, b) + 0.0    # The sum turns negative zero into zero.


def _contains(a: Any, b: Any) -> bool:
    if type(b) is str:
        return type(a) in (str, float, bool) and text(a) in b
    return type(b) is list and any(same(a, convert(item)) for item in b)


def _merge(values: list[Any]) -> list[Any]:
    return [item for value in values for item in (value if type(value) is list else [value])]


_UNARY: dict[str, Callable[[Any], Any]] = {
    "not": lambda a: not is_true(a),
    "type": lambda a: _TYPES[type(a)],
    "lower": lambda a: a.translate(_LOWER) if type(a) is str else None,
    "time": milliseconds,
    "ipv4": ipv4,
}
_BINARY: dict[str, Callable[[Any, Any], Any]] = {
    "===": same,
    "==": _comparison(operator.eq),
    "<": _comparison(operator.lt),
    "<=": _comparison(operator.le),
    "in": _contains,
    "starts_with": lambda a, b: a.startswith(b) if type(a) is str and type(b) is str else None,
    "ends_with": lambda a, b: a.endswith(b) if type(a) is str and type(b) is str else None,
    "+": _arithmetic(operator.add),
    "-": _arithmetic(operator.sub),
    "*": _arithmetic(operator.mul),
    "/": _arithmetic(operator.truediv),
    "%": _arithmetic(_remainder),
}
_VARIADIC: dict[str, Callable[[list[Any]], Any]] = {
    "cat": lambda values: "".join(map(text, values)),
    "merge": _merge,
}


class _Compiler:
    """The method op_NAME compiles the operation NAME, and takes its arguments."""

    def __init__(self, shared: Json) -> None:
        self._sources, self._shared = shared, dict[str, Rule]()
        for name in shared:     # Later, another thread could see a rule that is half compiled.
            self.op_shared(name)

    def compile(self, rule: Any) -> Rule:
        """What this release does not understand becomes a rule that gives up when it is reached."""
        try:
            if type(rule) is not list:
                return _constant(rule)
            name, *arguments = rule
            if name in _UNARY:
                return self._unary(_UNARY[name], *arguments)
            if name in _BINARY:
                return self._binary(_BINARY[name], *arguments)
            if name in _VARIADIC:
                return self._variadic(_VARIADIC[name], arguments)
            method: Callable[..., Rule] = getattr(self, "op_" + name)
            return method(*arguments)
        except (GiveUp, AttributeError, LookupError, TypeError, ValueError, OverflowError,
                RecursionError, re.error):
            return _give_up

    def _unary(self, apply: Callable[[Any], Any], a: Any) -> Rule:
        first = self.compile(a)
        return lambda root, scope: apply(first(root, scope))

    def _binary(self, apply: Callable[[Any, Any], Any], a: Any, b: Any) -> Rule:
        first, second = self.compile(a), self.compile(b)
        return lambda root, scope: apply(first(root, scope), second(root, scope))

    def _variadic(self, apply: Callable[[list[Any]], Any], arguments: list[Any]) -> Rule:
        rules = list(map(self.compile, arguments))
        return lambda root, scope: apply([rule(root, scope) for rule in rules])

    def op_value(self, value: Any) -> Rule:
        return _constant(value)

    def op_var(self, names: list[str], default: Any = None) -> Rule:
        otherwise = self.compile(default)

        def var(root: Any, scope: Scope) -> Any:
            value = root
            for name in names:
                if type(value) is not dict and type(value := convert(value)) is not dict:
                    if type(value) is list:
                        raise GiveUp
                    return otherwise(root, scope)
                if (value := value.get(name, _ABSENT)) is _ABSENT:
                    return otherwise(root, scope)
            if type(value) is not str or not value.isascii():
                value = convert(value)
            if type(value) is str:
                if len(value) > _STRING_CHARS_MAX:
                    raise GiveUp
            elif type(value) is list and len(value) > _LIST_ITEMS_MAX:
                raise GiveUp
            return value
        return var

    def op_now(self) -> Rule:
        return lambda root, scope: time.time() // 1

    def op_random(self) -> Rule:
        return lambda root, scope: float(_random.getrandbits(31))

    def op_shared(self, name: str) -> Rule:
        if name not in self._shared:
            self._shared[name] = _give_up   # for a rule that is missing, or refers to itself
            self._shared[name] = self.compile(self._sources[name])
        return self._shared[name]

    def op_variant(self, name: str) -> Rule:
        def variant(root: Any, scope: Scope) -> Any:
            flags, context, depth, prerequisites = scope
            if depth + 1 >= _DEPTH_MAX or not (flag := flags.flags[name]):
                raise GiveUp
            index = flags.choose(flag, context, prerequisites, depth + 1)
            if "errorCode" in (result := flag.results[index]):
                raise GiveUp
            prerequisites.append(name)
            return result.get("variant")
        return variant

    def op_remote(self, digest: str = "") -> Rule:
        return _give_up

    def op_if(self, *arguments: Any) -> Rule:
        *rules, otherwise = map(self.compile, arguments)
        branches = list(zip(rules[::2], rules[1::2], strict=True))

        def choose(root: Any, scope: Scope) -> Any:
            for test, then in branches:
                if (value := test(root, scope)) or type(value) is dict:
                    return then(root, scope)
            return otherwise(root, scope)
        return choose

    def op_switch(self, a: Any, cases: list[Any], default: Any) -> Rule:
        first, otherwise = self.compile(a), self.compile(default)
        # The first of several equal scalars wins.
        table = {_key(convert(scalar)): self.compile(then) for scalar, then in reversed(cases)}
        return lambda root, scope: table.get(_key(first(root, scope)), otherwise)(root, scope)

    def _first_that_is(self, wanted: bool, arguments: Iterable[Any]) -> Rule:
        *rules, last = map(self.compile, arguments)

        def find(root: Any, scope: Scope) -> Any:
            for rule in rules:
                if is_true(value := rule(root, scope)) is wanted:
                    return value
            return last(root, scope)
        return find

    def op_and(self, *arguments: Any) -> Rule:
        return self._first_that_is(False, arguments)

    def op_or(self, *arguments: Any) -> Rule:
        return self._first_that_is(True, arguments)

    def op_one_of(self, a: Any, scalars: list[Any]) -> Rule:
        first, keys = self.compile(a), frozenset(_key(convert(scalar)) for scalar in scalars)
        return lambda root, scope: _key(first(root, scope)) in keys

    def op_matches(self, a: Any, pattern: str) -> Rule:
        search = re.compile(pattern, re.ASCII).search

        def matches(value: Any) -> bool:
            if type(value) is not str:
                return False
            # This also excludes the newline, before which Python's `$` would match.
            if not (value.isascii() and value.isprintable()):
                raise GiveUp
            return search(value) is not None
        return self._unary(matches, a)

    def _quantifier(self, combine: Callable[[Iterable[bool]], bool], a: Any, test: Any) -> Rule:
        first, holds = self.compile(a), self.compile(test)

        def quantify(root: Any, scope: Scope) -> bool:
            items = first(root, scope)
            return type(items) is list and bool(items) and combine(
                is_true(holds(item, scope)) for item in items)
        return quantify

    def op_some(self, a: Any, test: Any) -> Rule:
        return self._quantifier(any, a, test)

    def op_all(self, a: Any, test: Any) -> Rule:
        return self._quantifier(all, a, test)

    def op_version(self, style: str, a: Any) -> Rule:
        return self._unary(VERSION_STYLES[style], a)

    def op_split(self, algorithm: str, prefix: str | None, a: Any, suffix: str | None,
                 modulus: float, bounds: list[float], branches: list[Any]) -> Rule:
        first, digest, divisor = self.compile(a), HASHES[algorithm], int(modulus)
        head, tail = (prefix or "").encode(), (suffix or "").encode()
        is_cbor, rules = algorithm == "murmur3-cbor", list(map(self.compile, branches))
        ascending = list(itertools.accumulate(bounds, max))
        if len(rules) != len(bounds) + 1:
            raise GiveUp

        def split(root: Any, scope: Scope) -> Any:
            if type(value := first(root, scope)) is not str:
                raise GiveUp
            if len(data := head + value.encode() + tail) > _HASHED_BYTES_MAX:
                raise GiveUp
            if is_cbor:
                data = cbor(None if prefix is None else head, value.encode())
            bucket = digest(data) % divisor if divisor else digest(data)
            return rules[bisect.bisect_right(ascending, bucket)](root, scope)
        return split
