"""Keeps a client's compiled flags current, in memory and in the cache file."""
import atexit
import json
import sys
import threading
import time
from collections.abc import Callable, Sequence
from typing import Literal, NamedTuple

from ._cache import CacheFile, Saver
from ._errors import CacheError, ConfmanError
from ._listeners import ErrorListener, report
from ._remote import Remote
from ._rules import Flag, FlagSet, parse_flags
from ._stream import Denied, Dispensable, Ended, Message, OverLimit
from ._subscription import Session, Subscription
from ._transport import Response
from ._usage import Usage

ChangeListener = Callable[[tuple[str, ...]], object]

_SAVE_INTERVAL_S, _REPORT_INTERVAL_S = 2.0, 60.0


class Status(NamedTuple):
    """Whether the flags are current, may be outdated, or are missing, and why."""
    state: Literal["ready", "stale", "error"]
    cause: str = ""


def _is_same(a: object, b: object) -> bool:
    return json.dumps(a, sort_keys=True) == json.dumps(b, sort_keys=True)   # For ==, True is 1.


def _reuse(known: Flag | None, flag: Flag) -> Flag:
    """The cache file of an earlier release has other text for the same flag."""
    if known and flag.text and (known.text == flag.text
                                or _is_same(json.loads(known.text), json.loads(flag.text))):
        return known
    return flag


class FlagSubscription(Subscription):
    def __init__(self, session: Session, cache: CacheFile | None,
                 on_error: ErrorListener | None, waits: bool) -> None:
        self.remote = Remote(session, self.report)
        super().__init__(session, f"the flags of environment {session.environment}", {}, on_error)
        self.cache, self._waits = cache, waits
        # A server or the cache file names it later.
        is_of_key = session.owner().environment != session.environment
        self.environment = "the key's environment" if is_of_key else session.environment
        self.local: FlagSet | None = None   # None if a server has to evaluate all flags
        self.ready = False                  # a server or the cache file has said which of the two
        self.member_answers = False         # it sends no flags, but can evaluate them
        self.listeners: tuple[ChangeListener, ...] = ()
        # Unlike listeners, OpenFeature's providers do not make a forked child subscribe.
        self.providers: list[ChangeListener] = []
        self.status = Status("error", "no server has answered yet")
        self.status_listeners: list[Callable[[], object]] = []
        self._misses = 0                    # connections that have ended since the last flags
        self._stored: FlagSet | None = None     # the cache file's flags, until the start has ended
        self._has_file, self._stored_project = False, ""

    def _begin_process(self) -> None:
        super()._begin_process()
        self.usage = Usage(self._session)   # The parent of a fork reports its own counts.
        self.remote.lock, self.remote.unsaved = threading.Lock(), False
        self._start_lock, self._saver = threading.Lock(), Saver(self._write_cache, self.report)
        self._ended = threading.Event()
        self._parts: list[Message] = []     # the messages with `more`
        self._delivered = False             # the connection has brought flags

    def report(self, error: ConfmanError) -> None:
        report(self._on_error, error)

    def full_name(self, name: str) -> str:
        """Within a project, a flag's name may leave out the project's."""
        if (local := self.local) and local.flags[name]:
            return name
        project = self._session.project
        if not project or name.startswith(project + ".") or (not local and "." in name):
            return name
        return f"{project}.{name}"

    def _change_listeners(self) -> Sequence[object]:
        return self.listeners

    def _query(self) -> dict[str, str]:
        return {"topic": "flags", **self._session.selection}

    def _parse(self, data: bytes) -> Message:
        return parse_flags(data)

    def _connect(self) -> bool:
        if not super()._connect():
            return False
        threading.Thread(target=self._maintain, name="confman-flags", daemon=True).start()
        # Otherwise the flags of a script that never closes its client would look unused.
        atexit.register(self._finish, orderly=False)
        # A worker of multiprocessing ends with os._exit(), which skips that.
        if (util := sys.modules.get("multiprocessing.util")) and util.process.parent_process():
            util.Finalize(None, self.close, exitpriority=0)
        return True

    def _start(self) -> None:
        """Never fails. Each caller returns when there are flags, or the first start has ended."""
        if self._loaded or self.ready:      # A listener that runs during the start must not wait.
            return
        with self._start_lock:
            if self._loaded:
                return
            damage = self._read_cache()
            self._connect()
            self._answered.wait(self._transport.timeout if self._waits else 0)
            with self._lock:
                error = None if self.ready else self._start_offline(damage)
                if error:
                    usable = self.ready or self.member_answers
                    self._set_status(Status("stale" if usable else "error", str(error)))
                self._loaded, self._stored = True, None
        if error:
            self.report(error)

    def _start_offline(self, damage: CacheError | None) -> ConfmanError:
        try:
            cause = self._start_error()
        except ConfmanError as e:   # With refused credentials, the cache file must not be used.
            self.remote.drop(None)
            return type(e)(f"cannot load {self._subject}: {e}")
        self._awaits_server = not self.member_answers
        if not self.cache or not self._has_file:
            return type(cause)(f"cannot load {self._subject}, so their defaults apply: {cause}"
                               + (f"; {damage}" if damage else ""))
        self._session.adopt_project(self._stored_project)
        self.local, self.ready = self._stored, True
        return type(cause)(f"started from {self.cache.path}: {cause}")

    def _read_cache(self) -> CacheError | None:
        def parse(content: Message) -> bool:
            if content["flags"] is not None:
                self._stored = FlagSet(content["flags"], content["shared"])
            self._stored_project = str(content.get("project", ""))
            self.remote.load(content["kept"])
            self.environment = content.get("name", self.environment)
            return True
        try:
            self._has_file = bool(self.cache and self.cache.read(parse, parse_flags))
        except CacheError as e:
            self._stored = None
            return e
        return None

    def _rejection(self, response: Response) -> ConfmanError:
        return Denied(response.error()) if response.status == 403 else super()._rejection(response)

    def _on_disconnect(self, error: ConfmanError | None) -> None:
        if isinstance(error, Denied) and self._delivered:
            # The token may only have expired. The next connection shows if a permission is gone.
            error = None
        self._parts, self._delivered = [], False
        self.member_answers = isinstance(error, Ended)
        self._misses = 0 if isinstance(error, Denied) else self._misses + 1
        # The first miss has ended a good connection, and the loss of one member is routine.
        if self._misses > len(self._transport.endpoints) and self.status.state == "ready":
            self._set_status(Status("stale", str(error or "no server is available")))
        if isinstance(error, Denied):
            with self._lock:
                if self.local or self._stored:      # No server would keep them current.
                    self.remote.unsaved = True
                self.local, self.ready = None, True
                self._set_status(Status("ready") if isinstance(error, OverLimit)
                                 else Status("error", str(error)))
            self._answered.set()
            error = Dispensable()   # Each evaluation reports a denial that concerns it.
        super()._on_disconnect(error)

    def _set_status(self, status: Status) -> None:
        with self._lock:
            old, self.status = self.status, status
            for listener in tuple(self.status_listeners) if old.state != status.state else ():
                listener()

    @property
    def _offline(self) -> bool:
        return not self.member_answers and super()._offline

    def _handle(self, message: Message) -> None:
        if message.get("type") == "welcome":
            self._parts, self._delivered, self._awaits_server = [], False, False
        if message.get("type") != "flags":
            return
        self._parts.append(message)
        if message.get("more"):
            return
        is_new_connection = not self._delivered
        parts, self._parts, self._delivered = self._parts, [], True
        with self._lock:
            self._errors.clear()
            changed, self._misses = self._apply(parts), 0
            if changed or is_new_connection:    # A new connection may have another key.
                self._save()
            self._set_status(Status("ready"))
            for listener in (*self.listeners, *self.providers) if changed else ():
                try:
                    listener(changed)
                except BaseException as e:  # Even SystemExit would end only this thread.
                    self.report(ConfmanError(f"a listener of flags failed: {self.describe(e)}"))
        self._answered.set()

    def describe(self, error: BaseException) -> str:
        """The text of the application's exception may quote a secret."""
        return type(error).__name__ if self._session.saw_secret else repr(error)

    def _apply(self, parts: list[Message]) -> tuple[str, ...]:
        """Returns the names of the flags that may give other results than before."""
        old = self.local or self._stored
        arrived: list[Flag] = [flag for part in parts for flag in part["flags"]]
        if parts[0].get("full") or not old:
            shared = {k: v for part in parts for k, v in (part.get("shared") or {}).items()}
            known = old.flags.merged() if old else {}
            if known and old and _is_same(shared, old.shared):
                arrived = [_reuse(known.get(flag.name), flag) for flag in arrived]
            new = FlagSet(arrived, shared)
            flags = new.flags.merged()
            changed = {name for name in flags.keys() | known
                       if flags.get(name) is not known.get(name)}
        else:
            new = old.with_changes(arrived)
            changed = {flag.name for flag in arrived if flag.text or old.flags[flag.name]}
        is_first = self.local is None
        self.environment = parts[0].get("environment", self.environment)
        self.local, self.ready = new, True
        if changed or not old:
            self.remote.drop(changed if old else None)
        return tuple(sorted(changed.union(new.flags.merged()) if is_first else changed))

    def _save(self) -> None:
        if self.cache:
            self.cache.prepare()
            self._saver.save(len(local.flags.base) if (local := self.local) else 0)

    def _write_cache(self) -> None:
        if self.cache and self.ready:
            content = {"name": self.environment, "kept": self.remote.dump()}
            if local := self.local:
                self.cache.write({**content, "shared": local.shared},
                                 flags=[flag.text for flag in local.flags.merged().values()])
            else:
                self.cache.write({**content, "shared": {}, "flags": None})

    def _maintain(self) -> None:
        report_at = time.monotonic() + _REPORT_INTERVAL_S
        while not self._ended.wait(_SAVE_INTERVAL_S):
            if self.remote.unsaved:
                self._save()
            self.remote.probe()
            if time.monotonic() >= report_at:
                self.usage.report()
                report_at = time.monotonic() + _REPORT_INTERVAL_S

    def _finish(self, orderly: bool) -> None:
        atexit.unregister(self._finish)
        self._ended.set()
        self._saver.close()     # first, because an exiting interpreter may refuse to start a timer
        if self.remote.unsaved:
            self._save()
        if orderly or not self._offline:    # An outage must not delay an exit.
            self.usage.report()
