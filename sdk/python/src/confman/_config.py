"""The configs below a prefix, as a typed value that follows their changes."""
import contextlib
import json
import threading
import time
from collections.abc import Callable, Mapping
from typing import Generic, TypeVar

from . import _forks
from ._binding import Document, Item, describe, nest
from ._cache import CacheFile
from ._errors import CacheError, ConfigError, ConfmanError, RestartNeeded
from ._subscription import ErrorListener, Message, Subscription, report
from ._transport import Response, Transport

T = TypeVar("T")

_ACK_ERROR_CHARS_MAX = 300  # A message has at most 4,096 bytes, and JSON escapes take up to 12.
_FORKS_POLL_S = 0.2
_FORKS_OUTDATED = "processes that were forked after the configs were loaded still have old values"
_TOO_OLD = "the server is too old for this library: it cannot resolve a subscription; upgrade it"


class Config(Subscription, Generic[T]):
    """Made by `Client.config`."""

    value: T
    """The current snapshot. A change replaces it, so read it once to use several fields."""
    revision: int
    """The revision of `value`; 0 if it is from a cache file and lacks secrets."""

    def __init__(self, transport: Transport, identity: str, environment: str,
                 names_environment: bool, prefix: str, bind: Callable[[Document], T],
                 cache: CacheFile | None, on_change: Callable[[T], object] | None,
                 on_error: ErrorListener | None, saw_secret: threading.Event) -> None:
        super().__init__(transport, f'prefix "{prefix}" in environment {environment}',
                         {"X-Confman-Client": identity}, on_error)
        self.revision = 0
        self._environment, self._prefix, self._bind, self._cache = environment, prefix, bind, cache
        self._selection = {"environment": environment} if names_environment else {}
        self._on_change = on_change
        self._saw_secret = saw_secret   # shared by all configs of a client
        # Differences are relative to the server's state, even if the application has refused it.
        self._served: dict[str, Item] = {}
        self._running: dict[str, str] = {}  # the values behind `value`, for comparison
        self._refusal: ConfmanError | None = None
        self._server_knows_restart = False
        self._forks = _forks.Forks(self._subject)
        self._ack_lock = threading.Lock()   # keeps acknowledgements in order
        self._acks = 0                      # how many views have been answered

    def _query(self) -> dict[str, str]:
        return {"prefix": self._prefix, **self._selection, "resolve": "true",
                "runs": "0" if self._forks.any_outdated() else str(self.revision)}

    def _rejection(self, response: Response) -> ConfmanError:
        if response.status == 400 and b"unknown query parameter" in response.body:
            return ConfmanError(f"{response.endpoint}: {_TOO_OLD}")
        return super()._rejection(response)

    def _handle(self, message: Message) -> None:
        if message.get("type") == "welcome":
            if not message.get("resolve"):
                raise ConfmanError(_TOO_OLD)
            self._server_knows_restart = bool(message.get("restart"))
        if message.get("type") != "view":
            return
        if warning := message.get("warning"):
            report(self._on_error, ConfmanError(warning))
        if message["full"]:
            self._served = {}
        for item in message["configs"]:
            if item.get("deleted"):
                self._served.pop(item["key"], None)
            else:
                self._served[item["key"]] = item
        try:
            with self._ack_lock:
                self._acks += 1
                self._acknowledge(message["revision"], self._accept(message["revision"]))
        finally:
            self._answered.set()

    def _acknowledge(self, revision: int, fields: Message) -> None:
        if not fields and self._forks.any_outdated():
            fields = {"restart": _FORKS_OUTDATED}
            threading.Thread(target=self._acknowledge_after_forks, args=(revision, self._acks),
                             name="confman-forks", daemon=True).start()
        # An older server gets no acknowledgement, so that its rollouts wait too.
        if self._server_knows_restart or "restart" not in fields:
            self._send({"type": "ack", "revision": revision, **fields})

    def _acknowledge_after_forks(self, revision: int, acks: int) -> None:
        while not self._closed.wait(_FORKS_POLL_S):
            with self._ack_lock, contextlib.suppress(ConfmanError):
                if acks != self._acks:
                    return
                if not self._forks.any_outdated():
                    self._send({"type": "ack", "revision": revision})
                    return

    def _accept(self, revision: int) -> Message:
        """Returns the further fields of the acknowledgement."""
        with self._lock:
            self._errors.clear()
            self._refusal = self._apply(revision, self._served)
            if self._refusal:
                if self._loaded:
                    report(self._on_error, self._refusal)
                text = str(self._refusal)[:_ACK_ERROR_CHARS_MAX]
                field = "restart" if isinstance(self._refusal, RestartNeeded) else "error"
                return {field: "".join(c if c.isprintable() else " " for c in text)}
            try:
                if self._cache:
                    self._cache.write(revision, self._served)
            except CacheError as e:
                report(self._on_error, e)
            return {}

    def _apply(self, revision: int, items: Mapping[str, Item]) -> ConfmanError | None:
        """Returns the error instead of raising it, so that it does not carry the application's
        exception, which may quote a secret."""
        values = {key: json.dumps([item.get("type"), item.get("value"), item.get("unresolved")])
                  for key, item in items.items()}
        if any(item.get("secret") for item in items.values()):
            self._saw_secret.set()
        if not self._loaded or values != self._running:
            try:
                self._swap(self._bind(nest(self._prefix, items)), values)
            except BaseException as e:
                if isinstance(e, KeyboardInterrupt) and threading.current_thread() != self._thread:
                    raise
                if isinstance(e, RestartNeeded) and self._loaded:
                    keys = {key for key, _ in values.items() ^ self._running.items()}
                    return RestartNeeded("a restart is needed to apply " + ", ".join(sorted(keys)))
                # Even SystemExit would end only this thread, and silently.
                return ConfigError(describe(e, self._prefix, items, self._saw_secret.is_set())
                                   + f" (environment {self._environment}, revision {revision})")
        self._running, self.revision, self._loaded = values, revision, True
        _forks.release(self._subject)
        return None

    def _swap(self, new: T, values: dict[str, str]) -> None:
        old = self.value if self._loaded else new, self._forks.values
        self.value, self._forks.values = new, values    # A listener may fork new workers.
        try:
            if self._on_change:
                self._on_change(new)
        except BaseException:
            self.value, self._forks.values = old
            raise

    def _start_without_server(self, cause: ConfmanError) -> None:
        cause = self._refusal or cause
        try:
            cached = self._cache.read() if self._cache else None
        except CacheError as e:
            raise (ConfigError if self._refusal else CacheError)(f"{cause}; {e}") from None
        if not self._cache or not cached:
            raise cause
        revision, items, secrets = cached
        note = f"; it does not keep the secrets in {', '.join(secrets)}" if secrets else ""
        if refusal := self._apply(revision, items):
            raise ConfigError(f"{cause}; the cache file {self._cache.path} cannot be used: "
                              f"{refusal}{note}")
        if secrets:
            self.revision = 0   # Without its secrets, the application does not run that revision.
        report(self._on_error, type(cause)(f"started from {self._cache.path}: {cause}{note}"))

    def _close(self, orderly: bool) -> None:
        super()._close(orderly)
        self._forks.close()
        if self._loaded:
            _forks.release(self._subject)

    def _announce_shutdown(self) -> None:
        """Keeps a rollout from counting this process as lost."""
        deadline = time.monotonic() + self._transport.timeout
        while self._send({"type": "leave"}).status == 202 and time.monotonic() < deadline:
            time.sleep(0.1)
