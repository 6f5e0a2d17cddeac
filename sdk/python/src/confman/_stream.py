"""The connection of a subscription: server-sent events, which a thread of its own reads."""
import contextlib
import itertools
import os
import random
import re
import socket
import threading
import time
from collections.abc import Iterator
from http.client import HTTPResponse
from typing import Any, Protocol
from urllib.parse import quote, urlencode

from ._errors import AuthError, ConfmanError, UnavailableError
from ._options import Endpoint
from ._transport import BACKOFF_MAX_S, BACKOFF_MIN_S, NETWORK_ERRORS, Response, Transport

Message = dict[str, Any]

_SERVER_DELAY_MAX_S = 300
_REFUSED_DELAY_S = 10.0
_TOKEN_CHECK_MIN_S, _TOKEN_CHECK_MAX_S = 0.1, 60.0
_LINE_BYTES_MAX = 128 << 20
_TOO_OLD = "is older than release 0.5; upgrade it"


class Denied(AuthError):
    """The credentials are valid, but may not subscribe."""


class OverLimit(Denied):
    """There are too many flags to send, but the server can evaluate them."""


class Ended(UnavailableError):
    """A member answers, but has ended the subscription, usually because it has no leader."""


class Sealed(Ended):
    """The server is sealed, so no cached secret may be used either."""


class UnknownEnvironment(ConfmanError):
    """The environment does not exist. This is no outage, so a start does not use the cache file."""


class Dispensable(ConfmanError):
    """The subscription is denied, and the subscriber can do without it."""


class Subscriber(Protocol):
    _subject: str
    _headers: dict[str, str]

    def _query(self) -> dict[str, str]: ...
    def _parse(self, data: bytes) -> Message: ...
    def _rejection(self, response: Response) -> ConfmanError: ...
    def _receive(self, message: Message) -> None: ...
    def _on_disconnect(self, error: ConfmanError | None) -> None: ...


def read_events(response: HTTPResponse) -> Iterator[bytes]:
    """Leaves out an event that the end of the stream has cut short."""
    data: list[bytes] = []
    while (line := response.readline(_LINE_BYTES_MAX)).endswith(b"\n"):
        if line.startswith(b"data:"):
            data.append(line[5:])
        elif data and not line.strip():
            yield b"".join(data)
            data = []


class Stream:
    """Reconnects until it is stopped. It belongs to one process."""

    def __init__(self, transport: Transport, subscriber: Subscriber) -> None:
        self._transport, self._subscriber = transport, subscriber
        self._stopped = threading.Event()
        self._lock = threading.Lock()
        # The connection's socket, after a duplicate that http.client cannot close.
        self._sockets: list[socket.socket] = []
        self._retired: list[socket.socket] = []     # the duplicates that still use an old token
        self._moving = False                        # the connection is ending for a new token
        self._reply_to: tuple[Endpoint, str] | None = None
        self._server_delay = 0.0
        self._digest: str | None = None     # the server's name for what the subscriber has
        self.thread = threading.Thread(target=self._run, name="confman", daemon=True)

    def start(self) -> None:
        self.thread.start()

    def send(self, message: Message) -> Response:
        if not (reply_to := self._reply_to):
            raise UnavailableError("the subscription is not connected")
        return self._transport.post_to(*reply_to, message).check()

    def stop(self) -> None:
        with self._lock, contextlib.suppress(OSError):
            self._stopped.set()
            if self._sockets:
                self._sockets[0].shutdown(socket.SHUT_RDWR)
        if self.thread.is_alive() and threading.current_thread() is not self.thread:
            self.thread.join(self._transport.timeout)

    def abandon(self) -> None:
        """Runs in the child of a fork, whose descriptors would hide the parent's end from the
        server."""
        self._lock, self._stopped, self._reply_to = threading.Lock(), threading.Event(), None
        self._stopped.set()
        for sock in self._sockets + self._retired:
            with contextlib.suppress(OSError):
                os.close(sock.detach())

    def _run(self) -> None:
        backoff = BACKOFF_MIN_S
        for endpoint in itertools.cycle(self._transport.endpoints):
            began, self._server_delay = time.monotonic(), 0.0
            error = self._attempt(endpoint)
            while self._moving and not self._stopped.is_set():
                error = self._attempt(endpoint)
            if self._reply_to and time.monotonic() - began > BACKOFF_MAX_S:
                backoff = BACKOFF_MIN_S
            self._reply_to = None
            self._close_retired()
            if self._stopped.is_set():
                return
            self._subscriber._on_disconnect(error)
            if isinstance(error, Dispensable):
                self._server_delay = _REFUSED_DELAY_S
            delay = min(self._server_delay, _SERVER_DELAY_MAX_S) + random.uniform(0, backoff)
            if self._stopped.wait(delay):
                return
            backoff = min(2 * backoff, BACKOFF_MAX_S)

    def _attempt(self, endpoint: Endpoint) -> ConfmanError | None:
        """Follows one connection. Returns why it has ended, or None if the server said goodbye."""
        self._moving = False
        try:
            authorization = self._transport.credentials.authorization()
            refusal = self._follow(endpoint, authorization)
            if refusal and (renewed := self._transport.renew(authorization, refusal)):
                refusal = self._follow(endpoint, renewed)
            if refusal and refusal.status in (400, 403):
                self._digest = None     # The subscriber may drop its data after a refusal.
            if refusal and re.search(b"unknown query parameter|topic must be", refusal.body):
                return ConfmanError(f"{endpoint} {_TOO_OLD}")
            if refusal and refusal.retry_after.isdecimal():
                self._server_delay = int(refusal.retry_after)
            return self._subscriber._rejection(refusal) if refusal else None
        except ConfmanError as e:
            return e
        except NETWORK_ERRORS as e:
            return UnavailableError(f"the connection to {endpoint} failed: {e}")
        except Exception as e:
            # Only the type is reported, because the text may quote a value.
            return ConfmanError(f"the subscription at {endpoint} failed with {type(e).__name__}")

    def _follow(self, endpoint: Endpoint, authorization: str) -> Response | None:
        """Returns the response if the server refuses the request."""
        with contextlib.closing(self._transport.new_connection(endpoint)) as connection:
            connection.connect()
            sock = connection.sock
            query = self._subscriber._query() | ({"digest": self._digest} if self._digest else {})
            path = "/v1/subscribe?" + urlencode(query, quote_via=quote)
            with self._interruptible(sock) as ended:
                headers = {**self._subscriber._headers, "X-Confman-Acks": "applied"}
                response = self._transport.send(endpoint, connection, "GET", path, None,
                                                headers, authorization)
                if isinstance(response, Response):
                    return response
                with response:
                    if self._transport.credentials.tokens:
                        threading.Thread(target=self._watch_token, args=(authorization, ended),
                                         name="confman-token", daemon=True).start()
                    self._dispatch(endpoint, sock,
                                   map(self._subscriber._parse, read_events(response)))
                return None

    @contextlib.contextmanager
    def _interruptible(self, sock: socket.socket) -> Iterator[threading.Event]:
        """Lets other threads end a read. The event is set when the connection has ended."""
        ended = threading.Event()
        with self._lock:
            if self._stopped.is_set():
                raise ConfmanError("the subscription is closed")
            duplicate = socket.fromfd(sock.fileno(), sock.family, sock.type)
            # The two share their blocking mode, so the duplicate needs the same timeout.
            duplicate.settimeout(sock.gettimeout())
            self._sockets = [duplicate, sock]
        try:
            yield ended
        finally:
            with self._lock:
                ended.set()
                if self._moving:
                    self._retired.append(duplicate)
                else:
                    duplicate.close()
                self._sockets = []

    def _watch_token(self, authorization: str, ended: threading.Event) -> None:
        """Moves to a new token, because the server ends the stream when the old one expires."""
        credentials = self._transport.credentials
        while credentials.tokens:
            with contextlib.suppress(ConfmanError):     # The next connection reports it.
                if credentials.authorization() != authorization:
                    break
            delay = credentials.tokens.due_at - time.time()
            if ended.wait(min(max(delay, _TOKEN_CHECK_MIN_S), _TOKEN_CHECK_MAX_S)):
                return
        with self._lock, contextlib.suppress(OSError):
            if not ended.is_set():
                self._moving = True
                # The server does not notice this. For it, the old stream stays open until the new
                # one has replaced it, so a rollout sees no disconnection.
                self._sockets[0].shutdown(socket.SHUT_RD)

    def _close_retired(self) -> None:
        while self._retired:
            self._retired.pop().close()

    def _dispatch(self, endpoint: Endpoint, sock: socket.socket,
                  messages: Iterator[Message]) -> None:
        for message in messages:
            kind = message.get("type")
            if kind == "welcome":
                if not message.get("digest"):
                    raise ConfmanError(f"{endpoint} {_TOO_OLD}")
                sock.settimeout(2 * message["ping_ms"] / 1000)
                self._reply_to = endpoint, "/v1/subscribe/" + quote(message["stream"], safe="")
                self._server_delay = message.get("reconnect_ms", 0) / 1000
                self._close_retired()
            elif kind == "goodbye":
                self._server_delay = message.get("reconnect_ms", 0) / 1000
                return
            elif kind == "denied":
                self._digest = None
                denial = OverLimit if message.get("code") == "answer_too_large" else Denied
                raise denial(f"{endpoint} denied these credentials access to "
                             f"{self._subscriber._subject}: {message['detail']}")
            elif kind == "error" and message.get("code") == "unknown_environment":
                raise UnknownEnvironment(
                    f"{endpoint} refused the subscription: {message['detail']}")
            elif kind == "error":
                ending = Sealed if message.get("code") == "sealed" else Ended
                raise ending(f"{endpoint} ended the subscription: {message['detail']}")
            elif kind == "view":    # Requests follow, so that they too leave a cut-off member.
                self._transport.prefer(endpoint)
            if kind in ("view", "flags"):
                self._digest = None     # If the subscriber fails, nobody knows what it has.
            self._subscriber._receive(message)
            if kind in ("view", "flags"):
                self._digest = message.get("digest")
        raise UnavailableError(f"{endpoint} closed the subscription")
