"""A subscription over server-sent events, which a thread of its own keeps connected."""
import contextlib
import itertools
import json
import logging
import os
import random
import socket
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from http.client import HTTPResponse
from typing import Any
from urllib.parse import quote, urlencode

from ._errors import AuthError, ConfmanError, UnavailableError
from ._options import Endpoint
from ._transport import BACKOFF_MAX_S, BACKOFF_MIN_S, NETWORK_ERRORS, Response, Transport

Message = dict[str, Any]
ErrorListener = Callable[[ConfmanError], object]

logger = logging.getLogger("confman")

_SERVER_DELAY_MAX_S = 300
_LINE_BYTES_MAX = 128 << 20
_ERRORS_MAX = 32


def report(listener: ErrorListener | None, error: ConfmanError) -> None:
    if not listener:
        logger.warning("%s", error)
        return
    try:
        listener(error)
    except BaseException:   # Even SystemExit would end only this thread, and silently.
        logger.exception("the error listener failed on: %s", error)


def read_messages(response: HTTPResponse) -> Iterator[Message]:
    """Leaves out an event that the end of the stream has cut short."""
    data: list[bytes] = []
    while (line := response.readline(_LINE_BYTES_MAX)).endswith(b"\n"):
        if line.startswith(b"data:"):
            data.append(line[5:])
        elif data and not line.strip():
            yield json.loads(b"".join(data))
            data = []


class Subscription(ABC):
    def __init__(self, transport: Transport, subject: str, headers: Mapping[str, str],
                 on_error: ErrorListener | None) -> None:
        self._transport, self._headers, self._on_error = transport, headers, on_error
        self._subject = subject                 # what is subscribed to, for messages
        self._lock = threading.RLock()          # held while the state changes and listeners run
        self._loaded = False
        self._answered = threading.Event()      # the start has no more reason to wait
        self._errors: dict[str, ConfmanError] = {}      # since the last message with data
        self._closed = threading.Event()
        self._socket_lock = threading.Lock()
        self._socket: socket.socket | None = None       # a duplicate of the next one
        self._stream_socket: socket.socket | None = None
        self._invalid: ConfmanError | None = None       # the server's answer to a bad request
        self._reply_to: tuple[Endpoint, str] | None = None
        self._server_delay = 0.0
        self._thread = threading.Thread(target=self._run, name="confman", daemon=True)

    @abstractmethod
    def _query(self) -> dict[str, str]:
        """The parameters of the next connection."""

    @abstractmethod
    def _handle(self, message: Message) -> None:
        """Raises a ConfmanError to move to the next endpoint."""

    def _start_without_server(self, cause: ConfmanError) -> None:
        raise cause

    def _rejection(self, response: Response) -> ConfmanError:
        if response.status == 400:
            self._invalid = response.error()
        return response.error()

    def _announce_shutdown(self) -> None:
        """Runs on an orderly close, while the stream is still open."""

    def _start(self) -> None:
        self._thread.start()
        try:
            self._answered.wait(self._transport.timeout)
            with self._lock:
                if not self._loaded:
                    if self._closed.is_set():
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
        causes = "; ".join(self._errors) or ", ".join(map(str, self._transport.endpoints))
        return UnavailableError(f"no server sent data within {self._transport.timeout:g} s: "
                                + causes)

    def _run(self) -> None:
        backoff = BACKOFF_MIN_S
        for endpoint in itertools.cycle(self._transport.endpoints):
            began, self._server_delay = time.monotonic(), 0.0
            try:
                self._follow(endpoint)
            except ConfmanError as e:
                self._on_failure(e)
            except NETWORK_ERRORS as e:
                self._on_failure(UnavailableError(f"the connection to {endpoint} failed: {e}"))
            except Exception as e:
                # Only the type is reported, because the text may quote a value.
                self._on_failure(ConfmanError(
                    f"the subscription at {endpoint} failed with {type(e).__name__}"))
            if self._reply_to and time.monotonic() - began > BACKOFF_MAX_S:
                backoff = BACKOFF_MIN_S
            self._reply_to = None
            delay = min(self._server_delay, _SERVER_DELAY_MAX_S) + random.uniform(0, backoff)
            if self._closed.wait(delay):
                return
            backoff = min(2 * backoff, BACKOFF_MAX_S)

    def _on_failure(self, error: ConfmanError) -> None:
        """Reports each cause once for an outage. The start reports those from before it."""
        with self._lock:
            is_new = str(error) not in self._errors
            self._errors[str(error)] = error
            if len(self._errors) > _ERRORS_MAX:
                del self._errors[next(iter(self._errors))]
            if is_new and self._loaded and not self._closed.is_set():
                report(self._on_error, error)
        if isinstance(error, AuthError) or self._invalid:
            self._answered.set()

    def _follow(self, endpoint: Endpoint) -> None:
        with contextlib.closing(self._transport.new_connection(endpoint)) as connection:
            connection.connect()
            sock = connection.sock
            path = "/v1/subscribe?" + urlencode(self._query(), quote_via=quote)
            with self._interruptible(sock):
                response = self._transport.send(endpoint, connection, "GET", path, None,
                                                self._transport.headers(self._headers))
                if isinstance(response, Response):
                    if response.retry_after.isdecimal():
                        self._server_delay = int(response.retry_after)
                    raise self._rejection(response)
                with response:
                    self._dispatch(endpoint, sock, read_messages(response))

    @contextlib.contextmanager
    def _interruptible(self, sock: socket.socket) -> Iterator[None]:
        """Lets close() end a read. It gets a duplicate, which http.client cannot close."""
        with socket.fromfd(sock.fileno(), sock.family, sock.type) as duplicate:
            # The two share their blocking mode, so the duplicate needs the same timeout.
            duplicate.settimeout(sock.gettimeout())
            with self._socket_lock:
                if self._closed.is_set():
                    raise ConfmanError("the subscription is closed")
                self._socket, self._stream_socket = duplicate, sock
            try:
                yield
            finally:
                with self._socket_lock:
                    self._socket = self._stream_socket = None

    def _dispatch(self, endpoint: Endpoint, sock: socket.socket,
                  messages: Iterator[Message]) -> None:
        for message in messages:
            kind = message.get("type")
            if kind == "welcome":
                sock.settimeout(2 * message["ping_ms"] / 1000)
                self._reply_to = endpoint, "/v1/subscribe/" + quote(message["stream"], safe="")
                self._server_delay = message.get("reconnect_ms", 0) / 1000
            elif kind == "goodbye":
                self._server_delay = message.get("reconnect_ms", 0) / 1000
                return
            elif kind == "denied":
                raise AuthError(f"{endpoint} denied these credentials access to {self._subject}: "
                                + message["detail"])
            elif kind == "error":
                raise UnavailableError(f"{endpoint} ended the subscription: {message['detail']}")
            elif kind == "view":    # Flags follow, so that they too leave a member that is cut off.
                self._transport.prefer(endpoint)
            if not self._closed.is_set():
                self._handle(message)
        raise UnavailableError(f"{endpoint} closed the subscription")

    def _send(self, message: Message) -> Response:
        if not (reply_to := self._reply_to):
            raise UnavailableError("the subscription is not connected")
        return self._transport.post_to(*reply_to, message).check()

    def _after_fork(self) -> None:
        """Closes the child's copy silently. Its descriptors would hide the parent's end from the
        server."""
        self._socket_lock, self._closed = threading.Lock(), threading.Event()
        self._closed.set()
        for sock in self._socket, self._stream_socket:
            with contextlib.suppress(OSError):
                if sock:
                    os.close(sock.detach())

    def close(self) -> None:
        """Stops following changes. The last values stay readable."""
        self._close(orderly=True)

    def _close(self, orderly: bool) -> None:
        with self._socket_lock:
            if self._closed.is_set():
                return
            self._closed.set()
        self._answered.set()
        if orderly:
            with contextlib.suppress(Exception):
                self._announce_shutdown()
        with self._socket_lock, contextlib.suppress(OSError):
            if self._socket:
                self._socket.shutdown(socket.SHUT_RDWR)
        if self._thread.is_alive() and threading.current_thread() is not self._thread:
            self._thread.join(self._transport.timeout)
