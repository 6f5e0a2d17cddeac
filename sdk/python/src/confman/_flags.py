"""Feature flags, which are evaluated in this process wherever that is possible."""
import asyncio
import inspect
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from ._errors import ConfmanError
from ._evaluation import Context, Evaluation, failure, kind_of, typed
from ._flag_subscription import ChangeListener, FlagSubscription
from ._listeners import LoopListener, refuse_coroutines, running_loop
from ._values import GiveUp

T = TypeVar("T")
Hook = Callable[[Evaluation, Context], object]

_WARNINGS_MAX = 1000
_BOOLEAN = (bool,)


class BaseFlags:
    def __init__(self, subscription: FlagSubscription) -> None:
        self._subscription = subscription
        self._hooks: tuple[Hook, ...] = ()
        self._warned: set[str] = set()

    def on_evaluation(self, hook: Hook) -> None:
        """Calls the hook with the result and the context of each evaluation, in the caller's
        thread. An exception goes to the error listener, and does not change the result."""
        if inspect.iscoroutinefunction(hook):
            raise TypeError("an evaluation cannot await a hook; use a plain function")
        with self._subscription._state_lock:
            self._hooks += (hook,)

    def track(self, metric: str, context: Context, value: float) -> None:
        """Counts an outcome for the rollouts that watch this metric. Pass the context of the
        evaluation. It neither waits nor raises: bad input goes to the error listener, once."""
        subscription = self._subscription
        subscription._session.reporter.track(metric, {} if context is None else context, value,
                                             subscription._on_error)

    def _listen(self, listener: ChangeListener) -> None:
        subscription = self._subscription
        with subscription._state_lock:
            subscription.listeners += (listener,)
        if subscription._dormant:
            subscription._resume()

    def _evaluate(self, name: str, context: Context | None, kinds: tuple[type, ...]) -> Evaluation:
        context = {} if context is None else context
        if self._subscription._dormant:
            self._subscription._resume()
        name = self._subscription.full_name(name)
        result = self._locally(name, context) or self._remotely(name, context)
        return self._deliver(result, context, kinds)

    async def _evaluate_async(self, name: str, context: Context | None,
                              kinds: tuple[type, ...]) -> Evaluation:
        context = {} if context is None else context
        if self._subscription._dormant:
            self._subscription._adopt_loop()
            await asyncio.to_thread(self._subscription._resume)
        name = self._subscription.full_name(name)
        result = self._locally(name, context) or await asyncio.to_thread(self._remotely, name,
                                                                         context)
        return self._deliver(result, context, kinds)

    def _locally(self, name: str, context: Context) -> Evaluation | None:
        """Returns None if a server has to be asked."""
        subscription = self._subscription
        if type(context) is not dict and not isinstance(context, Mapping):
            return failure(name, "INVALID_CONTEXT",
                           'the context must be a mapping, such as {"targetingKey": "user-7"}')
        if not (local := subscription.local):
            return None if subscription.ready or subscription.member_answers else failure(
                name, "PROVIDER_NOT_READY", f"no server has sent {subscription._subject} yet")
        if (flag := local.flags[name]) is None:
            return self._missing(name)
        prerequisites: list[str] = []
        try:
            index = local.choose(flag, context, prerequisites)
        except GiveUp:
            return None
        counters = subscription.usage.counters
        next(counters[name])
        for prerequisite in prerequisites:
            next(counters[prerequisite])
        return flag.evaluations[index]

    def _remotely(self, name: str, context: Context) -> Evaluation:
        subscription = self._subscription
        result = subscription.remote.evaluate(name, context, subscription._offline)
        if result.error_code == "FLAG_NOT_FOUND":
            self._missing(name)
        elif result.source == "cache":
            next(subscription.usage.counters[name])
        return result

    def _missing(self, name: str) -> Evaluation:
        message = (f"flag {name} does not exist in {self._subscription.environment}, "
                   "or may not be read")
        self._warn_once(message, message)
        return failure(name, "FLAG_NOT_FOUND", message)

    def _deliver(self, result: Evaluation, context: Context, kinds: tuple[type, ...]) -> Evaluation:
        if kinds is not _BOOLEAN or type(result.value) is not bool:
            result = typed(result, kinds)
        for hook in self._hooks:
            try:
                hook(typed(result, ()), context)
            except Exception as e:
                self._warn_once(f"{id(hook)} {type(e)}", "a hook for evaluations failed at flag "
                                f"{result.flag}: {self._subscription.describe(e)}")
        return result

    def _warn_once(self, key: str, message: str) -> None:
        if key not in self._warned and len(self._warned) < _WARNINGS_MAX:
            self._warned.add(key)
            self._subscription.report(ConfmanError(message))


class Flags(BaseFlags):
    """Made by `Client.flags`. A context is a mapping of JSON values, Decimals, dates and UUIDs,
    whose `targetingKey` identifies the user. An evaluation never raises for want of a server."""

    def enabled(self, name: str, context: Context | None = None, default: bool = False) -> bool:
        value: bool | None = self._evaluate(name, context, _BOOLEAN).value
        return default if value is None else value

    def value(self, name: str, default: T, context: Context | None = None) -> T:
        """The flag's value if it has the type of `default`, and otherwise `default`."""
        value: T | None = self._evaluate(name, context, kind_of(default)).value
        return default if value is None else value

    def evaluate(self, name: str, context: Context | None = None) -> Evaluation:
        return self._evaluate(name, context, ())

    def on_change(self, listener: ChangeListener) -> None:
        """Calls the listener with the names of the flags whose rules have changed."""
        refuse_coroutines(listener)
        self._listen(listener)


class AsyncFlags(BaseFlags):
    """Like `Flags`, for asyncio. An evaluation suspends only if it has to ask a server."""

    async def enabled(self, name: str, context: Context | None = None,
                      default: bool = False) -> bool:
        value: bool | None = (await self._evaluate_async(name, context, _BOOLEAN)).value
        return default if value is None else value

    async def value(self, name: str, default: T, context: Context | None = None) -> T:
        value: Any = (await self._evaluate_async(name, context, kind_of(default))).value
        return default if value is None else value

    async def evaluate(self, name: str, context: Context | None = None) -> Evaluation:
        return await self._evaluate_async(name, context, ())

    def on_change(self, listener: ChangeListener) -> None:
        """The listener runs on the current event loop, and may be a coroutine function."""
        if not running_loop():
            raise RuntimeError("call on_change on the event loop that is to run the listener")
        self._listen(LoopListener(listener))
