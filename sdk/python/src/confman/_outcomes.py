"""Adds up the outcomes that rollouts watch, and reports the sums. No context leaves the process."""
import atexit
import decimal
import json
import math
import numbers
import random
import secrets
import sys
import threading
from collections.abc import Callable, Mapping
from typing import NamedTuple
from urllib.parse import quote, urlencode

from ._errors import ConfmanError
from ._evaluation import Context
from ._hashes import HASHES
from ._listeners import ErrorListener, report
from ._rules import FlagSet
from ._stream import Message
from ._transport import Transport
from ._values import GiveUp, convert, text

_EARLY_MAX, _WARNINGS_MAX, _BUCKETS, _VALUE_MAX = 1000, 1000, 64, 1e15
_murmur3 = HASHES["murmur3"]


class _Watch(NamedTuple):
    id: str
    limit: float | None         # of a share
    groups: FlagSet | None      # None if the rollout compares hosts


class _Metric(NamedTuple):
    is_rate: bool
    watches: list[_Watch]


def _read_metrics(answer: Message) -> dict[str, _Metric]:
    metrics = {m["name"]: _Metric(m["kind"] == "rate", []) for m in answer["metrics"]}
    for watch in answer["watches"]:
        groups = FlagSet([{**watch["flag"], "name": ""}]) if "flag" in watch else None
        for m in watch["metrics"]:
            # A rollout keeps the definition with which it began, also if that has changed since.
            others = metrics[m["name"]].watches if m["name"] in metrics else []
            own = _Watch(watch["watch"], m["limit"] if m["kind"] == "share" else None, groups)
            is_rate = m["kind"] == "rate" or bool(others and metrics[m["name"]].is_rate)
            metrics[m["name"]] = _Metric(is_rate, [*others, own])
    return metrics


class Reporter:
    def __init__(self, transport: Transport, selection: Mapping[str, str],
                 identify: Callable[[], Mapping[str, str]]) -> None:
        query = urlencode(selection, quote_via=quote)
        self._transport, self._identify = transport, identify
        self._path, self._closed = "/v1/outcomes" + (query and "?" + query), False
        self._warned: set[tuple[str, str]] = set()
        self.begin_process()

    def begin_process(self) -> None:
        """Also runs in the child of a fork, whose parent reports what it has counted."""
        self._lock = threading.RLock()      # A signal handler may track too.
        self._closing = threading.Event()
        self._thread: threading.Thread | None = None
        self._metrics: dict[str, _Metric] | None = None
        # Until the first response, nobody knows what to count.
        self._early: list[tuple[str, Context | None, float, ErrorListener | None]] | None = []
        self._cells: dict[tuple[str, str, str, int], list[float]] = {}
        self._process, self._sequence, self._interval_s = secrets.token_hex(16), 0, 5.0
        self._unanswered: Message | None = None

    def track(self, metric: str, context: Context | None, value: object,
              on_error: ErrorListener | None) -> None:
        """Without a context, only rollouts that compare hosts count the outcome."""
        if self._closed:
            self._warn(on_error, metric, "the client is closed")
        else:
            self._accept(metric, context, value, on_error)

    def _accept(self, metric: str, context: Context | None, value: object,
                on_error: ErrorListener | None) -> None:
        try:
            is_number = isinstance(value, (int, float, decimal.Decimal, numbers.Real))
            number = float(value) if is_number else math.nan    # type: ignore[arg-type]
            if not -_VALUE_MAX <= number <= _VALUE_MAX:
                raise OverflowError
            if self._early is None or not self._keep(metric, context, number, on_error):
                self._count(metric, context, number, on_error)
        except OverflowError:
            self._warn(on_error, metric, "the value must be a finite number from -1e15 to 1e15")
        except Exception as e:      # Its text may quote the context.
            self._warn(on_error, metric, f"its name or context has caused a {type(e).__name__}")

    def _keep(self, metric: str, context: Context | None, value: float,
              on_error: ErrorListener | None) -> bool:
        with self._lock:
            if self._early is None:
                return False
            if fits := len(self._early) < _EARLY_MAX:
                self._early.append((metric, None if context is None else {**context}, value,
                                    on_error))
            if not self._thread and not self._closed:
                thread = threading.Thread(target=self._run, args=(self._identify(), on_error),
                                          name="confman-outcomes", daemon=True)
                thread.start()
                self._thread = thread
                atexit.register(self.close)
                # A worker of multiprocessing ends with os._exit(), which skips that.
                if (util := sys.modules.get("multiprocessing.util")) and (
                        util.process.parent_process()):
                    util.Finalize(None, self.close, exitpriority=1)
        if not fits:
            self._warn(on_error, None, "more than 1,000 came before the server's first response; "
                       "the rest are not counted")
        return True

    def _count(self, name: str, context: Context | None, value: float,
               on_error: ErrorListener | None) -> None:
        if (metrics := self._metrics) is None:      # The server has refused, which was reported.
            return
        if not (metric := metrics.get(name)):
            return self._warn(on_error, name, "it does not exist in the project; "
                              "create it with `confman project metric set`")
        if metric.is_rate and value != 0 and value != 1:
            return self._warn(on_error, name, "it is a rate, so the value must be 0 or 1")
        for watch, limit, groups in metric.watches:
            if not groups:
                key = watch, name, "", 0
            elif context is not None and (place := self._place(groups, name, context, on_error)):
                key = watch, name, *place
            else:
                continue
            amount = value if limit is None else float(value > limit)
            with self._lock:
                cell = self._cells.get(key) or self._cells.setdefault(key, [0, 0, 0])
                cell[0] += 1
                cell[1] += amount
                cell[2] += amount * amount

    def _place(self, groups: FlagSet, name: str, context: Context,
               on_error: ErrorListener | None) -> tuple[str, int] | None:
        """The user's group and bucket. The key is read as a flag's rule reads it."""
        try:
            user = context.get("targetingKey")
            if not (user := user if type(user) is str and user.isascii() else text(convert(user))):
                raise GiveUp
            group = groups.evaluate("", context).get("variant")
        except GiveUp:
            self._warn(on_error, name, "a flag's rollout watches it, so the context needs a "
                       "targetingKey that is a short string or an integer")
            return None
        return (group, _murmur3(user.encode()) % _BUCKETS) if group in ("new", "control") else None

    def _warn(self, on_error: ErrorListener | None, metric: object, problem: str) -> None:
        subject = "outcomes" if metric is None else f"metric {metric}"
        with self._lock:
            if (subject, problem) in self._warned or len(self._warned) >= _WARNINGS_MAX:
                return
            self._warned.add((subject, problem))
        report(on_error, ConfmanError(f"cannot track {subject}: {problem}"))

    def _run(self, headers: Mapping[str, str], on_error: ErrorListener | None) -> None:
        self._report(headers, on_error)
        while not self._closing.wait(self._interval_s * random.SystemRandom().uniform(0.9, 1.1)):
            self._report(headers, on_error)
        for _ in range(2):      # The first may only repeat a report.
            if self._unanswered or self._cells:
                self._report(headers, on_error)

    def _next_report(self) -> Message:
        with self._lock:
            cells, self._cells = self._cells, {}
        counts: dict[tuple[str, str, str], list[list[float]]] = {}
        for (watch, metric, group, bucket), cell in cells.items():
            counts.setdefault((watch, metric, group), []).append([bucket, *cell])
        self._sequence += 1
        return {"process": self._process, "sequence": self._sequence, "counts": [
            {"watch": watch, "metric": metric, **({"group": group} if group else {}), "cells": rows}
            for (watch, metric, group), rows in counts.items()]}

    def _report(self, headers: Mapping[str, str], on_error: ErrorListener | None) -> None:
        """The server counts a sequence number once, so a report without an answer is repeated."""
        self._unanswered = self._unanswered or self._next_report()
        try:
            response = self._transport.post(self._path, self._unanswered, headers)
        except ConfmanError:    # The subscriptions report an outage.
            return
        if response.status == 429:
            return
        self._unanswered = None
        try:
            answer = json.loads(response.check().body)
            self._metrics = _read_metrics(answer)
            self._interval_s = max(answer["interval_ms"], 10) / 1000
        except (ConfmanError, ValueError, LookupError, TypeError):
            self._warn(on_error, None,
                       str(response.error()).replace(str(response.endpoint), "the server"))
        with self._lock:
            early, self._early = self._early or [], None
        for outcome in early:
            self._accept(*outcome)

    def close(self) -> None:
        """Waits for the last report, but an outage must not delay an exit for long."""
        atexit.unregister(self.close)
        self._closed = True
        self._closing.set()
        if self._thread and self._thread is not threading.current_thread():
            self._thread.join(self._transport.timeout / 2)
