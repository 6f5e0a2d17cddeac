"""The configs below a prefix, as a typed value that follows their changes."""
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Generic, TypeVar

from ._binding import Document, Item, Tree, describe, resolve_prefix
from ._cache import CachedConfigs, ConfigCache, Saver
from ._errors import CacheError, ConfigError, ConfmanError, RestartNeeded, UnavailableError
from ._listeners import ErrorListener, report
from ._stream import Message, Sealed
from ._subscription import Session, Subscription

T = TypeVar("T")

_ACK_ERROR_CHARS_MAX = 300  # A message has at most 4,096 bytes, and JSON escapes take up to 12.


def _content(item: Item | None) -> str | None:
    """Makes configs comparable. For ==, True is 1."""
    return repr([item.get(name) for name in ("type", "value", "unresolved")]) if item else None


def _patch(items: dict[str, Item], changes: Mapping[str, Item | None]) -> None:
    for key, item in changes.items():
        if item:
            items[key] = item
        else:
            items.pop(key, None)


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
        self._served = Tree("")
        self._running: dict[str, Item] = {}     # the configs behind `value`
        self._touched: set[str] = set()         # the keys in which the two may differ
        self._refusal: ConfmanError | None = None
        self._is_inherited = False          # from the parent of a fork

    def _begin_process(self) -> None:
        super()._begin_process()
        self._saver = Saver(self._write_cache, lambda error: report(self._on_error, error))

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
        with self._lock:    # Another thread may be starting from the cache file.
            served = self._served
            if message["full"] or served.prefix != self._prefix:
                self._touched.update(self._running)
                self._served = Tree(self._prefix, () if message["full"] else served.items.values())
            self._touched.update(item["key"] for item in message["configs"])
            self._served.update(message["configs"])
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
        if not self._refusal:
            if self._cache:
                with self._saver.lock:
                    is_urgent = self._cache.update(revision, self._running, self._touched)
                self._saver.save(len(self._running))
                if is_urgent:   # A rotated or deleted secret must not return after a crash.
                    self._saver.flush()
            self._touched = set()
        elif self._cache and self._served.unresolved:
            self._saver.flush()     # A later write would bring the secrets back.
            try:
                self._cache.forget_secrets(self._served.unresolved)
            except CacheError as e:
                report(self._on_error, e)

    def _write_cache(self) -> None:
        if self._cache:
            self._cache.write()

    def _apply(self, revision: int, tree: Tree) -> ConfmanError | None:
        """Returns the error instead of raising it, so that it does not carry the application's
        exception, which may quote a secret."""
        arrived = {key: tree.items.get(key) for key in self._touched}
        if any(item and item.get("secret") for item in arrived.values()):
            self._session.saw_secret = True
        if self._loaded and not self._changed_keys(arrived):
            _patch(self._running, arrived)
        else:
            try:
                self._swap(self._bind(tree.document()), arrived)
            except BaseException as e:
                if isinstance(e, KeyboardInterrupt) and (
                        threading.current_thread() is not self._stream.thread):
                    raise
                if isinstance(e, RestartNeeded) and self._loaded:
                    keys = sorted(self._changed_keys(arrived))
                    return RestartNeeded("a restart is needed to apply " + ", ".join(keys))
                # Even SystemExit would end only this thread, and silently.
                return ConfigError(
                    describe(e, self._prefix, tree.items, self._session.saw_secret)
                    + f" (environment {self._session.environment}, revision {revision})")
        self.revision, self._loaded = revision, True
        return None

    def _changed_keys(self, arrived: Mapping[str, Item | None]) -> list[str]:
        return [key for key, item in arrived.items()
                if _content(item) != _content(self._running.get(key))]

    def _swap(self, new: T, arrived: Mapping[str, Item | None]) -> None:
        old = self._value if self._loaded else new
        replaced = {key: self._running.get(key) for key in arrived}
        self._value = new
        _patch(self._running, arrived)   # A listener may fork new workers.
        try:
            if self._on_change:
                self._on_change(new)
        except BaseException:
            _patch(self._running, replaced)
            self._value = old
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
        self._touched.update(cached.items)
        if refusal := self._apply(cached.revision, Tree(self._prefix, cached.items.values())):
            raise ConfigError(f"{cause}; the cache file {self._cache.path} cannot be used: "
                              f"{refusal}{note}")
        self._awaits_server = not self._refusal
        if cached.missing:
            self.revision = 0   # Without its secrets, the application does not run that revision.
        report(self._on_error, type(cause)(f"started from {self._cache.path}: {cause}{note}"))

    def _finish(self, orderly: bool) -> None:
        """Announces the shutdown, which keeps a rollout from counting this process as lost."""
        self._saver.close()
        deadline = time.monotonic() + self._transport.timeout
        while (orderly and self._stream.send({"type": "leave"}).status == 202
               and time.monotonic() < deadline):
            time.sleep(0.1)
