"""Locks and elections within the client's project and environment. The server has the rules; a
holder only renews its lock, and gives it up before the server could pass it on."""
import asyncio
import contextlib
import dataclasses
import json
import math
import os
import random
import secrets
import socket
import threading
import time
from collections.abc import Callable
from urllib.parse import quote, urlencode

from ._errors import ConfmanError, LockBusyError, UnavailableError
from ._listeners import LoopListener, logger, refuse_coroutines, report
from ._stream import Message
from ._subscription import Session

_RETRY_S, _OBSERVE_WAIT_S, _WAIT_MAX_S = 0.1, 30.0, 60.0
_SLACK_MIN_S, _SLACK_MAX_S = 1.0, 5.0
_TRUSTED_SHARE = 0.9    # of the TTL; the rest allows for clocks that differ in speed


def _now() -> float:
    """Unlike time.monotonic() on Linux, it goes on while the machine is suspended."""
    if hasattr(time, "CLOCK_BOOTTIME"):
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()


@dataclasses.dataclass(frozen=True)
class Leader:
    """The holder of a lock, with the value that it has campaigned with."""
    value: str
    token: int


class Requests:
    """Asks about one lock, and moves to the next endpoint after each temporary failure."""

    def __init__(self, session: Session, name: str, slack: float = _SLACK_MAX_S) -> None:
        if not name:
            raise ValueError("the name of the lock is empty")
        self._transport, self._path = session.transport, "/v1/locks/" + quote(name, safe="")
        self._query = {**session.selection, **({"project": session.given_project}
                                               if session.given_project else {})}
        self._slack = min(max(slack, _SLACK_MIN_S), _SLACK_MAX_S)
        self._endpoint = self._transport.preferred

    def ask(self, action: str, body: Message | None, wait: float = 0, **query: int) -> Message:
        """Raises UnavailableError if the request should be repeated."""
        endpoints, endpoint = self._transport.endpoints, self._endpoint
        path = f"{self._path}{action}?{urlencode({**self._query, **query}, quote_via=quote)}"
        try:
            response = self._transport.poll_at(endpoint, path, body, wait, self._slack)
            if response.field("code") == "level":
                raise ConfmanError(str(response.error()))
            if response.status == 408 or (response.status == 200 and not response.body):
                raise UnavailableError(str(response.error()))
            answer: Message = json.loads(response.check().body)
            return answer
        except (UnavailableError, ValueError) as e:
            self._endpoint = endpoints[(endpoints.index(endpoint) + 1) % len(endpoints)]
            raise UnavailableError(str(e)) from None

    def ask_any(self, action: str, body: Message | None) -> Message:
        """Tries each endpoint once."""
        for _ in self._transport.endpoints[1:]:
            with contextlib.suppress(UnavailableError):
                return self.ask(action, body)
        return self.ask(action, body)


def leader_in(answer: Message) -> Leader | None:
    holder = answer["holder"]
    return Leader(holder["value"], holder["token"]) if holder else None


class BaseLock:
    token: int
    """The fencing token, which rises with each holder. Pass it to the store that you write."""
    fence: str
    """The value of the header X-Confman-Fence, with which confman refuses a former holder."""
    lost: threading.Event
    """Set when the lock is lost, but not when it is released."""

    def __init__(self, session: Session, name: str, ttl: float, timeout: float | None,
                 value: str | None) -> None:
        if not 2 <= ttl <= 86400:
            raise ValueError("the TTL of a lock must be from 2 seconds to 1 day")
        if timeout is not None and not timeout >= 0:
            raise ValueError("the timeout must be 0 or more seconds, or None")
        self.name, self._ttl = name, math.ceil(ttl)
        self._timeout = math.inf if timeout is None else timeout
        self._value = f"{socket.gethostname()}:{os.getpid()}" if value is None else value
        self._step = min(self._ttl / 5, _WAIT_MAX_S)
        self._requests, self._id = Requests(session, name, self._step), secrets.token_hex(16)
        self._deadline = 0.0
        self._listeners: list[Callable[[], object]] = []
        self._lock, self._ended, self.lost = threading.Lock(), threading.Event(), threading.Event()

    @property
    def held(self) -> bool:
        """It reads the clock, so it is right even straight after a pause of the process."""
        return not self._ended.is_set() and _now() < self._deadline

    @property
    def _closed(self) -> bool:
        return self._ended.is_set()

    def _listen(self, listener: Callable[[], object]) -> None:
        with self._lock:
            if not self.lost.is_set():
                self._listeners.append(listener)
                return
        listener()

    def _start(self) -> None:
        try:
            self._acquire()
        except BaseException:
            self._ended.set()
            self._leave()
            raise
        for run in self._renew, self._watch_deadline:
            threading.Thread(target=run, name="confman-lock", daemon=True).start()

    def _acquire(self) -> None:
        until = _now() + self._timeout
        body = {"id": self._id, "ttl_ms": self._ttl * 1000, "value": self._value}
        while not self._ended.is_set():
            sent = _now()
            wait = min(self._step, until - sent)
            try:
                answer = self._requests.ask_any(":acquire", body) if wait <= 0 else (
                    self._requests.ask(":acquire", {**body, "wait_ms": int(wait * 1000)}, wait))
            except UnavailableError:
                if wait <= 0:
                    raise
                self._ended.wait(random.uniform(_RETRY_S / 2, _RETRY_S))
                continue
            if not answer["held"] and _now() >= until:
                raise LockBusyError(f"the lock {self.name} was not free within {self._timeout:g} s")
            # After a pause of this process, the answer may be out of date.
            if answer["held"] and _now() < sent + self._ttl / 2 and not self._ended.is_set():
                self.token, self.fence = answer["token"], answer["fence"]
                self._deadline = sent + _TRUSTED_SHARE * self._ttl
                return
        raise ConfmanError("the client is closed")

    def _renew(self) -> None:
        """Each request renews the lock, and then waits for its loss."""
        wait = 0.0
        while self.held:
            sent = _now()
            try:
                body = {"id": self._id, "wait_ms": int(wait * 1000)}
                if not self._requests.ask(":renew", body, wait)["held"] or not self.held:
                    break
                self._deadline, wait = sent + _TRUSTED_SHARE * self._ttl, self._step
            except UnavailableError:
                wait = 0
                self._ended.wait(_RETRY_S)
            except ConfmanError as e:
                report(None, type(e)(f"cannot renew the lock {self.name}: {e}"))
                break
        self._lose()

    def _watch_deadline(self) -> None:
        """A request may hang past the deadline. A wait may not count a suspension of the machine,
        so each is short."""
        while self.held:
            self._ended.wait(min(self._deadline - _now(), 1))
        self._lose()

    def _lose(self) -> None:
        with self._lock:
            if self._ended.is_set():
                return
            self._ended.set()
            self.lost.set()
        for listener in self._listeners:
            try:
                listener()
            except BaseException:   # Even SystemExit would end only this thread, and silently.
                logger.exception("a listener failed at the loss of the lock %s", self.name)
        self._leave()

    def _leave(self) -> None:
        with contextlib.suppress(ConfmanError):     # The TTL then frees the lock.
            self._requests.ask_any(":release", {"id": self._id})

    def close(self) -> None:
        with self._lock:
            if self._ended.is_set():
                return
            self._ended.set()
        self._leave()

    def _after_fork(self) -> None:
        """The lock is the parent's, so the child neither holds nor releases it."""
        self._lock, self._ended = threading.Lock(), threading.Event()
        self._ended.set()


class Lock(BaseLock):
    """Made by `Client.lock`. Once it is lost or released, it is never held again."""

    def on_lost(self, listener: Callable[[], object]) -> None:
        """Calls the listener on one of the client's threads, or at once if the lock is lost."""
        refuse_coroutines(listener)
        self._listen(listener)

    def release(self) -> None:
        self.close()

    def __enter__(self) -> "Lock":
        return self

    def __exit__(self, *unused: object) -> None:
        self.close()


class AsyncLock(BaseLock):
    """Like `Lock`, for asyncio."""

    def on_lost(self, listener: Callable[[], object]) -> None:
        """The listener runs on the current event loop, and may be a coroutine function."""
        on_loop = LoopListener[None](lambda _: listener())
        self._listen(lambda: on_loop(None))

    async def release(self) -> None:
        await asyncio.to_thread(self.close)

    async def __aenter__(self) -> "AsyncLock":
        return self

    async def __aexit__(self, *unused: object) -> None:
        await self.release()


class Observer:
    """Made by `Client.observe_leader`."""

    def __init__(self, session: Session, name: str, on_change: Callable[[Leader | None], object],
                 on_error: Callable[[ConfmanError], object] | None) -> None:
        self._requests, self._name = Requests(session, name), name
        self._on_change, self._on_error, self._closed = on_change, on_error, False

    def _start(self) -> None:
        threading.Thread(target=self._run, name="confman-leader", daemon=True).start()

    def _run(self) -> None:
        seen: dict[str, int] = {}   # the query that waits for another holder
        while not self._closed:
            try:
                leader = leader_in(self._requests.ask("", None, _OBSERVE_WAIT_S if seen else 0,
                                                      **seen))
            except UnavailableError:
                time.sleep(random.uniform(_RETRY_S, 5 * _RETRY_S))
                continue
            except ConfmanError as e:
                report(self._on_error, type(e)(f"no longer observing {self._name}: {e}"))
                break
            token = leader.token if leader else 0
            if token != seen.get("token") and not self._closed:
                seen = {"token": token, "wait_ms": int(_OBSERVE_WAIT_S * 1000)}
                try:
                    self._on_change(leader)
                except BaseException:
                    logger.exception("the observer of %s failed", self._name)
        self._closed = True

    def close(self) -> None:
        self._closed = True

    def _after_fork(self) -> None:
        self._closed = True
