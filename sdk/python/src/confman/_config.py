"""The configs below a prefix, as a typed value that follows their changes."""
import json
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Generic, TypeVar

from ._binding import Document, Item, describe, nest, resolve_prefix
from ._cache import CachedConfigs, ConfigCache
from ._errors import CacheError, ConfigError, ConfmanError, RestartNeeded, UnavailableError
from ._listeners import ErrorListener, report
from ._stream import Message, Sealed
from ._subscription import Session, Subscription

T = TypeVar("T")

_ACK_ERROR_CHARS_MAX = 300  # A message has at most 4,096 bytes, and JSON escapes take up to 12.


class Config(Subscription, Generic[T]):
    """Made by `Client.config`."""

    _value: T
    revision: int
    """The revision of `value`; 0 if it is from a cache file and lacks secrets."""

    def __init__(self, session: Session, identity: str, prefix: str,
                 bind: Callable[[Document], T], cache: ConfigCache | None,
                 on_change: Callable[[T], object] | None, on_error: ErrorListener | None) -> None:
        what = f'prefix "{prefix}"' if prefix else "the configs"
        super().__init__(session, f"{what} in environment {session.environment}",
                         {"X-Confman-Client": identity}, on_error)
        self.revision = 0
        self._given_prefix, self._bind, self._cache = prefix, bind, cache
        self._on_change = on_change
        # Differences are relative to the server's state, even if the application has refused it.
        self._served: dict[str, Item] = {}
        self._running: dict[str, str] = {}  # the values behind `value`, for comparison
        self._refusal: ConfmanError | None = None
        self._is_inherited = False          # from the parent of a fork

    @property
    def _prefix(self) -> str:
        return resolve_prefix(self._given_prefix, self._session.project)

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

    def track(self, metric: str, value: float) -> None:
        """Counts an outcome for the rollouts of configs that watch this metric. It neither waits
        nor raises: bad input goes to the error listener, once."""
        self._session.reporter.track(metric, None, value, self._on_error)

    def _change_listeners(self) -> Sequence[object]:
        return [self._on_change] if self._on_change else []

    def _query(self) -> dict[str, str]:
        # The server completes an empty prefix from the key, which may have been replaced.
        return {"prefix": resolve_prefix(self._given_prefix, self._session.given_project),
                **self._session.selection, "resolve": "true", "runs": str(self.revision)}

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
            self._update_cache(revision)
            if self._refusal:
                if self._loaded:
                    report(self._on_error, self._refusal)
                text = str(self._refusal)[:_ACK_ERROR_CHARS_MAX]
                field = "restart" if isinstance(self._refusal, RestartNeeded) else "error"
                return {field: "".join(c if c.isprintable() else " " for c in text)}
            return {}

    def _update_cache(self, revision: int) -> None:
        try:
            if self._cache and self._refusal:
                self._cache.forget_secrets([key for key, item in self._served.items()
                                            if "unresolved" in item])
            elif self._cache:
                self._cache.write(revision, self._served)
        except CacheError as e:
            report(self._on_error, e)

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

    def _read_cache(self, cache: ConfigCache,
                    cause: ConfmanError) -> tuple[CachedConfigs | None, str]:
        """Also returns a note on the secrets, for the report of the start."""
        note = ""
        try:
            if cached := cache.read_encrypted():
                if not any(isinstance(error, Sealed) for error in self._errors.values()):
                    return cached, note
                note = f"; {cache.path}.secrets is not used: the server is sealed"
        except CacheError as e:
            note = f"; {e}"
        try:
            cached = cache.read_plain()
        except CacheError as e:
            raise (ConfigError if self._refusal else CacheError)(f"{cause}; {e}{note}") from None
        if cached and cached.missing:
            note += f"; it does not keep the secrets in {', '.join(cached.missing)}"
            note += "" if cache.has_key else "; set CONFMAN_CACHE_KEY_FILE to cache them"
        return cached, note

    def _start_without_server(self, cause: ConfmanError) -> None:
        cause = self._refusal or cause
        if self._session.strict_reads or not self._cache:
            raise cause
        cached, note = self._read_cache(self._cache, cause)
        if not cached:
            raise type(cause)(f"{cause}{note}")
        self._session.adopt_project(cached.project)
        if refusal := self._apply(cached.revision, cached.items):
            raise ConfigError(f"{cause}; the cache file {self._cache.path} cannot be used: "
                              f"{refusal}{note}")
        self._awaits_server = not self._refusal
        if cached.missing:
            self.revision = 0   # Without its secrets, the application does not run that revision.
        report(self._on_error, type(cause)(f"started from {self._cache.path}: {cause}{note}"))

    def _finish(self, orderly: bool) -> None:
        """Announces the shutdown, which keeps a rollout from counting this process as lost."""
        deadline = time.monotonic() + self._transport.timeout
        while (orderly and self._stream.send({"type": "leave"}).status == 202
               and time.monotonic() < deadline):
            time.sleep(0.1)
