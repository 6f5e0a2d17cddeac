"""What configs, services and flags have in common: a start, outages, forks and an end."""
import contextlib
import dataclasses
import json
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence

from ._cache import Owner
from ._cipher import Cipher
from ._errors import AuthError, ConfmanError, UnavailableError
from ._listeners import ErrorListener, LoopListener, report, running_loop
from ._outcomes import Reporter
from ._stream import Dispensable, Message, Stream, Subscriber, UnknownEnvironment
from ._transport import Response, Transport

_ERRORS_MAX = 32
_CHILD_LISTENS_AFTER_S = 1.0


@dataclasses.dataclass
class Session:
    """What the parts of one client share."""
    transport: Transport
    selection: dict[str, str]       # the query that names the environment, unless the server does
    strict_reads: bool = False
    new_stream: Callable[[Transport, Subscriber], Stream] = Stream
    saw_secret: bool = False
    given_project: str = ""
    key_project: str | None = None  # as a server or a cache file has named it; "" if there is none
    cipher: Cipher | None = None
    reporter: Reporter = dataclasses.field(init=False)

    @property
    def project(self) -> str:
        return self.given_project or self.key_project or ""

    def adopt_project(self, cached: str) -> None:
        if self.key_project is None and cached:
            self.key_project = cached

    def owner(self) -> Owner:
        """It changes if a project's key is replaced."""
        credentials = self.transport.credentials
        return Owner(self.selection.get("environment") or credentials.unnamed_environment(),
                     self.project, credentials.subject())

    @property
    def environment(self) -> str:
        """For messages, after the word "environment"."""
        label, _, subject = self.owner()
        if subject and not self.selection:
            return "of the token"
        return "of the key" if label.startswith("key:") else label


class Subscription(ABC):
    def __init__(self, session: Session, subject: str, headers: dict[str, str],
                 on_error: ErrorListener | None) -> None:
        self._session, self._transport = session, session.transport
        self._headers, self._on_error = headers, on_error
        self._subject = subject         # what is subscribed to, for messages
        self._loaded = self._closed = False
        self._dormant = False           # inherited through fork(), and not used since
        self._failures = 0              # connections in a row that no server has answered
        self._lost_at: float | None = None      # when the data stopped being current
        self._invalid: ConfmanError | None = None       # the server's answer to a bad request
        self._waits = True              # whether the start waits for a server
        self._awaits_server = False     # none has answered since a start without one
        self._begin_process()

    def _begin_process(self) -> None:
        self._lock = threading.RLock()          # held while the state changes and listeners run
        self._state_lock = threading.Lock()     # for starting and closing; never held for long
        self._answered = threading.Event()      # the start has no more reason to wait
        self._errors: dict[str, ConfmanError] = {}      # since the last message with data
        self._stream = self._session.new_stream(self._transport, self)
        self._started = False

    @abstractmethod
    def _query(self) -> dict[str, str]:
        """The parameters of the next connection."""

    @abstractmethod
    def _handle(self, message: Message) -> None:
        """Raises a ConfmanError to move to the next endpoint."""

    @abstractmethod
    def _change_listeners(self) -> Sequence[object]:
        """The application's listeners for changes."""

    def _parse(self, data: bytes) -> Message:
        message: Message = json.loads(data)
        return message

    def _start_without_server(self, cause: ConfmanError) -> None:
        raise cause

    def _rejection(self, response: Response) -> ConfmanError:
        if response.status == 400:
            self._invalid = response.error()
        return response.error()

    def _finish(self, orderly: bool) -> None:
        """Runs on close, while the stream is still open."""

    def _connect(self) -> bool:
        """Returns false if this process has connected before."""
        with self._state_lock:
            must_start, self._started = not (self._started or self._closed), True
        if must_start:
            self._stream.start()
        return must_start

    def _start(self) -> None:
        try:
            self._connect()
            self._answered.wait(self._transport.timeout if self._waits else 0)
            with self._lock:
                if not self._loaded:
                    if self._closed:
                        raise ConfmanError("the client is closed")
                    self._start_without_server(self._start_error())
        except BaseException:
            self._close(orderly=False)
            raise

    def _start_error(self) -> ConfmanError:
        if self._invalid:
            raise self._invalid
        for error in self._errors.values():
            if isinstance(error, AuthError):
                raise error
        if not self._waits:
            return UnavailableError("an earlier lookup or the configs have found no server")
        causes = "; ".join(self._errors) or ", ".join(map(str, self._transport.endpoints))
        return UnavailableError(f"no server sent data within {self._transport.timeout:g} s: "
                                + causes)

    @property
    def _offline(self) -> bool:
        return self._failures >= len(self._transport.endpoints)

    def _receive(self, message: Message) -> None:
        self._failures = 0
        if message.get("type") == "welcome":
            self._session.key_project = message.get("project", "")
        if not self._closed:
            self._handle(message)

    def _on_disconnect(self, error: ConfmanError | None) -> None:
        """Reports each cause once for an outage. The start reports those from before it."""
        if self._closed:
            return
        self._failures = 0 if isinstance(error, Dispensable | AuthError) else self._failures + 1
        if self._lost_at is None:
            self._lost_at = time.monotonic()
        if error and not isinstance(error, Dispensable):
            self._note_error(error)
        if isinstance(error, UnknownEnvironment):
            self._invalid = error
        if isinstance(error, AuthError) or self._invalid or (self._loaded and self._offline):
            self._answered.set()

    def _note_error(self, error: ConfmanError) -> None:
        with self._lock:
            is_new = str(error) not in self._errors
            self._errors[str(error)] = error
            if len(self._errors) > _ERRORS_MAX:
                del self._errors[next(iter(self._errors))]
            if is_new and self._loaded:
                report(self._on_error, error)

    def _after_fork(self) -> None:
        """Runs in the child, which subscribes at its first use: many children never need to."""
        self._stream.abandon()
        self._begin_process()
        self._closed = self._closed or not self._loaded
        self._dormant = not self._closed
        if self._dormant and self._lost_at is None:
            self._lost_at = time.monotonic()
        if self._offline:
            self._answered.set()
        # An application that relies on its listener may never read the data.
        if self._dormant and any(not isinstance(listener, LoopListener)
                                 for listener in self._change_listeners()):
            timer = threading.Timer(_CHILD_LISTENS_AFTER_S, self._resume)
            timer.daemon = True
            timer.start()

    def _resume(self) -> None:
        """Subscribes in the child of a fork, and waits for what has changed since the fork."""
        if threading.current_thread() is self._stream.thread:
            return
        blocks_listeners = self._adopt_loop()
        self._connect()
        if not blocks_listeners:
            self._answered.wait(self._transport.timeout)
        self._dormant = False

    def _adopt_loop(self) -> bool:
        """Moves an AsyncClient's listeners to this thread's loop. Returns whether it has any."""
        listeners = [listener for listener in (*self._change_listeners(), self._on_error)
                     if isinstance(listener, LoopListener) and running_loop()]
        for listener in listeners:
            listener.adopt_loop()
        return bool(listeners)

    def close(self) -> None:
        """Stops following changes. The last values stay readable."""
        self._close(orderly=True)

    def _close(self, orderly: bool) -> None:
        with self._state_lock:
            if self._closed:
                return
            self._closed, self._dormant = True, False
        self._answered.set()
        with contextlib.suppress(Exception):
            self._finish(orderly)
        self._stream.stop()
