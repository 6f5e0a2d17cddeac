"""HTTP requests to the configured endpoints. Redirects and proxies are never used."""
import base64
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
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from ._errors import AuthError, ConfmanError, UnavailableError
from ._options import Endpoint, Path

NETWORK_ERRORS = (OSError, http.client.HTTPException)
BACKOFF_MIN_S, BACKOFF_MAX_S = 0.1, 5.0
_BODY_BYTES_MAX = 16 << 20
_IDLE_CONNECTIONS_MAX = 8   # for each endpoint
_REFUSALS_BEFORE_PAUSE, _PASSWORD_PAUSE_S = 3, 10.0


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

    def error(self) -> ConfmanError:
        try:
            detail = str(json.loads(self.body)["detail"])
        except (ValueError, LookupError, TypeError):
            detail = "the response is not one of confman"
        if self.status == 401:
            return AuthError(f"{self.endpoint} refused the token or password (401): {detail}")
        if self.status == 403:
            return AuthError(f"{self.endpoint} denied these credentials access (403): {detail}")
        kind = UnavailableError if self.status >= 500 or self.status == 429 else ConfmanError
        return kind(f"{self.endpoint} answered {self.status}: {detail}")

    def check(self) -> "Response":
        if self.status >= 300:
            raise self.error()
        return self


class Credentials:
    """Reads the token or password for each request, so that either can be rotated."""

    def __init__(self, token: str | Callable[[], str] | None, user: str | None,
                 password: str | None, password_file: Path | None) -> None:
        if user and ":" in user and password is None:   # NAME:PASSWORD, as on the command line
            user, password = user.split(":", 1)
        if user and not token and password is None and not password_file:
            raise ValueError("a user needs password, password_file or CONFMAN_PASSWORD_FILE")
        self._token, self._user = token, user
        self._password, self._password_file = password, password_file

    def headers(self) -> dict[str, str]:
        if self._token:
            token = (self._token() if callable(self._token) else self._token).strip()
            # http.client would quote a malformed header in its exception.
            if not re.fullmatch(r"[!-~]+", token):
                raise AuthError("the token is empty, or has characters other than printable ASCII")
            return {"Authorization": "Bearer " + token}
        if self._user:
            pair = self._user.encode() + b":" + self._read_password()
            return {"Authorization": "Basic " + base64.b64encode(pair).decode()}
        return {}

    def _read_password(self) -> bytes:
        if self._password is not None or not self._password_file:
            return (self._password or "").encode()
        try:
            with open(self._password_file, "rb") as file:
                password = file.readline().removesuffix(b"\n").removesuffix(b"\r")
        except OSError as e:
            raise AuthError(f"cannot read the password file: {e}") from None
        if not password:
            raise AuthError(f"the first line of the password file {self._password_file} is empty")
        return password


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

    def __init__(self, endpoints: Sequence[Endpoint], context: ssl.SSLContext | None,
                 credentials: Credentials, timeout: float) -> None:
        self.endpoints = random.sample(endpoints, len(endpoints))
        self.timeout = timeout
        # One silent endpoint must not use up the time that is needed to try the others.
        self._attempt_timeout = max(timeout / len(endpoints), min(timeout, 1))
        self._context, self._credentials = context, credentials
        self._lock = threading.Lock()
        self._idle: dict[Endpoint, list[http.client.HTTPConnection]] = {e: [] for e in endpoints}
        self._preferred = 0
        self._throttle = PasswordThrottle()

    def new_connection(self, endpoint: Endpoint) -> http.client.HTTPConnection:
        if endpoint.tls:
            return http.client.HTTPSConnection(endpoint.host, endpoint.port, context=self._context,
                                               timeout=self._attempt_timeout)
        return http.client.HTTPConnection(endpoint.host, endpoint.port, self._attempt_timeout)

    def headers(self, more: Mapping[str, str] | None) -> dict[str, str]:
        return {**(more or {}), **self._credentials.headers()}

    def send(self, endpoint: Endpoint, connection: http.client.HTTPConnection, method: str,
             path: str, data: bytes | None,
             headers: Mapping[str, str]) -> Response | http.client.HTTPResponse:
        """Reads the response, unless its status is 200. During a pause, it repeats the server's
        last refusal instead of sending the request."""
        authorization, status, body = headers.get("Authorization", ""), 0, b""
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
            return response
        finally:
            with self._lock:
                self._throttle.record(authorization, status, body)

    def post_to(self, endpoint: Endpoint, path: str, body: Any,
                headers: Mapping[str, str] | None = None, limit: float = math.inf) -> Response:
        """Only for requests that are safe to repeat. `body` is bytes, or is encoded as JSON.
        `limit` can shorten the time, in seconds, for which the endpoint may be silent."""
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        headers = {"Content-Type": "application/json", **self.headers(headers)}
        while True:
            with self._lock:
                reused = self._idle[endpoint].pop() if self._idle.get(endpoint) else None
            connection = reused or self.new_connection(endpoint)
            connection.timeout = min(self._attempt_timeout, limit)
            try:
                if connection.sock:
                    connection.sock.settimeout(connection.timeout)
                response = self.send(endpoint, connection, "POST", path, data, headers)
                if not isinstance(response, Response):
                    response = Response.read(endpoint, response)
            except NETWORK_ERRORS as e:
                connection.close()
                if reused and not isinstance(e, TimeoutError):
                    continue    # The server has closed the idle connection.
                raise UnavailableError(f"no answer from {endpoint}: {e}") from None
            self._release(endpoint, connection)
            return response

    def post(self, path: str, body: Any, headers: Mapping[str, str] | None = None,
             limit: float = math.inf) -> Response:
        """Tries each endpoint once, beginning with the one that answered last."""
        errors = []
        first, count = self._preferred, len(self.endpoints)
        for index in ((first + i) % count for i in range(count)):
            try:
                response = self.post_to(self.endpoints[index], path, body, headers, limit)
            except UnavailableError as e:
                errors.append(str(e))
                continue
            if response.status < 500:
                if self._preferred == first:    # A subscription may have moved meanwhile.
                    self._preferred = index
                return response
            errors.append(str(response.error()))
        raise UnavailableError("; ".join(errors))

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

    def prefer(self, endpoint: Endpoint) -> None:
        self._preferred = self.endpoints.index(endpoint)

    def _release(self, endpoint: Endpoint, connection: http.client.HTTPConnection) -> None:
        with self._lock:
            if endpoint in self._idle and len(self._idle[endpoint]) < _IDLE_CONNECTIONS_MAX:
                self._idle[endpoint].append(connection)
                return
        connection.close()

    def after_fork(self) -> None:
        """Drops the child's copies of the connections, which leaves them open for the parent."""
        self._lock = threading.Lock()   # Another thread may have held it.
        for connections in self._idle.values():
            while connections:
                connections.pop().close()

    def close(self) -> None:
        with self._lock:
            idle, self._idle = self._idle, {}
        for connections in idle.values():
            for connection in connections:
                connection.close()
