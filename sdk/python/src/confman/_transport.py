"""HTTP requests to the configured endpoints. Redirects and proxies are never used."""
# Otherwise a thread imports it to connect, and a fork() at that time inherits the import's lock.
import encodings.idna  # noqa: F401
import http.client
import json
import math
import random
import re
import ssl
import threading
import time
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from ._credentials import Certificates, Credentials
from ._errors import AuthError, ConflictError, ConfmanError, OutcomeUnknownError, UnavailableError
from ._options import Endpoint

NETWORK_ERRORS = (OSError, http.client.HTTPException)
BACKOFF_MIN_S, BACKOFF_MAX_S = 0.1, 5.0
_BODY_BYTES_MAX = 16 << 20
_IDLE_CONNECTIONS_MAX = 8   # for each endpoint
_IDLE_BEFORE_WRITE_MAX_S = 0.9  # A server can be set to close idle connections after a second.
_REFUSALS_BEFORE_PAUSE, _PASSWORD_PAUSE_S = 3, 10.0
_NOT_APPLIED = "no_leader", "leader_changed"    # the errors after which a write may be repeated


class Response(NamedTuple):
    endpoint: Endpoint
    status: int
    retry_after: str
    body: bytes

    @classmethod
    def read(cls, endpoint: Endpoint, response: http.client.HTTPResponse) -> "Response":
        body = response.read(_BODY_BYTES_MAX)
        if response.length:     # With a size, read() does not raise if the body ends early.
            raise http.client.IncompleteRead(body, response.length)
        return cls(endpoint, response.status, response.getheader("Retry-After", ""), body)

    def field(self, name: str) -> Any:
        """A field of the body, or None."""
        try:
            return json.loads(self.body)[name]
        except (ValueError, LookupError, TypeError):
            return None

    def error(self) -> ConfmanError:
        detail = self.field("detail") or "the response is not one of confman"
        if self.status == 401:
            return AuthError(f"{self.endpoint} refused the token or password (401): {detail}")
        if self.status == 403:
            return AuthError(f"{self.endpoint} denied these credentials access (403): {detail}")
        if self.status == 412:
            return ConflictError(f"{self.endpoint} answered 412: {detail}")
        kind = UnavailableError if self.status >= 500 or self.status == 429 else ConfmanError
        return kind(f"{self.endpoint} answered {self.status}: {detail}")

    def check(self) -> "Response":
        if self.status >= 300:
            raise self.error()
        return self


def _in_doubt(cause: ConfmanError) -> OutcomeUnknownError:
    return OutcomeUnknownError(
        f"{cause}; the write may have been applied, so read before you repeat it")


class _TlsConnection(http.client.HTTPConnection):
    """Unlike HTTPSConnection, it can resume a session."""

    default_port = http.client.HTTPS_PORT

    def __init__(self, endpoint: Endpoint, timeout: float, context: ssl.SSLContext,
                 sessions: dict[Endpoint, tuple[ssl.SSLContext, ssl.SSLSession]]) -> None:
        super().__init__(endpoint.host, endpoint.port, timeout)
        self._endpoint, self._context, self._sessions = endpoint, context, sessions
        self._awaits_ticket = False

    def connect(self) -> None:
        super().connect()
        # A session keeps the certificates with which it began, so it ends with their context.
        context, session = self._sessions.get(self._endpoint, (None, None))
        self.sock = self._context.wrap_socket(self.sock, server_hostname=self.host,
                                              session=session if context is self._context else None)
        self._awaits_ticket = True

    def getresponse(self) -> http.client.HTTPResponse:
        """In TLS 1.3, the ticket arrives with the first response."""
        sock, response = self.sock, super().getresponse()
        if self._awaits_ticket and isinstance(sock, ssl.SSLSocket) and (session := sock.session):
            self._sessions[self._endpoint] = self._context, session
        self._awaits_ticket = False
        return response


def _is_open(connection: http.client.HTTPConnection) -> bool:
    """An idle connection has nothing to read, unless the server has closed it."""
    try:
        connection.sock.settimeout(0)
        connection.sock.recv(1)
    except OSError as e:
        return isinstance(e, BlockingIOError | ssl.SSLWantReadError)
    return False


class PasswordThrottle:
    """Keeps a client below the server's limit on wrong passwords. The caller holds a lock."""

    def __init__(self) -> None:
        self._authorization = ""    # the header to which the other fields apply
        self._refusals, self._not_before, self._refusal = 0, 0.0, b""

    def check(self, header: str) -> bytes | None:
        """Returns the body of the last refusal during a pause, or None if a request may be sent."""
        if header != self._authorization:
            self._authorization, self._refusals = header, 0
        if self._refusals >= _REFUSALS_BEFORE_PAUSE and time.monotonic() < self._not_before:
            return self._refusal
        self._not_before = time.monotonic() + _PASSWORD_PAUSE_S  # Only one request follows a pause.
        return None

    def record(self, header: str, status: int, body: bytes) -> None:
        """The status is 0 for a network error."""
        if header != self._authorization or not header.startswith("Basic "):
            return
        if status == 401 and re.search(rb'"code":\s*"auth_failed"', body):
            self._refusals += 1
            self._refusal, self._not_before = body, time.monotonic() + _PASSWORD_PAUSE_S
        elif status // 100 == 2 or status in (403, 404):    # The password was accepted.
            self._refusals = 0
        else:
            self._not_before = 0.0


class Transport:
    """Safe for use by several threads."""

    def __init__(self, endpoints: Sequence[Endpoint], certificates: Certificates | None,
                 credentials: Credentials, timeout: float) -> None:
        self.endpoints = random.sample(endpoints, len(endpoints))
        self.timeout = timeout
        # One silent endpoint must not use up the time that is needed to try the others.
        self.attempt_timeout = max(timeout / len(endpoints), min(timeout, 1))
        self._certificates, self.credentials = certificates, credentials
        self._lock = threading.Lock()
        # Each with the time of its last use, the latest last.
        self._idle: dict[Endpoint, list[tuple[http.client.HTTPConnection, float]]] = {
            endpoint: [] for endpoint in endpoints}
        self._sessions: dict[Endpoint, tuple[ssl.SSLContext, ssl.SSLSession]] = {}
        self._preferred = 0
        self._throttle = PasswordThrottle()
        self.headers: dict[str, str] = {}       # of every request
        self.login_advice = ""                  # replaces the server's text in a 401

    def new_connection(self, endpoint: Endpoint) -> http.client.HTTPConnection:
        if endpoint.tls and self._certificates:
            return _TlsConnection(endpoint, self.attempt_timeout, self._certificates.context(),
                                  self._sessions)
        return http.client.HTTPConnection(endpoint.host, endpoint.port, self.attempt_timeout)

    def renew(self, authorization: str, response: Response) -> str | None:
        """Returns another authorization with which to repeat a request, if it got a 401."""
        if response.status != 401 or not self.credentials.tokens:
            return None
        renewed = self.credentials.authorization(refused=authorization)
        return renewed if renewed != authorization else None

    def send(self, endpoint: Endpoint, connection: http.client.HTTPConnection, method: str,
             path: str, data: bytes | None, headers: Mapping[str, str],
             authorization: str) -> Response | http.client.HTTPResponse:
        """Reads the response, unless its status is 200. During a pause, it repeats the server's
        last refusal instead of sending the request."""
        status, body = 0, b""
        headers = {**self.headers, **headers}
        if authorization:
            headers["Authorization"] = authorization
        with self._lock:
            if refusal := self._throttle.check(authorization):
                return Response(endpoint, 401, "", refusal)
        try:
            connection.request(method, path, data, headers)
            incoming = connection.getresponse()
            if (status := incoming.status) == 200:
                return incoming
            with incoming:
                response = Response.read(endpoint, incoming)
            body = response.body
            if status == 401 and self.login_advice:
                return response._replace(body=json.dumps({"detail": self.login_advice}).encode())
            return response
        finally:
            with self._lock:
                self._throttle.record(authorization, status, body)

    def _exchange(self, endpoint: Endpoint, method: str, path: str, data: bytes | None,
                  headers: Mapping[str, str], authorization: str, limit: float,
                  repeatable: bool, wait: float) -> Response:
        while True:
            reused = self._take_idle(endpoint, repeatable)
            connection, sent = reused or self.new_connection(endpoint), False
            connection.timeout = min(self.attempt_timeout, limit)
            try:
                if not connection.sock:
                    connection.connect()
                # No other endpoint gets a write that was sent, so this one has all the time.
                connection.sock.settimeout(connection.timeout + wait if repeatable
                                           else self.timeout)
                sent = True
                response = self.send(endpoint, connection, method, path, data, headers,
                                     authorization)
                if not isinstance(response, Response):
                    response = Response.read(endpoint, response)
            except NETWORK_ERRORS as e:
                connection.close()
                if reused and repeatable and not isinstance(e, TimeoutError):
                    continue    # The server has closed the idle connection.
                error = UnavailableError(f"no answer from {endpoint}: {e}")
                raise _in_doubt(error) if sent and not repeatable else error from None
            self._release(endpoint, connection)
            return response

    def _request_at(self, endpoint: Endpoint, method: str, path: str, body: Any,
                    headers: Mapping[str, str] | None, limit: float, repeatable: bool,
                    wait: float = 0) -> Response:
        data = body
        if body is not None:
            if not isinstance(body, bytes):
                data = json.dumps(body, allow_nan=False).encode()
            headers = {"Content-Type": "application/json", **(headers or {})}

        def exchange(authorization: str) -> Response:
            return self._exchange(endpoint, method, path, data, headers or {}, authorization, limit,
                                  repeatable, wait)
        response = exchange(authorization := self.credentials.authorization())
        return exchange(renewed) if (renewed := self.renew(authorization, response)) else response

    def request(self, method: str, path: str, body: Any, headers: Mapping[str, str] | None = None,
                limit: float = math.inf, repeatable: bool = True) -> Response:
        """Tries each endpoint once, beginning with the one that answered last. A request that is
        not repeatable is applied at most once. `body` is None or bytes, or is encoded as JSON.
        `limit` can shorten the time, in seconds, for which an endpoint may be silent."""
        errors = []
        first, count = self._preferred, len(self.endpoints)
        for index in ((first + i) % count for i in range(count)):
            try:
                response = self._request_at(self.endpoints[index], method, path, body, headers,
                                            limit, repeatable)
                if response.status >= 500:
                    may_repeat = repeatable or response.field("code") in _NOT_APPLIED
                    raise response.error() if may_repeat else _in_doubt(response.error())
            except OutcomeUnknownError:
                self._preferred = (index + 1) % count
                raise
            except UnavailableError as e:
                errors.append(str(e))
                continue
            if self._preferred == first:    # A subscription may have moved meanwhile.
                self._preferred = index
            return response
        raise UnavailableError("; ".join(dict.fromkeys(errors)))

    def post(self, path: str, body: Any, headers: Mapping[str, str] | None = None,
             limit: float = math.inf) -> Response:
        """Only for requests that are safe to repeat, like the other methods that post."""
        return self.request("POST", path, body, headers, limit)

    def post_to(self, endpoint: Endpoint, path: str, body: Any) -> Response:
        return self._request_at(endpoint, "POST", path, body, None, math.inf, True)

    def poll_at(self, endpoint: Endpoint, path: str, body: Any, wait: float,
                limit: float) -> Response:
        """A POST, or without a body a GET, which the server may hold for `wait` seconds."""
        return self._request_at(endpoint, "POST" if body else "GET", path, body, None, limit, True,
                                wait)

    def post_with_retries(self, path: str, body: Any,
                          headers: Mapping[str, str] | None = None) -> Response:
        """Retries until the timeout while the cluster is unavailable or limits the rate."""
        deadline, backoff = time.monotonic() + self.timeout, BACKOFF_MIN_S
        while True:
            delay = random.uniform(0, backoff)
            try:
                response = self.post(path, body, headers)
                if response.status != 429:
                    return response
                delay += int(response.retry_after) if response.retry_after.isdecimal() else 0
                raise response.error()
            except UnavailableError:
                if time.monotonic() + delay > deadline:
                    raise
            time.sleep(delay)
            backoff = min(2 * backoff, BACKOFF_MAX_S)

    @property
    def preferred(self) -> Endpoint:
        return self.endpoints[self._preferred]

    def prefer(self, endpoint: Endpoint) -> None:
        self._preferred = self.endpoints.index(endpoint)

    def _take_idle(self, endpoint: Endpoint, repeatable: bool) -> http.client.HTTPConnection | None:
        """A write is in doubt if the server closes its connection, so it gets only one that is
        open, and too recently used for the server's timeout."""
        with self._lock:
            if not (idle := self._idle.get(endpoint)):
                return None
            connection, used_at = idle.pop()
        if repeatable or (time.monotonic() - used_at < _IDLE_BEFORE_WRITE_MAX_S
                          and _is_open(connection)):
            return connection
        connection.close()
        return None

    def _release(self, endpoint: Endpoint, connection: http.client.HTTPConnection) -> None:
        with self._lock:
            idle = self._idle.get(endpoint)
            # A closed connection would open itself again, with the certificates of its time.
            if connection.sock and idle is not None and len(idle) < _IDLE_CONNECTIONS_MAX:
                idle.append((connection, time.monotonic()))
                return
        connection.close()

    def after_fork(self) -> None:
        """Drops the child's copies of the connections, which leaves them open for the parent."""
        self._lock = threading.Lock()   # Another thread may have held it.
        self.credentials.after_fork()
        for connections in self._idle.values():
            while connections:
                connections.pop()[0].close()

    def close(self) -> None:
        with self._lock:
            idle, self._idle = self._idle, {}
        for connections in idle.values():
            for connection, _ in connections:
                connection.close()
