"""The configs below a prefix, as a typed value that follows their changes."""
import json
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Generic, TypeVar

from ._binding import Document, Item, describe, nest
from ._cache import CacheFile, dump_configs, load_configs
from ._errors import CacheError, ConfigError, ConfmanError, RestartNeeded, UnavailableError
from ._listeners import ErrorListener, report
from ._stream import Message
from ._subscription import Session, Subscription

T = TypeVar("T")

_ACK_ERROR_CHARS_MAX = 300  # A message has at most 4,096 bytes, and JSON escapes take up to 12.


class Config(Subscription, Generic[T]):
    """Made by `Client.config`."""

    _value: T
    revision: int
    """The revision of `value`; 0 if it is from a cache file and lacks secrets."""

    def __init__(self, session: Session, identity: str, prefix: str,
                 bind: Callable[[Document], T], cache: CacheFile | None,
                 on_change: Callable[[T], object] | None, on_error: ErrorListener | None) -> None:
        super().__init__(session, f'prefix "{prefix}" in environment {session.environment}',
                         {"X-Confman-Client": identity}, on_error)
        self.revision = 0
        self._prefix, self._bind, self._cache, self._on_change = prefix, bind, cache, on_change
        # Differences are relative to the server's state, even if the application has refused it.
        self._served: dict[str, Item] = {}
        self._running: dict[str, str] = {}  # the values behind `value`, for comparison
        self._refusal: ConfmanError | None = None
        self._awaits_server = False         # none has answered since the start from the cache file
        self._is_inherited = False          # from the parent of a fork

    @property
    def value(self) -> T:
        """The current snapshot. A change replaces it, so read it once to use several fields.

        With strict reads, it raises UnavailableError after the timeout has passed without a server.
        """
        if self._dormant:
            self._resume()
        if (lost_at := self._lost_at) is not None and self._session.strict_reads:
            if (seconds := time.monotonic() - lost_at) > self._transport.timeout:
                raise UnavailableError(f"no server has sent the {self._subject} for "
                                       f"{seconds:.0f} s, and strict reads refuse old values")
        return self._value

    @value.setter
    def value(self, value: T) -> None:
        self._value = value

    def _change_listeners(self) -> Sequence[object]:
        return [self._on_change] if self._on_change else []

    def _query(self) -> dict[str, str]:
        return {"prefix": self._prefix, **self._session.selection, "resolve": "true",
                "runs": str(self.revision)}

    def _handle(self, message: Message) -> None:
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
        self._lost_at = None
        try:
            fields = self._accept(message["revision"])
            self._stream.send({"type": "ack", "revision": message["revision"], **fields})
        finally:
            self._answered.set()

    def _accept(self, revision: int) -> Message:
        """Returns the further fields of the acknowledgement."""
        with self._lock:
            self._errors.clear()
            self._awaits_server = False
            self._refusal = self._apply(revision, self._served)
            if self._refusal:
                if self._loaded:
                    report(self._on_error, self._refusal)
                text = str(self._refusal)[:_ACK_ERROR_CHARS_MAX]
                field = "restart" if isinstance(self._refusal, RestartNeeded) else "error"
                return {field: "".join(c if c.isprintable() else " " for c in text)}
            try:
                if self._cache:
                    self._cache.write(dump_configs(revision, self._served))
            except CacheError as e:
                report(self._on_error, e)
            return {}

    def _apply(self, revision: int, items: Mapping[str, Item]) -> ConfmanError | None:
        """Returns the error instead of raising it, so that it does not carry the application's
        exception, which may quote a secret."""
        values = {key: json.dumps([item.get("type"), item.get("value"), item.get("unresolved")])
                  for key, item in items.items()}
        if any(item.get("secret") for item in items.values()):
            self._session.saw_secret = True
        if not self._loaded or values != self._running:
            try:
                self._swap(self._bind(nest(self._prefix, items)), values)
            except BaseException as e:
                if isinstance(e, KeyboardInterrupt) and (
                        threading.current_thread() is not self._stream.thread):
                    raise
                if isinstance(e, RestartNeeded) and self._loaded:
                    keys = {key for key, _ in values.items() ^ self._running.items()}
                    return RestartNeeded("a restart is needed to apply " + ", ".join(sorted(keys)))
                # Even SystemExit would end only this thread, and silently.
                return ConfigError(
                    describe(e, self._prefix, items, self._session.saw_secret)
                    + f" (environment {self._session.environment}, revision {revision})")
        self.revision, self._loaded = revision, True
        return None

    def _swap(self, new: T, values: dict[str, str]) -> None:
        old = self._value if self._loaded else new, self._running
        self._value, self._running = new, values    # A listener may fork new workers.
        try:
            if self._on_change:
                self._on_change(new)
        except BaseException:
            self._value, self._running = old
            raise

    def _start_without_server(self, cause: ConfmanError) -> None:
        cause = self._refusal or cause
        if self._session.strict_reads:
            raise cause
        try:
            cached = self._cache.read(load_configs) if self._cache else None
        except CacheError as e:
            raise (ConfigError if self._refusal else CacheError)(f"{cause}; {e}") from None
        if not self._cache or not cached:
            raise cause
        revision, items, secrets = cached
        note = f"; it does not keep the secrets in {', '.join(secrets)}" if secrets else ""
        if refusal := self._apply(revision, items):
            raise ConfigError(f"{cause}; the cache file {self._cache.path} cannot be used: "
                              f"{refusal}{note}")
        self._awaits_server = not self._refusal
        if secrets:
            self.revision = 0   # Without its secrets, the application does not run that revision.
        report(self._on_error, type(cause)(f"started from {self._cache.path}: {cause}{note}"))

    def _finish(self, orderly: bool) -> None:
        """Announces the shutdown, which keeps a rollout from counting this process as lost."""
        deadline = time.monotonic() + self._transport.timeout
        while (orderly and self._stream.send({"type": "leave"}).status == 202
               and time.monotonic() < deadline):
            time.sleep(0.1)
