"""Tokens, passwords and certificates, all of which can be renewed while a client runs."""
import base64
import contextlib
import hashlib
import inspect
import json
import math
import os
import re
import ssl
import threading
import time
from collections.abc import Callable
from typing import Any

from . import _options
from ._errors import AuthError, ConfmanError, UnavailableError
from ._options import Path, variable

_TOKEN_FILE_BYTES_MAX = 1 << 20
_OPAQUE_TOKEN_S = 60.0      # how long a token without a known expiry is cached
_RETRY_MIN_S, _RETRY_MAX_S = 0.5, 10.0


def _check_token(token: object) -> str:
    # http.client would quote a malformed header in its exception.
    if not isinstance(token, str) or not re.fullmatch(r"[!-~]+", token.strip()):
        raise AuthError("the token is empty, or has characters other than printable ASCII")
    return token.strip()


def _read_token(path: str) -> str:
    try:
        with open(path, "rb") as file:
            return _check_token(file.read(_TOKEN_FILE_BYTES_MAX).decode("utf-8-sig"))
    except UnicodeDecodeError:
        raise AuthError(f"the token file {path} is not UTF-8; save it as UTF-8") from None
    except OSError as e:
        raise AuthError(f"cannot read the token file {path}: {e.strerror}") from None
    except AuthError as e:
        raise AuthError(f"cannot use the token file {path}: {e}") from None


def _claims(token: str) -> Any:
    """The claims of a JWT, which is not verified. Raises ValueError for any other token."""
    _, claims, _ = token.split(".")
    return json.loads(base64.urlsafe_b64decode(claims + "=="))


def _expiry(token: str) -> float:
    try:
        return float(_claims(token)["exp"])
    except (ValueError, LookupError, TypeError, OverflowError):
        return math.inf


class TokenCache:
    """Keeps the token of a file or function, and asks for the next one before it expires."""

    def __init__(self, source: Callable[[], str]) -> None:
        self._source = source
        self._token, self._expires_at = "", 0.0
        self.due_at = 0.0       # when to ask the source again
        self.lock = threading.Lock()

    @property
    def last(self) -> str:
        return self._token

    def get(self, refused: str = "") -> str:
        """`refused` is a token that a server has just refused."""
        def is_due() -> bool:
            return time.time() >= self.due_at or self._token == refused

        # A slow source must not delay the threads for which the old token still works.
        must_wait = time.time() >= self._expires_at or self._token == refused
        if is_due() and self.lock.acquire(blocking=must_wait):
            try:
                if is_due():
                    self._renew()
            finally:
                self.lock.release()
        return self._token

    def _renew(self) -> None:
        try:
            token = self._ask()
        except ConfmanError:
            if time.time() >= self._expires_at:
                raise
            token = ""
        now = time.time()
        if token and token != self._token:
            self._token, self._expires_at = token, _expiry(token)
            delay = (self._expires_at - now) / 2
        else:
            delay = min((self._expires_at - now) / 8, _RETRY_MAX_S)
        is_opaque = token and self._expires_at == math.inf
        self.due_at = now + (_OPAQUE_TOKEN_S if is_opaque else max(_RETRY_MIN_S, delay))

    def _ask(self) -> str:
        try:
            return _check_token(self._source())
        except ConfmanError:
            raise
        except Exception as e:
            # This is an outage, so a start may use the cache file. The text may quote a secret.
            raise UnavailableError(f"the token function failed with {type(e).__name__}") from e


class Credentials:
    def __init__(self, token: str | Callable[[], str] | None = None, token_file: Path | None = None,
                 user: str | None = None, password: str | None = None,
                 password_file: Path | None = None) -> None:
        if token_file and (token or user):
            raise ValueError("a token file cannot be combined with a token or a user; set only one "
                             "of token_file, token and user, or of their CONFMAN_ variables")
        if inspect.iscoroutinefunction(token):
            raise TypeError("the token cannot come from a coroutine function; use a plain function")
        if user and ":" in user and password is None:   # NAME:PASSWORD, as on the command line
            user, password = user.split(":", 1)
        if user and not token and password is None and not password_file:
            raise ValueError("a user needs password, password_file or CONFMAN_PASSWORD_FILE")
        self._user, self._password, self._password_file = user, password, password_file
        self._token = token if isinstance(token, str) else ""
        self._token_file = os.path.abspath(token_file) if token_file else ""
        source = (lambda: _read_token(self._token_file)) if token_file else token
        self.tokens = TokenCache(source) if callable(source) else None
        self.is_given = bool(token or token_file or user)

    @classmethod
    def from_options(cls, token: str | Callable[[], str] | None, token_file: Path | None,
                     user: str | None, password: str | None,
                     password_file: Path | None) -> "Credentials":
        """Credentials in code replace those of the variables."""
        if not (token or token_file or user):
            token, token_file, user = variable("TOKEN"), variable("TOKEN_FILE"), variable("USER")
        return cls(token, token_file, user, password, password_file or variable("PASSWORD_FILE"))

    def unnamed_environment(self) -> str:
        with contextlib.suppress(AuthError):    # The first request reports it.
            if self._token_file and self.tokens:
                token = self.tokens.last or _read_token(self._token_file)
                return _options.unnamed_environment(token)
        return _options.unnamed_environment(self._token)

    def subject(self) -> str:
        """Tells apart the tokens of pods, which name neither a project nor an environment."""
        try:
            token = self.tokens.last if self.tokens else self._token
            claims = _claims(token or (self._token_file and _read_token(self._token_file)))
            return f"{claims['iss']} {claims['sub']}"
        except (AuthError, ValueError, LookupError, TypeError):
            return ""

    def authorization(self, refused: str = "") -> str:
        """The value of the header, or "". `refused` is one that has just got a 401."""
        if self.tokens:
            return "Bearer " + self.tokens.get(refused.removeprefix("Bearer "))
        if self._token:
            return "Bearer " + _check_token(self._token)
        if self._user:
            pair = self._user.encode() + b":" + self._read_password()
            return "Basic " + base64.b64encode(pair).decode()
        return ""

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

    def after_fork(self) -> None:
        if self.tokens:
            self.tokens.lock = threading.Lock()


class Certificates:
    """The TLS options, for which the files are loaded again when they have changed."""

    def __init__(self, cacert: Path | None, cert: Path | None, key: Path | None,
                 insecure: bool) -> None:
        self._paths = [os.path.abspath(path) if path else None for path in (cacert, cert, key)]
        self._insecure = insecure
        self._loaded = self._digests(), self._load()

    def context(self) -> ssl.SSLContext:
        digests = self._digests()
        if digests != self._loaded[0]:
            with contextlib.suppress(ConfmanError):     # The renewal is not complete yet.
                self._loaded = digests, self._load()
        return self._loaded[1]

    def _load(self) -> ssl.SSLContext:
        cacert, cert, key = self._paths
        return _options.tls_context(cacert, cert, key, self._insecure)

    def _digests(self) -> list[bytes]:
        digests = []
        for path in filter(os.path.isfile, filter(None, self._paths)):  # A pipe is read only once.
            with contextlib.suppress(OSError), open(path, "rb") as file:
                digests.append(hashlib.file_digest(file, "sha256").digest())
        return digests
