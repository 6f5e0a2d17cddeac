"""Calls the application's listeners."""
import asyncio
import inspect
import logging
import os
from collections.abc import Callable
from typing import Generic, TypeVar

from ._errors import ConfmanError

T = TypeVar("T")
ErrorListener = Callable[[ConfmanError], object]

logger = logging.getLogger("confman")


def report(listener: ErrorListener | None, error: ConfmanError) -> None:
    if not listener:
        logger.warning("%s", error)
        return
    try:
        listener(error)
    except BaseException:   # Even SystemExit would end only this thread, and silently.
        logger.exception("the error listener failed on: %s", error)


def refuse_coroutines(*listeners: object) -> None:
    if any(inspect.iscoroutinefunction(listener) for listener in listeners):
        raise TypeError("a Client cannot await a listener; use AsyncClient, or a plain function")


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


class LoopListener(Generic[T]):
    """Makes a client's thread run a listener on the application's event loop, and wait for it."""

    def __init__(self, function: Callable[[T], object]) -> None:
        self._function = function
        self.adopt_loop()

    def adopt_loop(self) -> None:
        self._loop, self._process = running_loop(), os.getpid()

    def __call__(self, value: T) -> None:
        async def call() -> None:
            if inspect.isawaitable(result := self._function(value)):
                await result

        current = running_loop()
        # The child of a fork cannot use the loop of its parent.
        loop = (self._loop if self._process == os.getpid() else None) or current
        if not loop:
            asyncio.run(call())
            return
        future = asyncio.run_coroutine_threadsafe(call(), loop)
        if loop is not current:     # The loop cannot wait for itself.
            future.result()


def on_loop(listener: Callable[[T], object] | None) -> Callable[[T], object] | None:
    return LoopListener(listener) if listener else None
